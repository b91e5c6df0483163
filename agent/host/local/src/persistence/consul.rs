//! Converts the services, checks and TTL states that Consul has stored in a data directory, in both directions.
//!
//! Consul crashes if it finds a file of this agent in `services/` or `checks/`. So Consul's files stay there, and this agent
//! keeps its own files below [`REGISTRATIONS`].

mod merge;
mod old_formats;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use md5::{Digest as _, Md5};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::VERSION;
use crate::maintenance;
use agent_config::service_definition::{self, CheckDefinition, Kind, RawDefinition};
use agent_entries::central_config::is_empty;
use agent_env::{Env, bounded_file, write_atomic};

/// Subdirectory of the data directory. If it exists, this agent stores its services and checks there.
pub const REGISTRATIONS: &str = "registrations";

const SERVICES: &str = "services";
const CHECKS: &str = "checks";
const RESULTS: &str = "checks/state";

/// Fields in Consul's files that Consul derives itself; they are not part of the user's definition.
const DERIVED: [&str; 5] = [
    "CreateIndex",
    "ModifyIndex",
    "LocallyRegisteredAsSidecar",
    "ProxyGRPC",
    "ProxyHTTP",
];

/// Why services and checks cannot be converted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("cannot access {0}: {1}")]
    File(PathBuf, #[source] io::Error),
    /// A file has an invalid definition.
    #[error("cannot convert {0}: {1}; register it again without that setting, or remove the file")]
    Definition(PathBuf, #[source] service_definition::Error),
    /// The file of a check is damaged, so the check's service would continue without it.
    #[error("the check in {0} is damaged: {1}; register the check again, or remove the file")]
    DamagedCheck(PathBuf, #[source] serde_json::Error),
}

/// The services, checks and results that were registered through Consul's API, converted to this agent's file format, by ID.
#[derive(Debug, Default)]
pub struct Registrations {
    services: BTreeMap<String, Converted>,
    checks: BTreeMap<String, Converted>,
    results: BTreeMap<String, Converted>,
    left_out: Vec<String>,
}

/// The content for a file of this agent, and the revision of Consul's file that it comes from.
#[derive(Debug)]
struct Converted {
    content: Value,
    revision: Revision,
}

/// Identifies one write of a file. The modification time detects a registration that was repeated with the same content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Revision {
    /// Modification time, since the Unix epoch.
    modified: Duration,
    checksum: u32,
}

impl Revision {
    fn of(path: &Path, file: &Value) -> Self {
        Self {
            // A running Consul may have deleted the file since it was read.
            modified: modified(path).unwrap_or_default(),
            checksum: crc32c::crc32c(file.to_string().as_bytes()),
        }
    }
}

impl Registrations {
    /// Reads Consul's files in a data directory.
    pub fn read(directory: &Path) -> Result<Self, Error> {
        let mut all = Self::default();
        let stored = |raw: RawDefinition, revision| Converted {
            content: json!({"Version": VERSION, "Definition": raw.0}),
            revision,
        };

        let mut checks = Vec::new();
        let mut checked = BTreeSet::new();
        // After the first conversion, this agent has its own copy of each check.
        let is_first = !directory.join(REGISTRATIONS).exists();
        let check_files = read_files(&directory.join(CHECKS), "Check", |path, error| {
            if is_first {
                return Err(Error::DamagedCheck(path, error));
            }
            skip(path, error)
        })?;
        for (path, file) in check_files {
            if file["ChkType"].is_object() {
                checked.insert(text(&file["Check"], "ServiceID").to_owned());
            }
            checks.push((Revision::of(&path, &file), path, file));
        }

        for (path, file) in files(&directory.join(SERVICES), "Service")? {
            let revision = Revision::of(&path, &file);
            let (id, raw, unknown) =
                service(&file).map_err(|error| Error::Definition(path.clone(), error))?;
            if file["LocallyRegisteredAsSidecar"] == true && !checked.contains(&id) {
                let defaults = default_sidecar_checks(&id, &raw).into_iter().flatten();
                checks.extend(defaults.map(|file| (revision, path.clone(), file)));
            }
            all.leave_out("service", &id, &unknown);
            all.services.insert(id, stored(raw, revision));
        }

        for (path, file) in files(&directory.join(RESULTS), "Expires")? {
            let [id, status, output] = ["CheckID", "Status", "Output"].map(|key| text(&file, key));
            let expires = file["Expires"].as_u64().unwrap_or_default();
            let content = result(id, status, output, expires);
            let revision = Revision::of(&path, &file);
            all.results
                .insert(id.to_owned(), Converted { content, revision });
        }

        for (revision, path, file) in checks {
            let (own, raw, unknown) =
                check(&file).map_err(|error| Error::Definition(path, error))?;
            if let Kind::Ttl(ttl) = own.kind {
                // The check keeps its initial status until its first TTL expires.
                let expires = (revision.modified + ttl).as_secs();
                let content = result(&own.id, text(&file["Check"], "Status"), "", expires);
                all.results
                    .entry(own.id.clone())
                    .or_insert(Converted { content, revision });
            } else if let Some((id, content)) = result_in_catalog(&own) {
                all.results.insert(id, Converted { content, revision });
            }
            all.leave_out("check", &own.id, &unknown);
            all.checks.insert(own.id, stored(raw, revision));
        }

        Ok(all)
    }

    /// The fields that this version does not support, as in `the field Priority of the service "web"`.
    pub fn left_out(&self) -> &[String] {
        &self.left_out
    }

    /// Creates [`REGISTRATIONS`], or merges into it the changes that Consul has made since the last call. After a crash, call
    /// this function again before that directory is used. `services` and `checks` are the definitions from the configuration
    /// files.
    pub fn store(
        &self,
        env: &Env,
        directory: &Path,
        services: &[RawDefinition],
        checks: &[RawDefinition],
    ) -> io::Result<()> {
        for field in &self.left_out {
            tracing::warn!(target: "agent", "ignoring {field}, which this version does not support");
        }
        let services = services.iter().flat_map(RawDefinition::services).flatten();
        let configured = services.flat_map(|service| service.checks);
        let configured = configured.chain(checks.iter().flat_map(RawDefinition::to_check));
        let results = configured.filter_map(|check| result_in_catalog(&check));
        merge::store(env, directory, self, results.collect())
    }

    fn leave_out(&mut self, kind: &str, id: &str, unknown: &[String]) {
        for field in unknown {
            if !DERIVED.iter().any(|name| name.eq_ignore_ascii_case(field)) {
                self.left_out
                    .push(format!("the field {field} of the {kind} {id:?}"));
            }
        }
    }
}

impl fmt::Display for Registrations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = self.services.len();
        let checks = self.checks.len();
        write!(f, "{services} services and {checks} checks from the API")
    }
}

