//! The directory of a local cluster: the operator's state and lock, and the agents' data
//! directories and logs. The resource may contain keys and tokens, so only the owner can read it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use agent_env::{FileLock, RealDisk, text_file, write_atomic};
use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::process::Identity;
use crate::rollout::Rollout;
use operator_api::crd::ConsulCluster;
use operator_plan::observe::{BootstrapState, Hibernation, RaftData};
use operator_plan::plan::rollout::Role;

const STATE: &str = "state.json";
/// Name of the lock file in a cluster's directory.
pub const LOCK: &str = "lock";

/// Name prefix of a `raft/` directory that was moved aside. It is followed by an optional `moveAside` token and a timestamp.
const ASIDE: &str = "raft.aside-";
/// Separates the token from the time. No token contains it.
const TOKEN_END: char = '@';

/// Content of `state.json`. Only a cache: running agents are found in `/proc`, and the servers'
/// data shows whether a cluster was formed.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct State {
    /// State of the bootstrap.
    #[serde(default)]
    pub bootstrap: BootstrapState,
    /// Record of the servers that `spec.hibernate` stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hibernation: Option<Hibernation>,
    /// Path of the directory when the cluster was last started. Used to detect that the directory was copied.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<PathBuf>,
    /// Address of the first server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<std::net::Ipv4Addr>,
    /// Path of the agent binary. Running agents are recognized by its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<PathBuf>,
    /// The resource as last used, with its status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ConsulCluster>,
    /// The rollouts in progress, by role.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub rollouts: BTreeMap<Role, Rollout>,
}

/// Content of a server's `raft/identity.json`.
#[derive(Deserialize)]
struct RaftIdentity {
    cluster_id: Option<Uuid>,
    promised_to: Option<Uuid>,
}

