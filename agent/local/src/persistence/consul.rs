//! Converts the services, checks and TTL states that Consul has stored in a data directory, in both directions.
//!
//! Consul crashes at a file of this agent in `services/` or `checks/`. So its files stay there, and this agent keeps its
//! own below [`REGISTRATIONS`].

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use md5::{Digest as _, Md5};
use serde_json::{Value, json};

use super::VERSION;
use super::directory::{Changes, Directory};
use crate::maintenance;
use agent_config::service_definition::{self, CheckDefinition, Kind, RawDefinition};
use agent_env::{Env, bounded_file, write_atomic};
use agent_state::entries::central_config::is_empty;

/// Replaces the data directory as the place of services and checks, if it exists there.
pub const REGISTRATIONS: &str = "registrations";

const SERVICES: &str = "services";
const CHECKS: &str = "checks";
const RESULTS: &str = "checks/state";

/// Why services and checks cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("cannot access {0}: {1}")]
    File(PathBuf, #[source] io::Error),
    /// A file has an invalid definition.
    #[error("cannot convert {0}: {1}; register it again without that setting, or remove the file")]
    Definition(PathBuf, #[source] service_definition::Error),
}

/// What was registered through Consul's API: the contents of this agent's files, by ID.
#[derive(Debug, Default)]
pub struct Registrations {
    services: BTreeMap<String, Value>,
    checks: BTreeMap<String, Value>,
    results: BTreeMap<String, Value>,
}

impl Registrations {
    /// Reads Consul's files in a data directory.
    pub fn read(directory: &Path) -> Result<Self, Error> {
        let mut all = Self::default();
        let stored = |raw: RawDefinition| json!({"Version": VERSION, "Definition": raw.0});
        for (path, file) in files(&directory.join(SERVICES), "Service")? {
            let (id, raw) = service(&file).map_err(|error| Error::Definition(path, error))?;
            all.services.insert(id, stored(raw));
        }
        for (path, file) in files(&directory.join(CHECKS), "Check")? {
            let registered = fs::metadata(&path).and_then(|found| found.modified());
            let (own, raw) = check(&file).map_err(|error| Error::Definition(path, error))?;
            // The initial status holds for the first TTL.
            if let (Kind::Ttl(ttl), Ok(registered)) = (&own.kind, registered) {
                let expires = registered.duration_since(UNIX_EPOCH).unwrap_or_default() + *ttl;
                let first = result(
                    &own.id,
                    text(&file["Check"], "Status"),
                    "",
                    expires.as_secs(),
                );
                all.results.insert(own.id.clone(), first);
            }
            all.results.extend(early_run(&own));
            all.checks.insert(own.id, stored(raw));
        }
        for (_, file) in files(&directory.join(RESULTS), "Expires")? {
            let [id, status, output] = ["CheckID", "Status", "Output"].map(|key| text(&file, key));
            let expires = file["Expires"].as_u64().unwrap_or_default();
            all.results
                .insert(id.to_owned(), result(id, status, output, expires));
        }
        Ok(all)
    }

    /// Creates [`REGISTRATIONS`] atomically. `services` and `checks` are those of the configuration files.
    pub fn store(
        &self,
        env: &Env,
        directory: &Path,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> io::Result<()> {
        let services = services.iter().flat_map(RawDefinition::services).flatten();
        let configured = services.flat_map(|service| service.checks);
        let configured = configured.chain(checks.iter().flat_map(RawDefinition::to_check));
        let mut results = self.results.clone();
        results.extend(configured.filter_map(|check| early_run(&check)));
        let new = directory.join(REGISTRATIONS).with_extension("tmp");
        if new.exists() {
            fs::remove_dir_all(&new)?;
        }
        fs::create_dir(&new)?;
        for (name, files) in [
            (SERVICES, &self.services),
            (CHECKS, &self.checks),
            (RESULTS, &results),
        ] {
            let mut changes = Changes::default();
            changes.writes.extend(files.clone());
            let mut target = Directory::new(env.disk.clone(), new.join(name));
            target.prepare(&changes, Value::clone)?;
            target.commit(&changes)?;
        }
        fs::rename(new, directory.join(REGISTRATIONS))?;
        env.disk.sync_dir(directory)
    }
}

impl fmt::Display for Registrations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (services, checks) = (self.services.len(), self.checks.len());
        write!(f, "{services} services and {checks} checks from the API")
    }
}

