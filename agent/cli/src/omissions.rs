//! Reports what a command has left out. Users take a plain success to mean that nothing was left out, so every omission must be
//! reported.

use std::fmt;

use hyper::StatusCode;
use serde::de::DeserializeOwned;

use super::{CommandResult, Io, escape};
use agent_client::api::Request;
use agent_client::{Client, Error, Response};

/// Exit code of a command that completed only partially.
const INCOMPLETE: u8 = 3;

/// Maximum number of names in one sentence.
const NAMES_MAX: usize = 20;

/// The omissions of a command, as one sentence for each kind.
#[derive(Default)]
pub(super) struct Omissions {
    sentences: Vec<String>,
    /// Whether a list was empty for a request without a token, while ACLs deny by default. Agents do not tell such a request
    /// whether they have filtered its results, so this is not a certain omission.
    may_lack_token: bool,
}

impl Omissions {
    pub(super) fn is_empty(&self) -> bool {
        self.sentences.is_empty()
    }

    pub(super) fn add(&mut self, sentence: impl Into<String>) {
        self.sentences.push(sentence.into());
    }

    /// Adds a sentence followed by the list of these names. Adds nothing if there are no names.
    pub(super) fn add_names<'a>(
        &mut self,
        sentence: &str,
        names: impl IntoIterator<Item = &'a String>,
    ) {
        let mut names = names.into_iter().map(String::as_str);
        let listed: Vec<_> = names.by_ref().take(NAMES_MAX).collect();
        if !listed.is_empty() {
            let more = names.next().map_or("", |_| " and more");
            self.add(format!("{sentence}: {}{more}", listed.join(", ")));
        }
    }

    /// Adds the keys that are not written, because they belong to a session.
    pub(super) fn add_locks(&mut self, keys: &[String]) {
        self.add_names(
            "These keys are left out, because a session held or holds them",
            keys,
        );
    }

    /// Adds the keys that are copied without their session.
    pub(super) fn add_copied_locks<'a>(&mut self, keys: impl IntoIterator<Item = &'a String>) {
        self.add_names(
            "Sessions are not copied, so an import makes these locked keys permanent",
            keys,
        );
    }

    /// Adds a note that ACLs have hidden some rows.
    pub(super) fn add_hidden(&mut self) {
        self.add("ACLs hide some results from this token, so the hidden results are left out. Use a token with more permissions.");
    }

    /// Reads a list, and records whether ACLs have filtered it. A 404 without a body is an empty list.
    pub(super) async fn read_list<T: DeserializeOwned>(
        &mut self,
        client: &Client,
        request: &Request<Vec<T>>,
    ) -> Result<Vec<T>, Error> {
        let response = client.response_to(request).await?;
        self.record_filtering(client, &response);
        if response.status == StatusCode::NOT_FOUND && response.body.is_empty() {
            return Ok(Vec::new());
        }
        client.decode(&request.path, &response.success()?)
    }

    /// Reads a list or a map, and records whether ACLs have filtered it.
    pub(super) async fn read<T: DeserializeOwned>(
        &mut self,
        client: &Client,
        request: &Request<T>,
    ) -> Result<T, Error> {
        let response = client.execute(request).await?;
        self.record_filtering(client, &response);
        client.decode(&request.path, &response)
    }

    fn record_filtering(&mut self, client: &Client, response: &Response) {
        let headers = &response.headers;
        if headers.contains_key("X-Consul-Results-Filtered-By-Acls") {
            self.add_hidden();
        }
        let policy = headers.get("X-Consul-Default-Acl-Policy");
        let is_empty = matches!(response.body.trim_ascii(), b"" | b"[]" | b"{}");
        self.may_lack_token |=
            is_empty && !client.has_token() && policy.is_some_and(|policy| policy == "deny");
    }

    /// Prints the last line of a command that writes, and returns its exit code.
    pub(super) fn finish(&self, complete: &str, partial: &str, io: &mut Io<'_>) -> CommandResult {
        let (line, code) = if self.is_empty() {
            (complete, 0)
        } else {
            (partial, INCOMPLETE)
        };
        writeln!(io.out, "{line}")?;
        Ok(code)
    }

    /// Prints the omissions to the error stream, for a command whose standard output and exit code must not change.
    pub(super) fn warn(&self, io: &mut Io<'_>) {
        self.sentences
            .iter()
            .for_each(|sentence| io.warn(escape::line(sentence)));
        if self.may_lack_token {
            io.warn("ACLs may hide results from a request without a token. Give a token with -token-file or CONSUL_HTTP_TOKEN.");
        }
    }
}

impl fmt::Display for Omissions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.sentences
            .iter()
            .try_for_each(|sentence| writeln!(f, "{}", escape::line(sentence)))
    }
}