impl RaftIdentity {
    fn read(data: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(data.join("raft/identity.json")).ok()?).ok()
    }
}

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ClusterDirError {
    /// An operation of the file system failed.
    #[error("cannot {action} {}: {source}", path.display())]
    Disk {
        /// The operation.
        action: &'static str,
        /// Its path.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// Another operator uses the directory.
    #[error("another operator is running in {}; stop it first", .0.display())]
    Locked(PathBuf),
}

fn disk(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> ClusterDirError {
    let path = path.to_owned();
    move |source| ClusterDirError::Disk {
        action,
        path,
        source,
    }
}

/// The directory of a cluster.
#[derive(Debug)]
pub struct ClusterDir {
    dir: PathBuf,
    /// Held while this operator uses the directory.
    _lock: Option<FileLock>,
}

impl ClusterDir {
    /// Creates the directory if it does not exist, and locks it until this value is dropped.
    ///
    /// # Errors
    /// It cannot be created, or another operator uses it.
    pub fn open(dir: &Path) -> Result<Self, ClusterDirError> {
        let mut private = DirBuilder::new();
        private.recursive(true).mode(0o700);
        private.create(dir).map_err(disk("create", dir))?;
        let dir = fs::canonicalize(dir).map_err(disk("resolve", dir))?;
        let path = dir.join(LOCK);
        let lock = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(&path)
            .map_err(disk("open", &path))?;
        let lock = FileLock::try_new(lock).map_err(|error| match error {
            fs::TryLockError::WouldBlock => ClusterDirError::Locked(dir.clone()),
            fs::TryLockError::Error(source) => disk("lock", &path)(source),
        })?;
        protect(&dir).map_err(disk("restrict the permissions of", &dir))?;
        Ok(ClusterDir {
            dir,
            _lock: Some(lock),
        })
    }

    /// Opens an existing directory for reading, without a lock.
    ///
    /// # Errors
    /// It does not exist.
    pub fn open_read_only(dir: &Path) -> Result<Self, ClusterDirError> {
        let dir = fs::canonicalize(dir).map_err(disk("open", dir))?;
        Ok(ClusterDir { dir, _lock: None })
    }

    /// Absolute path without symbolic links.
    pub fn path(&self) -> &Path {
        &self.dir
    }

    /// Data directory of an agent.
    pub fn data(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// Log file of an agent.
    pub fn log(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.log"))
    }

    /// Reads `state.json`. An unreadable file counts as missing.
    pub fn load(&self) -> State {
        let text = text_file::read(self.dir.join(STATE)).unwrap_or_default();
        serde_json::from_str(&text).unwrap_or_default()
    }

    /// Writes `state.json` atomically and syncs it to disk.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self, state: &State) -> Result<(), ClusterDirError> {
        let path = self.dir.join(STATE);
        let mut text = serde_json::to_vec_pretty(state).expect("plain data always encodes");
        text.push(b'\n');
        self.write(&path, &text)
    }

    /// Writes a configuration file of the agents, unless it has this text already.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn config(&self, name: &str, text: &[u8]) -> Result<PathBuf, ClusterDirError> {
        let path = self.dir.join(format!("config-{name}.json"));
        if fs::read(&path).ok().as_deref() != Some(text) {
            self.write(&path, text)?;
        }
        Ok(path)
    }

    fn write(&self, path: &Path, text: &[u8]) -> Result<(), ClusterDirError> {
        write_atomic(&RealDisk, path, text).map_err(disk("write", path))
    }

    /// Records that the process was told to stop, so that it gets no second signal, which would interrupt its leave. The file is
    /// not synced, because the process does not survive a crash of the machine either.
    ///
    /// # Errors
    /// The marker file cannot be written.
    pub fn note_stopping(&self, name: &str, process: Identity) -> Result<(), ClusterDirError> {
        let path = self.dir.join(format!("{name}.stopping"));
        let text = serde_json::to_vec(&process).expect("plain data always encodes");
        fs::write(&path, text).map_err(disk("write", &path))
    }

    /// Whether the process was told to stop, by this operator or an earlier one.
    pub fn is_stopping(&self, name: &str, process: Identity) -> bool {
        let text = fs::read(self.dir.join(format!("{name}.stopping"))).unwrap_or_default();
        serde_json::from_slice(&text).is_ok_and(|noted: Identity| noted == process)
    }

    /// State of a server's `raft/` directory, judging only by its files.
    pub fn raft_data(&self, name: &str) -> RaftData {
        let raft = self.data(name).join("raft");
        if !raft.exists() {
            return RaftData::Absent;
        }
        match RaftIdentity::read(&self.data(name)) {
            // A server stores the cluster ID before its first log entry, so a directory without that ID has no data.
            Some(RaftIdentity {
                cluster_id: None,
                promised_to: None,
            }) => RaftData::Blank,
            Some(_) => RaftData::Present,
            None if fs::read_dir(&raft).is_ok_and(|mut entries| entries.next().is_none()) => {
                RaftData::Blank
            }
            None => RaftData::Present,
        }
    }

    /// IDs of the clusters that the servers' data belongs to.
    pub fn cluster_ids(&self) -> BTreeSet<Uuid> {
        let id = |name: &String| RaftIdentity::read(&self.data(name))?.cluster_id;
        self.agents("").iter().filter_map(id).collect()
    }

    /// Whether this directory was cloned from that cluster, that is, `agent clone` has moved that cluster's data aside here.
    pub fn is_clone_of(&self, cluster: Uuid) -> bool {
        let names = self.agents("");
        // Only the `before-clone-TIME` directories of `agent clone` contain a `raft/` directory.
        let entries = names.iter().flat_map(|name| entries(self.data(name)));
        let mut former = entries.filter_map(|entry| RaftIdentity::read(&entry.path()));
        former.any(|identity| identity.cluster_id == Some(cluster))
    }

    /// Moves a server's `raft/` directory aside. The new name contains the time.
    ///
    /// # Errors
    /// The directory cannot be renamed.
    pub fn move_aside(
        &self,
        name: &str,
        now: Timestamp,
    ) -> Result<Option<PathBuf>, ClusterDirError> {
        self.move_raft(name, ASIDE, now)
    }

    /// Moves a server's `raft/` directory aside once per token.
    ///
    /// # Errors
    /// The directory cannot be renamed.
    pub fn move_aside_on(
        &self,
        name: &str,
        token: &str,
        now: Timestamp,
    ) -> Result<Option<PathBuf>, ClusterDirError> {
        if self.moved_aside(name).iter().any(|moved| moved == token) {
            return Ok(None);
        }
        self.move_raft(name, &format!("{ASIDE}{token}{TOKEN_END}"), now)
    }

    /// Tokens that were already applied to a server.
    pub fn moved_aside(&self, name: &str) -> Vec<String> {
        let token = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let (token, _time) = name.strip_prefix(ASIDE)?.split_once(TOKEN_END)?;
            Some(token.to_owned())
        };
        let mut tokens: Vec<_> = entries(self.data(name)).filter_map(token).collect();
        tokens.sort();
        tokens
    }

    /// Writes `peers.json` into the `raft/` directory of a stopped server.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write_peers(&self, name: &str, text: &[u8]) -> Result<(), ClusterDirError> {
        self.write(&self.data(name).join("raft/peers.json"), text)
    }

    fn move_raft(
        &self,
        name: &str,
        begin: &str,
        now: Timestamp,
    ) -> Result<Option<PathBuf>, ClusterDirError> {
        let data = self.data(name);
        let raft = data.join("raft");
        if !raft.exists() {
            return Ok(None);
        }
        let time = now.strftime("%Y-%m-%dT%H-%M-%S.%3fZ").to_string();
        let aside = data.join(format!("{begin}{time}"));
        let moved = || {
            fs::rename(&raft, &aside)?;
            File::open(&data)?.sync_all()
        };
        moved().map_err(disk("move aside", &raft))?;
        Ok(Some(aside))
    }

    /// Names of the agents that have a data directory here and whose name starts with `begin`.
    pub fn agents(&self, begin: &str) -> Vec<String> {
        let dirs =
            entries(&self.dir).filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        let names = dirs.filter_map(|entry| entry.file_name().into_string().ok());
        let mut names: Vec<_> = names.filter(|name| name.starts_with(begin)).collect();
        names.sort();
        names
    }

    /// Deletes the files of the cluster whose node names start with `prefix`, and then the
    /// directory if it is empty. `--dir` may name a directory that also has the user's files.
    ///
    /// # Errors
    /// An entry cannot be listed or removed. Other entries may already have been deleted.
    pub fn destroy(self, prefix: &str) -> Result<(), ClusterDirError> {
        let entries = fs::read_dir(&self.dir).and_then(Iterator::collect);
        let mut entries: Vec<fs::DirEntry> = entries.map_err(disk("list", &self.dir))?;
        entries.retain(|entry| is_cluster_file(&entry.file_name().to_string_lossy(), prefix));
        // Delete `state.json` last, so that the command can be repeated after a failure.
        entries.sort_by_key(|entry| entry.file_name() == STATE);
        for path in entries.iter().map(fs::DirEntry::path) {
            let removed = if path.is_dir() {
                fs::remove_dir_all(&path)
            } else {
                fs::remove_file(&path)
            };
            removed.map_err(disk("remove", &path))?;
        }
        match fs::remove_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty => Ok(()),
            removed => removed.map_err(disk("remove", &self.dir)),
        }
    }
}