/// The directory that has this agent's `services/` and `checks/`.
pub(crate) fn own_directory(env: &Env, data_dir: &Path) -> PathBuf {
    let own = Some(data_dir.join(REGISTRATIONS)).filter(|own| env.disk.exists(own));
    own.unwrap_or_else(|| data_dir.to_owned())
}

/// Whether the data directory has files of Consul's services or checks, and none of this agent's.
pub fn exist(directory: &Path) -> bool {
    let has = |name, field| files(&directory.join(name), field).is_ok_and(|all| !all.is_empty());
    (has(SERVICES, "Service") || has(CHECKS, "Check") || has(RESULTS, "Expires"))
        && !has(SERVICES, "Definition")
        && !has(CHECKS, "Definition")
}

/// Replaces Consul's files with what this agent has stored. Consul reads the names of fields in any letter case.
pub fn write_back(env: &Env, directory: &Path) -> Result<(), Error> {
    type Convert = fn(&Value) -> Result<(String, Value), service_definition::Error>;
    let kinds: [(&str, &str, &str, Convert); 3] = [
        (SERVICES, "Definition", "Service", service_for_consul),
        (CHECKS, "Definition", "Check", check_for_consul),
        (RESULTS, "ExpiresUnixMs", "Expires", result_for_consul),
    ];
    let mut service_tokens: BTreeMap<String, Value> = BTreeMap::new();
    for (name, own_field, consul_field, convert) in kinds {
        let target = directory.join(name);
        let failed = |error| Error::File(target.clone(), error);
        let mut outdated = files(&target, consul_field)?;
        fs::create_dir_all(&target).map_err(failed)?;
        for (path, file) in files(&directory.join(REGISTRATIONS).join(name), own_field)? {
            let (id, mut file) = convert(&file).map_err(|error| Error::Definition(path, error))?;
            // Consul does not use the token of a service for its checks, such as that of maintenance.
            if name == SERVICES {
                service_tokens.insert(id.clone(), file["Token"].clone());
            } else if file["Token"] == ""
                && let Some(token) = service_tokens.get(text(&file["Check"], "ServiceID"))
            {
                file["Token"] = token.clone();
            }
            // Versions that name files by SHA-256 rename these.
            let path = target.join(format!(
                "{:032x}",
                u128::from_be_bytes(Md5::digest(id).into())
            ));
            write_atomic(&*env.disk, &path, file.to_string().as_bytes()).map_err(failed)?;
            outdated.remove(&path);
        }
        outdated
            .keys()
            .try_for_each(fs::remove_file)
            .map_err(failed)?;
        env.disk.sync_dir(&target).map_err(failed)?;
    }
    Ok(())
}

