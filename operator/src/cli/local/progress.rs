//! Progress output: one line per step with its time, followed by the agents' log lines that confirm the step.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use agent_types::colour::{Palette, Tone};

use super::hints::Hint;
use operator_local::Evidence;

/// How long a wait must last before it is printed, if the output is not a terminal.
const PRINT_AFTER: Duration = Duration::from_secs(2);

/// Moves to the start of the line, and erases it.
const ERASE_LINE: &str = "\r\x1b[K";
/// Turn line wrapping off and on. [`ERASE_LINE`] would erase only the last row of a wrapped line.
const WRAP_OFF: &str = "\x1b[?7l";
const WRAP_ON: &str = "\x1b[?7h";

/// Indentation of details: the width of a step's time.
const INDENT: &str = "            ";

/// The palette for standard output.
pub(super) fn palette() -> Palette {
    Palette::select(std::io::stdout().is_terminal(), |name| {
        std::env::var(name).ok()
    })
}

/// Prints progress. A terminal shows the current wait in its last line.
pub(super) struct Progress {
    since: Instant,
    terminal: bool,
    palette: Palette,
    foot: bool,
    waiting: Option<(String, Instant, bool)>,
}

impl Progress {
    /// Starts the clock.
    pub(super) fn new() -> Self {
        Progress {
            since: Instant::now(),
            terminal: std::io::stdout().is_terminal(),
            palette: palette(),
            foot: false,
            waiting: None,
        }
    }

    /// Prints a line without a time.
    pub(super) fn print(&mut self, text: &str) {
        let clear = if self.foot { ERASE_LINE } else { "" };
        self.foot = false;
        self.show(&format!("{clear}{text}\n"));
    }

    /// Prints a step or another event with its time.
    pub(super) fn step(&mut self, text: &str) {
        self.outcome(Tone::Normal, text);
    }

    /// Prints a state that the cluster has reached, with its time.
    pub(super) fn outcome(&mut self, tone: Tone, text: &str) {
        self.waiting = None;
        self.print(&self.timed(tone, text));
    }

    /// Prints what the user can do next.
    pub(super) fn hint(&mut self, hint: &Hint) {
        self.print(&hint.paint(self.palette));
    }

    /// Prints the agents' log lines that confirm a step.
    pub(super) fn evidence(&mut self, evidence: &[Evidence]) {
        for Evidence { node, line } in evidence {
            self.detail(&format!("{node}: {line}"));
        }
    }

    /// Prints a detail of the last step.
    pub(super) fn detail(&mut self, text: &str) {
        self.print(&format!(
            "{INDENT}{}",
            self.palette.paint(Tone::Detail, text)
        ));
    }

    /// Prints a problem of the last step.
    pub(super) fn warning(&mut self, text: &str) {
        self.print(&format!(
            "{INDENT}{}",
            self.palette.paint(Tone::Warning, text)
        ));
    }

    /// Shows what the operator is waiting for. Without a terminal, the text is printed once, and only if the wait lasts.
    pub(super) fn waiting(&mut self, text: &str) {
        let (since, said) = match &self.waiting {
            Some((known, since, said)) if known == text => (*since, *said),
            _ => (Instant::now(), false),
        };
        let line = self.timed(Tone::Warning, text);
        if self.terminal {
            self.show(&format!("{ERASE_LINE}{WRAP_OFF}{line} ...{WRAP_ON}"));
            self.foot = true;
        }
        let say = !self.terminal && !said && since.elapsed() > PRINT_AFTER;
        if say {
            self.print(&line);
        }
        self.waiting = Some((text.to_owned(), since, said || say));
    }

    fn timed(&self, tone: Tone, text: &str) -> String {
        let time = format!("{:8.2} s", self.since.elapsed().as_secs_f64());
        let time = self.palette.paint(Tone::Detail, &time);
        format!("{time}  {}", self.palette.paint(tone, text))
    }

    /// Writes the text to standard output. Errors are ignored, because a closed output must not interrupt the bootstrap.
    fn show(&self, text: &str) {
        let _ = crate::cli::print(text);
    }
}