/// The readable entries of a directory.
fn entries(dir: impl AsRef<Path>) -> impl Iterator<Item = fs::DirEntry> {
    fs::read_dir(dir).into_iter().flatten().flatten()
}

/// Whether the operator creates an entry with this name for the agents with this prefix.
fn is_cluster_file(name: &str, prefix: &str) -> bool {
    let of_agent = ["-server-", "-client-"].iter().any(|mode| {
        let rest = name
            .strip_prefix(prefix)
            .and_then(|rest| rest.strip_prefix(mode));
        rest.is_some_and(|rest| {
            let (ordinal, extension) = rest.split_once('.').unwrap_or((rest, ""));
            ordinal.parse::<usize>().is_ok()
                && matches!(extension, "" | "log" | "log.1" | "stopping")
        })
    });
    of_agent || name == LOCK || has_resource(name)
}

/// Whether this is the name of `state.json` or of a configuration file, or of their temporary files.
fn has_resource(name: &str) -> bool {
    let Some((stem, "json" | "json.tmp" | "tmp")) = name.split_once('.') else {
        return false;
    };
    let revision = stem.trim_end_matches("-live").strip_prefix("config-");
    stem == "state"
        || revision.is_some_and(|hash| {
            hash.len() == 10 && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
}

/// Restricts the state and configuration files to their owner, if others can access them.
fn protect(dir: &Path) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let is_ours = has_resource(&entry.file_name().to_string_lossy());
        if is_ours && entry.metadata()?.permissions().mode() & 0o077 != 0 {
            fs::set_permissions(entry.path(), Permissions::from_mode(0o600))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster_dir() -> (tempfile::TempDir, ClusterDir) {
        let dir = tempfile::tempdir().unwrap();
        let cluster_dir = ClusterDir::open(&dir.path().join("c")).unwrap();
        (dir, cluster_dir)
    }

    #[test]
    fn a_damaged_state_file_counts_as_missing() {
        let (_dir, cluster_dir) = cluster_dir();
        assert_eq!(cluster_dir.load(), State::default());
        let state = State {
            bootstrap: BootstrapState::Reserved("a".into()),
            ..State::default()
        };
        cluster_dir.save(&state).unwrap();
        assert_eq!(cluster_dir.load(), state);
        let path = cluster_dir.path().join(STATE);
        let edited = format!("\u{feff}{}", fs::read_to_string(&path).unwrap());
        fs::write(&path, edited).unwrap();
        assert_eq!(cluster_dir.load(), state, "a byte order mark is ignored");
        fs::write(&path, "{").unwrap();
        assert_eq!(cluster_dir.load(), State::default());
    }

    #[test]
    fn state_and_config_files_are_readable_only_by_their_owner() {
        let dir = tempfile::tempdir().unwrap();
        let parent = dir.path().join("a");
        let dir = dir.path().join("a/c");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let cluster_dir = ClusterDir::open(&dir).unwrap();
        cluster_dir.save(&State::default()).unwrap();
        let config = cluster_dir
            .config(&operator_plan::plan::hash("1"), b"{}")
            .unwrap();
        let state = cluster_dir.path().join(STATE);
        assert_eq!([&parent, &dir].map(|path| mode(path)), [0o700; 2]);
        assert_eq!([&state, &config].map(|path| mode(path)), [0o600; 2]);
        // Opening the directory repairs the permissions.
        for path in [&state, &config] {
            fs::set_permissions(path, Permissions::from_mode(0o644)).unwrap();
        }
        drop(cluster_dir);
        ClusterDir::open(&dir).unwrap();
        assert_eq!([&state, &config].map(|path| mode(path)), [0o600; 2]);
    }

    #[test]
    fn destroy_deletes_only_the_files_of_the_cluster() {
        let (_dir, cluster_dir) = cluster_dir();
        let path = cluster_dir.path().to_owned();
        cluster_dir.save(&State::default()).unwrap();
        cluster_dir.config("0123456789-live", b"{}").unwrap();
        fs::create_dir_all(cluster_dir.data("demo-server-0").join("raft")).unwrap();
        fs::write(cluster_dir.log("demo-client-12"), "").unwrap();
        let others = [
            "config-1.json",
            "demo-server-0.snap",
            "demo.yaml",
            "web-server-1",
        ];
        for name in others {
            fs::write(path.join(name), "").unwrap();
        }
        cluster_dir.destroy("demo").unwrap();
        assert_eq!(agent_env::Disk::read_dir(&RealDisk, &path).unwrap(), others);
    }

    #[test]
    fn raft_directory_is_classified_as_absent_blank_or_present() {
        let (_dir, cluster_dir) = cluster_dir();
        assert_eq!(cluster_dir.raft_data("a"), RaftData::Absent);
        let raft = cluster_dir.data("a").join("raft");
        fs::create_dir_all(&raft).unwrap();
        assert_eq!(cluster_dir.raft_data("a"), RaftData::Blank);
        let blank = r#"{"version":1,"raft_id":"7","cluster_id":null,"promised_to":null}"#;
        let member = r#"{"version":1,"raft_id":"7","cluster_id":"00000000-0000-0000-0000-00000000000a","promised_to":null}"#;
        for (identity, expected) in [
            (blank, RaftData::Blank),
            (member, RaftData::Present),
            // An unreadable identity file may still belong to a cluster.
            ("{", RaftData::Present),
        ] {
            fs::write(raft.join("identity.json"), identity).unwrap();
            assert_eq!(cluster_dir.raft_data("a"), expected, "{identity}");
        }
    }

    #[test]
    fn moving_the_raft_directory_aside_preserves_its_files() {
        let (_dir, cluster_dir) = cluster_dir();
        let raft = cluster_dir.data("a").join("raft");
        fs::create_dir_all(&raft).unwrap();
        fs::write(raft.join("log"), "x").unwrap();
        let move_aside = || cluster_dir.move_aside("a", Timestamp::UNIX_EPOCH).unwrap();
        let aside = move_aside().unwrap();
        assert_eq!(
            aside.file_name().unwrap(),
            "raft.aside-1970-01-01T00-00-00.000Z"
        );
        assert_eq!(fs::read_to_string(aside.join("log")).unwrap(), "x");
        assert_eq!(move_aside(), None);
    }

    #[test]
    fn process_that_reuses_the_pid_of_a_stopping_agent_does_not_count_as_stopping() {
        let (_dir, cluster_dir) = cluster_dir();
        let process = Identity { pid: 7, started: 1 };
        cluster_dir.note_stopping("a", process).unwrap();
        assert!(cluster_dir.is_stopping("a", process));
        assert!(!cluster_dir.is_stopping("a", Identity { pid: 7, started: 2 }));
        assert!(!cluster_dir.is_stopping("b", process));
    }
}
