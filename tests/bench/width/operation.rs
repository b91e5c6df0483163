//! Parses the files of rows. Does no I/O.
//!
//! A row is `KIND [FLAG...] STEP`. A `\` at the end of a line continues it, and [`super::template`] expands `{variables}`.
//!
//! | kind | meaning |
//! | --- | --- |
//! | `lookup` | reads or writes one object, so its cost must not depend on the size |
//! | `job` | its input or result grows with the size |
//! | `fill=N` | runs N times, or ten times as often at the large size; all these runs together are one job |
//! | `setup` | runs until it succeeds, and is not measured |
//!
//! | flag | meaning |
//! | --- | --- |
//! | `server`, `client` | uses only this agent. By default, requests use both in turn, commands the client, and the last two kinds the server |
//! | `ours` | Consul 1.16 lacks the operation |
//! | `parallel` | fills through several connections |
//! | `token=VARIABLE` | uses this ACL token instead of the management token |
//! | `status=CODE` | expects this HTTP status, DNS response code or exit code |
//!
//! Indented lines add to the row above:
//!
//! | line | meaning |
//! | --- | --- |
//! | `before STEP`, `after STEP` | prepares or reverts each run, unmeasured. Later steps can use the `{id}` and `{secret}` of an answer |
//! | `has TEXT` | the answer contains the text. Without this line, the answer to a read must not be empty |
//! | `keep VARIABLE` | stores the `{id}` of the first run of a fill for later rows |
//! | `note TEXT` | is added to the label |

use anyhow::{Context as _, Result, bail};

use super::datacenter::Route;

/// A row of a file.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) kind: Kind,
    pub(super) step: Step<'static>,
    pub(super) routes: &'static [Route],
    pub(super) is_only_ours: bool,
    pub(super) is_parallel: bool,
    pub(super) token: Option<&'static str>,
    pub(super) expected: Expected<'static>,
    pub(super) before: Vec<Step<'static>>,
    pub(super) after: Vec<Step<'static>>,
    pub(super) keep: Option<&'static str>,
    note: Option<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Lookup,
    Job,
    Fill(usize),
    Setup,
}

/// One thing that a user does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step<'a> {
    /// `METHOD PATH [BODY]`. The body `@NAME` is the content of a file.
    Http {
        method: &'a str,
        path: &'a str,
        body: &'a str,
    },
    /// `DNS TYPE NAME`, or `DNS/TCP TYPE NAME`.
    Dns {
        is_tcp: bool,
        record_type: &'a str,
        name: &'a str,
    },
    /// `RUN ARGUMENT...` runs the command line.
    Run(&'a str),
    /// `FILE NAME TEXT` writes a file for commands or agents.
    File { name: &'a str, text: &'a str },
}

/// How an answer differs from that of any successful step.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Expected<'a> {
    pub(super) status: Option<u16>,
    pub(super) text: Option<&'a str>,
}

/// Returns the rows of a file.
///
/// # Panics
/// If a line is invalid.
pub(super) fn parse(text: &'static str) -> Vec<Operation> {
    let mut operations = Vec::new();
    for line in lines(text) {
        let parsed = match operations.last_mut() {
            Some(operation) if line.starts_with(' ') => Operation::add(operation, line),
            _ => Operation::parse(line).map(|operation| operations.push(operation)),
        };
        parsed.unwrap_or_else(|error| panic!("{line}: {error}"));
    }
    operations
}