/// The JSON files of a directory that have a field. Damaged ones are skipped, as Consul does.
fn files(directory: &Path, field: &str) -> Result<BTreeMap<PathBuf, Value>, Error> {
    let mut found = BTreeMap::new();
    let failed = |error| Error::File(directory.to_owned(), error);
    if !directory.is_dir() {
        return Ok(found);
    }
    for entry in fs::read_dir(directory).map_err(failed)? {
        let path = entry.map_err(failed)?.path();
        if !path.is_file() || path.extension().is_some() {
            continue;
        }
        let bytes = bounded_file::read(&path).map_err(|error| Error::File(path.clone(), error))?;
        match serde_json::from_slice::<Value>(&bytes) {
            Ok(file) if file[field].is_object() || file[field].is_number() => {
                drop(found.insert(path, file))
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(target: "agent", "ignoring {}: {error}", path.display()),
        }
    }
    Ok(found)
}

fn service(file: &Value) -> Result<(String, RawDefinition), service_definition::Error> {
    let mut fields = file["Service"].clone();
    fields["Name"] = fields["Service"].take();
    fields["Token"] = file["Token"].clone();
    remove_unset(&mut fields);
    let (mut raw, _) = RawDefinition::service(fields)?;
    if file["LocallyRegisteredAsSidecar"] == true {
        raw.0["locallyregisteredassidecar"] = true.into();
    }
    Ok((raw.to_service()?.service.id, raw))
}

/// Removes the fields for which Go has written its zero value, except where zero has a meaning.
fn remove_unset(value: &mut Value) {
    match value {
        Value::Object(fields) => fields.retain(|name, value| {
            if !matches!(
                name.to_lowercase().as_str(),
                "meta" | "weights" | "config" | "arguments"
            ) {
                remove_unset(value);
            }
            !is_empty(value)
        }),
        Value::Array(items) => items.iter_mut().for_each(remove_unset),
        _ => {}
    }
}

fn check(file: &Value) -> Result<(CheckDefinition, RawDefinition), service_definition::Error> {
    let (row, token) = (&file["Check"], text(file, "Token"));
    let service = text(row, "ServiceID");
    let raw = if text(row, "CheckID") == maintenance::id(service) {
        maintenance::definition(service, text(row, "Notes"), token)
    } else {
        let mut fields = file["ChkType"].as_object().cloned().unwrap_or_default();
        // An initial status does not outlast a restart of Consul either. H2PING uses TLS by default.
        fields.retain(|name, value| {
            !name.eq_ignore_ascii_case("Status")
                && (name.eq_ignore_ascii_case("H2PingUseTLS") || !is_empty(value))
        });
        for name in ["CheckID", "Name", "Notes", "ServiceID"] {
            fields.insert(name.to_owned(), row[name].clone());
        }
        fields.insert("Token".to_owned(), token.into());
        RawDefinition::check(fields.into())?.0
    };
    Ok((read_check(&raw)?, raw))
}

fn read_check(raw: &RawDefinition) -> Result<CheckDefinition, service_definition::Error> {
    maintenance::read(raw).map_or_else(|| raw.to_check(), Ok)
}

/// Consul stores no result of a check that it runs. A passing one makes this agent run the check before its first sync,
/// and is never reported itself.
fn early_run(check: &CheckDefinition) -> Option<(String, Value)> {
    (!check.interval.is_zero()).then(|| (check.id.clone(), result(&check.id, "passing", "", 0)))
}

fn result(id: &str, status: &str, output: &str, expires_unix_seconds: u64) -> Value {
    let expires = expires_unix_seconds.saturating_mul(1000);
    json!({"CheckID": id, "Status": status, "Output": output, "ExpiresUnixMs": expires})
}

fn service_for_consul(file: &Value) -> Result<(String, Value), service_definition::Error> {
    let mut raw = RawDefinition::persisted(file["Definition"].clone());
    let own = raw.to_service()?;
    raw.0["id"] = json!(own.service.id);
    raw.0["Service"] = json!(own.service.service);
    let file = json!({"Service": raw.0, "Token": own.token.0, "Source": "remote", "LocallyRegisteredAsSidecar": own.sidecar});
    Ok((own.service.id, file))
}

fn check_for_consul(file: &Value) -> Result<(String, Value), service_definition::Error> {
    let raw = RawDefinition::persisted(file["Definition"].clone());
    let own = read_check(&raw)?;
    let row = json!({"CheckID": own.id, "Name": own.name, "Notes": own.notes, "ServiceID": own.service_id,
        "Status": "critical", "Type": own.kind.name()});
    let mut fields = raw.0.as_object().cloned().unwrap_or_default();
    // Consul refuses an empty duration, and fields that belong to the row.
    fields.retain(|name, value| {
        *value != ""
            && !matches!(
                name.as_str(),
                "id" | "serviceid" | "token" | "namespace" | "partition" | "enterprisemeta"
            )
    });
    if let Kind::Http(http) = &own.kind {
        fields.insert("header".to_owned(), json!(http.header));
    }
    if !matches!(own.kind, Kind::H2ping { .. }) {
        fields.remove("h2pingusetls");
    }
    let fields = (own.kind != Kind::Maintenance).then_some(fields);
    let token = raw.0[maintenance::CALLER_TOKEN]
        .as_str()
        .unwrap_or(&own.token.0);
    let file = json!({"Check": row, "ChkType": fields, "Token": token, "Source": "remote"});
    Ok((own.id, file))
}

fn result_for_consul(file: &Value) -> Result<(String, Value), service_definition::Error> {
    let (id, expires) = (
        text(file, "CheckID"),
        file["ExpiresUnixMs"].as_u64().unwrap_or_default() / 1000,
    );
    let file = json!({"CheckID": id, "Status": file["Status"], "Output": file["Output"], "Expires": expires});
    Ok((id.to_owned(), file))
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}
