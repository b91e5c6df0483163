//! Persistence of services and checks in the data folder: one file per definition, and one per TTL check's last result.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::Error;
use super::maintenance::maintenance;
use crate::service_definition::{CheckDefinition, Kind, RawDefinition};
use agent_env::{Disk, Shortage, text_file, write_atomic};
use agent_state::CheckStatus;

/// Longest file name in bytes. File systems allow 255, and `.tmp` is appended.
const NAME_MAX: usize = 200;

/// Reads and writes the files in a data folder.
#[derive(Clone)]
pub(super) struct Persistence {
    disk: Arc<dyn Disk>,
    services: PathBuf,
    checks: PathBuf,
    states: PathBuf,
}

/// The persisted services, checks and results.
#[derive(Default)]
pub(super) struct PersistedState {
    pub(super) services: Vec<RawDefinition>,
    pub(super) checks: Vec<RawDefinition>,
    pub(super) states: Vec<CheckState>,
}

/// Last result of a TTL check.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct CheckState {
    #[serde(rename = "CheckID")]
    pub(super) id: String,
    pub(super) status: CheckStatus,
    pub(super) output: String,
    #[serde(rename = "ExpiresUnixMs")]
    pub(super) expires_unix_ms: u64,
}

/// Content of a definition's file.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    version: u32,
    definition: Value,
}

const VERSION: u32 = 1;

impl Persistence {
    pub(super) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        let checks = data_dir.join("checks");
        Self {
            disk,
            services: data_dir.join("services"),
            states: checks.join("state"),
            checks,
        }
    }

    /// Reads all files. Unreadable ones are logged and left in place.
    ///
    /// # Errors
    /// A shortage of descriptors or memory: an agent that went on without these services would deregister them.
    pub(super) fn load(&self) -> Result<PersistedState, Error> {
        let raw = |document: Document| match document.version {
            VERSION => Ok(RawDefinition::persisted(document.definition)),
            other => Err(format!(
                "format version {other}, but this binary supports up to {VERSION}"
            )),
        };
        Ok(PersistedState {
            services: self.read_all(&self.services, raw)?,
            checks: self.read_all(&self.checks, raw)?,
            states: self.read_all(&self.states, Ok)?,
        })
    }

    fn read_all<T: serde::de::DeserializeOwned, U>(
        &self,
        folder: &Path,
        convert: impl Fn(T) -> Result<U, String>,
    ) -> Result<Vec<U>, Error> {
        let Ok(names) = unless_shortage(folder, self.disk.read_dir(folder))? else {
            return Ok(Vec::new());
        };
        let parse = |bytes: io::Result<Vec<u8>>| {
            let bytes = bytes.map_err(|e| e.to_string())?;
            let text = text_file::decode(bytes).map_err(|e| e.to_string())?;
            let value = serde_json::from_str(&text).map_err(|e| e.to_string())?;
            convert(value)
        };
        let mut found = Vec::new();
        for name in names {
            // Editors leave backups such as `web~` and `.web.swp`.
            let text = name.to_string_lossy();
            let is_leftover = text.ends_with('~') || text.starts_with(['.', '#']);
            let path = folder.join(&name);
            if is_leftover || path == self.states || path.extension().is_some_and(|e| e == "tmp") {
                continue;
            }
            match parse(unless_shortage(&path, self.disk.read(&path))?) {
                Ok(value) => found.push(value),
                Err(error) => {
                    tracing::warn!(target: "agent", "ignoring {}: {error}", path.display());
                }
            }
        }
        Ok(found)
    }

    pub(super) fn save_service(&self, id: &str, raw: &RawDefinition) -> Result<(), Error> {
        self.write(&self.services, id, raw)
            .map_err(failed("service", id))
    }

    pub(super) fn save_check(&self, id: &str, raw: &RawDefinition) -> Result<(), Error> {
        self.write(&self.checks, id, raw)
            .map_err(failed("check", id))
    }

    /// Writes a TTL check's result without `fsync`: each heartbeat writes a new one, which replaces a lost one.
    pub(super) fn save_state(&self, state: &CheckState) -> Result<(), Error> {
        let write = || {
            self.disk.create_dir_all(&self.states)?;
            let path = self.states.join(file_name(&state.id));
            let temporary = path.with_extension("tmp");
            let file = self.disk.create(&temporary)?;
            file.write_all_at(json!(state).to_string().as_bytes(), 0)?;
            self.disk.rename(&temporary, &path)
        };
        write().map_err(failed("the state of check", &state.id))
    }

    pub(super) fn delete_service(&self, id: &str) -> Result<(), Error> {
        self.remove(&self.services, id)
            .map_err(failed("service", id))
    }

    pub(super) fn delete_check(&self, id: &str) -> Result<(), Error> {
        let removed = self.remove(&self.checks, id);
        removed
            .and_then(|()| self.remove(&self.states, id))
            .map_err(failed("check", id))
    }

    fn write(&self, folder: &Path, id: &str, raw: &RawDefinition) -> io::Result<()> {
        let document = Document {
            version: VERSION,
            definition: raw.0.clone(),
        };
        self.disk.create_dir_all(folder)?;
        let bytes = json!(document).to_string();
        write_atomic(&*self.disk, &folder.join(file_name(id)), bytes.as_bytes())
    }

    fn remove(&self, folder: &Path, id: &str) -> io::Result<()> {
        let path = folder.join(file_name(id));
        match self.disk.exists(&path) {
            true => self.disk.remove_file(&path),
            false => Ok(()),
        }
    }
}