/// Returns the lines that are neither empty nor comments. A continued line keeps its `\` and line end.
pub(super) fn lines(text: &str) -> impl Iterator<Item = &str> {
    let mut previous = '\n';
    let lines = text.split(move |character| {
        let is_continued = std::mem::replace(&mut previous, character) == '\\';
        character == '\n' && !is_continued
    });
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

impl Operation {
    fn parse(line: &'static str) -> Result<Self> {
        let start_of_step = line.find(char::is_uppercase).context("no step")?;
        let (words, step) = line.split_at(start_of_step);
        let step = Step::parse(step)?;
        let (kind, flags) = first_word(words);
        let kind = match name_and_value(kind) {
            ("lookup", "") => Kind::Lookup,
            ("job", "") => Kind::Job,
            ("fill", count) => Kind::Fill(count.parse()?),
            ("setup", "") => Kind::Setup,
            _ => bail!("unknown kind"),
        };

        let mut operation = Self {
            kind,
            step,
            routes: match (kind, step) {
                (Kind::Fill(_) | Kind::Setup, _) => &[Route::Server],
                (_, Step::Run(_)) => &[Route::Client],
                _ => &[Route::Server, Route::Client],
            },
            is_only_ours: false,
            is_parallel: false,
            token: None,
            expected: Expected::default(),
            before: Vec::new(),
            after: Vec::new(),
            keep: None,
            note: None,
        };
        for flag in flags.split_whitespace() {
            match name_and_value(flag) {
                ("server", "") => operation.routes = &[Route::Server],
                ("client", "") => operation.routes = &[Route::Client],
                ("ours", "") => operation.is_only_ours = true,
                ("parallel", "") => operation.is_parallel = true,
                ("token", variable) => operation.token = Some(variable),
                ("status", code) => operation.expected.status = Some(code.parse()?),
                _ => bail!("unknown flag {flag}"),
            }
        }
        Ok(operation)
    }

    fn add(&mut self, line: &'static str) -> Result<()> {
        match first_word(line) {
            ("before", step) => self.before.push(Step::parse(step)?),
            ("after", step) => self.after.push(Step::parse(step)?),
            ("has", text) => self.expected.text = Some(text),
            ("keep", variable) => self.keep = Some(variable),
            ("note", text) => self.note = Some(text),
            (word, _) => bail!("unknown word {word}"),
        }
        Ok(())
    }

    /// The name of the operation in the table.
    pub(super) fn label(&self, route: Route) -> String {
        let mut label = match self.step {
            Step::Http { method, path, .. } => format!("`{method} {path}`"),
            Step::Dns {
                is_tcp,
                record_type,
                name,
            } => {
                let option = if is_tcp { "+tcp " } else { "" };
                format!("`dig {option}{name} {record_type}`")
            }
            Step::Run(arguments) => format!("`agent {arguments}`"),
            Step::File { name, .. } => name.to_owned(),
        };
        if let Kind::Fill(_) = self.kind {
            label.insert_str(0, "fill: ");
        }
        if let Some(note) = self.note {
            label += &format!(", {note}");
        }
        if let Some(token) = self.token {
            label += &format!(", token {token}");
        }
        match route {
            Route::Server => label + " (server)",
            Route::Client => label + " (client)",
        }
    }
}

impl<'a> Step<'a> {
    fn parse(text: &'a str) -> Result<Self> {
        let (verb, rest) = first_word(text);
        let (first, others) = first_word(rest);
        Ok(match verb {
            "GET" | "PUT" | "POST" | "DELETE" => Self::Http {
                method: verb,
                path: first,
                body: others,
            },
            "DNS" | "DNS/TCP" => Self::Dns {
                is_tcp: verb == "DNS/TCP",
                record_type: first,
                name: others,
            },
            "RUN" => Self::Run(rest),
            "FILE" => Self::File {
                name: first,
                text: others,
            },
            _ => bail!("unknown step {verb}"),
        })
    }

    /// Whether the step is known to change nothing.
    pub(super) fn is_read(self) -> bool {
        matches!(self, Self::Http { method: "GET", .. } | Self::Dns { .. })
    }

    /// Whether it changes the services or checks of the agent that gets it.
    pub(super) fn is_local_write(self) -> bool {
        let is_local = |path: &str| {
            ["check/", "service/", "maintenance"]
                .iter()
                .any(|of| path.starts_with(&format!("/v1/agent/{of}")))
        };
        matches!(self, Self::Http { method: "PUT", path, .. } if is_local(path))
    }
}

fn first_word(text: &str) -> (&str, &str) {
    let text = text.trim();
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start())
}

fn name_and_value(word: &str) -> (&str, &str) {
    word.split_once('=').unwrap_or((word, ""))
}