/// Returns the directory that contains this agent's `services/` and `checks/`.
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

/// Replaces Consul's files with the services, checks and results that this agent has stored. Consul matches field names
/// case-insensitively.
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
            // Consul does not fall back to a service's token for the service's checks, such as the maintenance check.
            if name == SERVICES {
                service_tokens.insert(id.clone(), file["Token"].clone());
            } else if file["Token"] == ""
                && let Some(token) = service_tokens.get(text(&file["Check"], "ServiceID"))
            {
                file["Token"] = token.clone();
            }

            // Name the file by the MD5 of its ID. Consul versions that use SHA-256 names rename such files themselves.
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

/// Reads the JSON files in `directory` that contain `field`. Damaged files are skipped, as in Consul.
fn files(directory: &Path, field: &str) -> Result<BTreeMap<PathBuf, Value>, Error> {
    read_files(directory, field, skip)
}

fn skip(path: PathBuf, error: serde_json::Error) -> Result<(), Error> {
    tracing::warn!(target: "agent", "ignoring {}: {error}", path.display());
    Ok(())
}

fn read_files(
    directory: &Path,
    field: &str,
    on_damage: impl Fn(PathBuf, serde_json::Error) -> Result<(), Error>,
) -> Result<BTreeMap<PathBuf, Value>, Error> {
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
            Err(error) => on_damage(path, error)?,
        }
    }
    Ok(found)
}

/// When a file was last written, since the Unix epoch.
fn modified(path: &Path) -> io::Result<Duration> {
    let time = fs::metadata(path)?.modified()?;
    Ok(time.duration_since(UNIX_EPOCH).unwrap_or_default())
}

