use std::fmt;

use serde::{Deserialize, Serialize};

/// The secret of a token. `Debug` hides it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_empty() { "none" } else { "hidden" })
    }
}

/// Hides the query and the fragment of `url` wherever `text` quotes them, because they may hold an API key.
pub fn hide_query(text: &str, url: &str) -> String {
    match url.find(['?', '#']) {
        Some(at) => text.replace(&url[at..], &format!("{}<hidden>", &url[at..=at])),
        None => text.to_owned(),
    }
}

/// The program of a command, for messages. Arguments may be secrets, also if they were written into one string with the program,
/// or before it as `NAME=VALUE`.
pub fn program_name(args: &[String]) -> String {
    let program = args.first().map_or("", String::as_str);
    match program.split_once(|c: char| c.is_whitespace() || c == '=') {
        Some((start, _)) => format!("{start} ..."),
        None => program.to_owned(),
    }
}
