//! Records the file position of each key for error messages, because most values are validated only after all files have been
//! merged. Pure.

use std::collections::BTreeMap;

use super::Error;
use super::layer::Layer;
use agent_types::document::{Node, Position, Value};

/// A position in a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Place {
    file: String,
    at: Position,
}

impl Place {
    /// An error at this place.
    pub(super) fn error(&self, message: impl Into<String>) -> Error {
        Error::File {
            file: self.file.clone(),
            place: self.at.to_string(),
            message: message.into(),
        }
    }
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.file, self.at)
    }
}

/// Maps each key path to the position of its value in the last file that sets it.
#[derive(Debug, Default)]
pub(super) struct Places(BTreeMap<String, Place>);

impl Places {
    /// Adds the keys of a file, which override those of earlier ones.
    pub(super) fn add(&mut self, file: &str, root: &Node) {
        self.add_below("", file, root);
    }

    fn add_below(&mut self, prefix: &str, file: &str, node: &Node) {
        match &node.value {
            Value::Object(entries) => {
                for entry in entries {
                    let path = format!("{prefix}{}", entry.key.to_ascii_lowercase());
                    let place = Place {
                        file: file.to_owned(),
                        at: entry.node.at,
                    };
                    self.add_below(&format!("{path}."), file, &entry.node);
                    self.0.insert(path, place);
                }
            }
            Value::List(nodes) => {
                for node in nodes {
                    self.add_below(prefix, file, node);
                }
            }
            _ => {}
        }
    }

    /// Forgets a key that a flag overrides.
    pub(super) fn forget(&mut self, path: &str) {
        self.0.remove(path);
    }

    /// Attaches to an error the position of the first key that its message mentions.
    pub(super) fn locate(&self, error: Error) -> Error {
        let message = match error {
            Error::Invalid(message) => message,
            other => return other,
        };
        let mut words = message.split(|c: char| !c.is_ascii_alphanumeric() && !"._".contains(c));
        let place = words.find_map(|word| self.find(word.trim_matches('.')));
        match place {
            Some(place) => place.error(message.clone()),
            None => Error::Invalid(message),
        }
    }

    /// Finds the position of the key whose full path is `word`. If `word` contains an underscore, it cannot be an ordinary
    /// English word, so it may also match just the last segment of a path.
    fn find(&self, word: &str) -> Option<&Place> {
        let below = |path: &str| path.rsplit('.').next() == Some(word);
        self.0.get(word).or_else(|| {
            if !word.contains('_') {
                return None;
            }
            let mut all = self.0.iter();
            all.find(|(path, _)| below(path)).map(|(_, place)| place)
        })
    }
}

/// Records the position of each service and check definition of a file.
pub(super) fn mark_definitions(layer: &mut Layer, file: &str, root: &Node) {
    let places = |key: &str| -> Vec<Place> {
        let Value::Object(entries) = &root.value else {
            return Vec::new();
        };
        let mut entries = entries.iter();
        let entry = entries.find(|entry| entry.key.eq_ignore_ascii_case(key));
        let nodes: &[Node] = match entry.map(|entry| &entry.node) {
            Some(Node {
                value: Value::List(nodes),
                ..
            }) => nodes,
            Some(node) => std::slice::from_ref(node),
            None => &[],
        };
        let place = |node: &Node| Place {
            file: file.to_owned(),
            at: node.at,
        };
        nodes.iter().map(place).collect()
    };
    mark(
        layer.service.iter_mut().map(|d| &mut d.place),
        places("service"),
    );
    mark(
        layer.services.iter_mut().map(|d| &mut d.place),
        places("services"),
    );
    mark(
        layer.check.iter_mut().map(|d| &mut d.place),
        places("check"),
    );
    mark(
        layer.checks.iter_mut().map(|d| &mut d.place),
        places("checks"),
    );
}

fn mark<'a>(definitions: impl Iterator<Item = &'a mut Option<Place>>, places: Vec<Place>) {
    for (definition, place) in definitions.zip(places) {
        *definition = Some(place);
    }
}
