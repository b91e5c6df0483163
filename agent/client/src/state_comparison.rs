//! Compares the state of all servers, with `PUT /v1/operator/raft/verify`.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{Client, Error};

/// The result of comparing the state of all servers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StateComparison {
    /// The log index at which the states were compared.
    pub index: u64,
    /// Whether any of the compared servers differ.
    pub mismatch: bool,
    /// Every server of the Raft configuration, sorted by name.
    pub servers: Vec<ComparedServer>,
}

/// One server of a [`StateComparison`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct ComparedServer {
    /// Node id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Node name.
    pub node: String,
    /// Server RPC address.
    pub address: String,
    /// The hash of the server's state; empty if the server returned none.
    pub hash: String,
    /// How the server's state compares with the others.
    pub result: StateResult,
    /// The tables that differ.
    pub tables: Vec<String>,
    /// Why the server was not compared; empty if it was.
    pub reason: String,
    /// The remedy if the server's state differs; otherwise empty.
    pub remedy: String,
    /// Whether the server's files are intact.
    pub files: FileResult,
    /// Description of the damage, or the reason why the files were not checked; otherwise empty.
    pub files_detail: String,
}

/// The result of a server's verification of its own files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileResult {
    /// No file is damaged.
    Intact,
    /// The server has replaced the damaged files.
    Repaired,
    /// A file is still damaged.
    Damaged,
    /// The server reported no result.
    NotChecked,
}

/// How the state of a server compares with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StateResult {
    /// The state matches the majority.
    Agrees,
    /// The state differs from the majority.
    Differs,
    /// The servers differ, and no state has a majority.
    NoMajority,
    /// The server returned no hash, or no other server of the same release returned one.
    NotCompared,
}

impl Client {
    /// Compares the state of all servers at one log index, and has them verify and repair their files.
    ///
    /// # Errors
    /// Any [`Error`]. A mismatch between servers is not an error.
    pub async fn raft_verify(&self) -> Result<StateComparison, Error> {
        self.put_json("/v1/operator/raft/verify", Bytes::new())
            .await
    }
}
