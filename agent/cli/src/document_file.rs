//! HCL and JSON files that a command sends to an agent. Maps the agent's error messages back to positions in the file.

use serde_json::Value;

use super::{Failure, Io};
use agent_types::document::{self, Node};

/// A document from a file or from standard input.
pub(super) struct DocumentFile {
    /// Path of the file, or `standard input`.
    name: String,
    root: Node,
}

impl DocumentFile {
    /// Reads a file, or standard input for `-`. `failed` is the prefix of the message for a syntax error.
    pub(super) fn read(file: &str, failed: &str, io: &mut Io<'_>) -> Result<Self, Failure> {
        let text = io.read_text(file)?;
        let name = match file {
            "-" => "standard input".to_owned(),
            path => path.to_owned(),
        };
        match document::parse(&text) {
            Ok(mut root) => {
                document::remove_repetitions(&mut root);
                Ok(Self { name, root })
            }
            Err(error) => {
                let at = error.at.map_or_else(String::new, |at| format!(":{at}"));
                let text = format!("{failed}: {name}{at}: {error}");
                Err(Failure::Message(text))
            }
        }
    }

    /// The document as JSON. Repeated blocks are a list.
    pub(super) fn to_json(&self) -> Value {
        document::to_json(self.root.clone())
    }

    /// `FILE:LINE:COLUMN` of the first field that a message mentions, or just `FILE`.
    pub(super) fn place(&self, message: &str) -> String {
        // Consider only paths such as Sources[0].Name, and quoted names. Ordinary words could match a field by accident.
        let names = message
            .split_whitespace()
            .filter(|word| word.contains(['"', '\'', '.', '[']));
        let mut names = names.map(|word| {
            word.trim_matches(|c: char| !c.is_alphanumeric() && !matches!(c, '_' | ']'))
        });
        match names.find_map(|name| self.root.locate(name)) {
            Some(at) => format!("{}:{at}", self.name),
            None => self.name.clone(),
        }
    }
}