/// Turns a shortage into an error, and leaves other results as they are.
fn unless_shortage<T>(path: &Path, result: io::Result<T>) -> Result<io::Result<T>, Error> {
    match result {
        Err(source) if Shortage::of(&source).is_some() => Err(Error::Read {
            path: path.to_owned(),
            source,
        }),
        other => Ok(other),
    }
}

fn failed(kind: &str, id: &str) -> impl FnOnce(io::Error) -> Error {
    let what = format!("{kind} {id:?}");
    move |source| Error::Disk { what, source }
}

/// File name for an id: readable, and unique to the id.
// Not `agent_types::percent`, which writes upper-case hex: stored files must keep their names.
fn file_name(id: &str) -> String {
    use std::fmt::Write as _;
    let mut name = String::with_capacity(id.len() + 1);
    for byte in id.bytes() {
        match byte {
            b'-' | b'_' => name.push(char::from(byte)),
            byte if byte.is_ascii_alphanumeric() => name.push(char::from(byte)),
            // Writing to a string cannot fail.
            byte => drop(write!(name, "%{byte:02x}")),
        }
    }
    if name.len() > NAME_MAX {
        // Two checksums of different texts, because a collision of both is practically impossible.
        let (one, other) = (
            crc32c::crc32c(id.as_bytes()),
            crc32c::crc32c(name.as_bytes()),
        );
        name.truncate(NAME_MAX - 20);
        name.push_str(&format!("~{one:08x}~{other:08x}"));
    }
    name
}

/// A maintenance check in the persisted form.
pub(super) fn raw_maintenance(definition: &CheckDefinition) -> RawDefinition {
    RawDefinition(json!({
        "maintenance": definition.id,
        "serviceid": definition.service_id,
        "notes": definition.notes,
        "token": definition.token.0,
    }))
}

/// Reads a persisted check.
pub(super) fn check(raw: &RawDefinition) -> Result<CheckDefinition, Error> {
    let text = |key: &str| raw.0[key].as_str().unwrap_or_default();
    match text("maintenance") {
        "" => Ok(raw.to_check()?),
        id => {
            let definition = maintenance(id, text("serviceid"), text("notes"), text("token"));
            debug_assert_eq!(definition.kind, Kind::Maintenance);
            Ok(definition)
        }
    }
}