/// Converts one of Consul's service files. Returns the ID, the definition and the unknown fields.
fn service(
    file: &Value,
) -> Result<(String, RawDefinition, Vec<String>), service_definition::Error> {
    let mut fields = file["Service"].clone();
    fields["Name"] = fields["Service"].take();
    fields["Token"] = file["Token"].clone();
    remove_unset(&mut fields);
    let (mut raw, unknown) = RawDefinition::service(fields)?;
    if file["LocallyRegisteredAsSidecar"] == true {
        raw.0["locallyregisteredassidecar"] = true.into();
    }
    Ok((raw.to_service()?.service.id, raw, unknown))
}

/// Recreates the files of a sidecar's default checks. Consul 1.16 deletes them at a restart or reload, and keeps the checks in
/// memory.
fn default_sidecar_checks(id: &str, sidecar: &RawDefinition) -> Option<Vec<Value>> {
    let RawDefinition(fields) = sidecar;
    let parent = id.strip_suffix(&service_definition::sidecar_id(""))?;
    let block = json!({"address": fields["address"], "proxy": fields["proxy"]});
    let parent = RawDefinition(json!({"name": parent, "connect": {"SidecarService": block}}));
    let port = sidecar.to_service().ok()?.service.port;
    let defaults = parent.split().ok()?.1?.with_port(port);

    let checks = defaults.0["checks"].as_array()?.iter().zip(1..);
    let files = checks.map(|(check, number)| {
        let row = json!({"CheckID": format!("service:{id}:{number}"), "Name": check["name"], "ServiceID": id});
        json!({"Check": row, "ChkType": check, "Token": fields["token"]})
    });
    Some(files.collect())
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

fn check(
    file: &Value,
) -> Result<(CheckDefinition, RawDefinition, Vec<String>), service_definition::Error> {
    let row = &file["Check"];
    let token = text(file, "Token");
    let service = text(row, "ServiceID");
    let (raw, unknown) = if text(row, "CheckID") == maintenance::id(service) {
        (
            maintenance::definition(service, text(row, "Notes"), token),
            Vec::new(),
        )
    } else {
        let mut fields = file["ChkType"].as_object().cloned().unwrap_or_default();
        // The initial status is dropped, because it does not survive a restart of Consul either. `H2PingUseTLS` is kept even if
        // false, because it defaults to true.
        fields.retain(|name, value| {
            !name.eq_ignore_ascii_case("Status")
                && (name.eq_ignore_ascii_case("H2PingUseTLS") || !is_empty(value))
        });
        for name in ["CheckID", "Name", "Notes", "ServiceID"] {
            fields.insert(name.to_owned(), row[name].clone());
        }
        fields.insert("Token".to_owned(), token.into());
        RawDefinition::check(fields.into())?
    };
    Ok((read_check(&raw)?, raw, unknown))
}

fn read_check(raw: &RawDefinition) -> Result<CheckDefinition, service_definition::Error> {
    maintenance::read(raw).map_or_else(|| raw.to_check(), Ok)
}

/// Returns a placeholder result that makes the agent adopt the result in the catalog. Consul stores no result for the checks that
/// it runs.
fn result_in_catalog(check: &CheckDefinition) -> Option<(String, Value)> {
    if matches!(check.kind, Kind::Ttl(_) | Kind::Maintenance) {
        return None;
    }
    let mut placeholder = result(&check.id, "critical", "", 0);
    placeholder["IsInCatalog"] = true.into();
    Some((check.id.clone(), placeholder))
}

fn result(id: &str, status: &str, output: &str, expires_unix_seconds: u64) -> Value {
    let expires = expires_unix_seconds.saturating_mul(1000);
    json!({"CheckID": id, "Status": status, "Output": output, "ExpiresUnixMs": expires})
}

fn service_for_consul(file: &Value) -> Result<(String, Value), service_definition::Error> {
    let mut raw = RawDefinition::persisted(file["Definition"].clone());
    let own = raw.to_service()?;
    // An older Consul skips a file with a field that it does not know, even an empty one.
    remove_unset(&mut raw.0);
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
    // Consul rejects an empty duration, empty fields from later versions, and fields that belong in `Check` rather than
    // `ChkType`.
    fields.retain(|name, value| {
        (name == "h2pingusetls" || !is_empty(value))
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
    let id = text(file, "CheckID");
    let expires = file["ExpiresUnixMs"].as_u64().unwrap_or_default() / 1000;
    let file = json!({"CheckID": id, "Status": file["Status"], "Output": file["Output"], "Expires": expires});
    Ok((id.to_owned(), file))
}

fn text<'a>(value: &'a Value, field: &str) -> &'a str {
    value[field].as_str().unwrap_or_default()
}
