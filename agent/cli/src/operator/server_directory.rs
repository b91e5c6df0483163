//! Finds the data directory of the server that a command talks to.

use std::path::{Path, PathBuf};

use crate::Failure;
use agent_client::{Client, api};

/// A running server, and its data directory on this machine.
pub(super) struct ServerDirectory {
    pub(super) node: String,
    pub(super) path: PathBuf,
}

/// Queries the agent's node name and data directory. `given` overrides the reported path.
///
/// # Errors
/// When the agent does not respond, is a client, or its data directory is not on this machine.
pub(super) async fn find(
    client: &Client,
    given: Option<&Path>,
) -> Result<ServerDirectory, Failure> {
    let own = client.send(&api::agent::self_()).await;
    let own = own.map_err(Failure::because("Error querying the agent"))?;
    let text = |block: &str, key: &str| own[block][key].as_str().unwrap_or_default();
    let node = text("Config", "NodeName").to_owned();
    if own["Config"]["Server"] != true {
        let text = format!("{node} is a client: run this command on a server");
        return Err(Failure::Message(text));
    }
    let path = given.unwrap_or_else(|| Path::new(text("DebugConfig", "DataDir")));
    let id = agent_env::bounded_file::read_to_string(path.join("node-id"));
    let why = match id {
        Ok(id) if id.trim().eq_ignore_ascii_case(text("Config", "NodeID")) => {
            let path = path.to_owned();
            return Ok(ServerDirectory { node, path });
        }
        Ok(_) => "the directory belongs to another node".to_owned(),
        Err(error) => error.to_string(),
    };
    Err(Failure::Message(format!(
        "Cannot use {} as the data directory of {node}: {why}. Run this command on the machine of {node}, as the agent's user or as root; -data-dir gives another path.",
        path.display()
    )))
}
