//! `PUT /v1/operator/raft/verify`.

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
    /// The hash of its state; empty if it gave none.
    pub hash: String,
    /// How it compares with the others.
    pub result: StateResult,
    /// The tables that differ.
    pub tables: Vec<String>,
    /// Why it was not compared; otherwise empty.
    pub reason: String,
    /// What to do about a difference; otherwise empty.
    pub remedy: String,
    /// Whether its files are intact.
    #[serde(default)]
    pub files: FileResult,
    /// The damage, or why the files were not checked; otherwise empty.
    #[serde(default)]
    pub files_detail: String,
}

/// What a server has found when it reread its files.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FileResult {
    /// No file is damaged.
    Intact,
    /// It has replaced the damaged files.
    Repaired,
    /// A file is still damaged.
    Damaged,
    /// There is no result, as from releases before 0.7.0.
    #[default]
    NotChecked,
}

/// How the state of a server compares with the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StateResult {
    /// It is that of the majority.
    Agrees,
    /// It differs from that of the majority.
    Differs,
    /// The servers differ, and no state has a majority.
    NoMajority,
    /// The server gave no hash, or is the only one of its release that did.
    NotCompared,
}

impl Client {
    /// Compares the state of all servers at one log index, and has them verify and repair their files.
    ///
    /// # Errors
    /// Any [`Error`]. A difference is none.
    pub async fn raft_verify(&self) -> Result<StateComparison, Error> {
        self.put_json("/v1/operator/raft/verify", Bytes::new())
            .await
    }
}
