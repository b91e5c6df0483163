//! Progress, notes and prompts on the error stream. Progress is shown as a bar on a terminal, and as plain lines otherwise.

use std::cell::{Cell, RefCell};
use std::io::{IsTerminal as _, Read, Write};

use crate::escape;
use agent_migrate::{Kind, Observer, Tallies};

/// Width of the bar in characters.
const BAR_WIDTH: usize = 30;

/// The error stream of a migration.
pub(super) struct Screen<'a> {
    err: RefCell<&'a mut dyn Write>,
    is_terminal: bool,
    /// The verb of progress lines, such as "Compared" or "Copied".
    verb: Cell<&'static str>,
    /// Kind and width of the progress bar that is currently shown.
    bar: Cell<Option<(Kind, usize)>>,
    is_following: Cell<bool>,
}

impl<'a> Screen<'a> {
    /// A screen that writes to `err`.
    pub(super) fn new(err: &'a mut dyn Write) -> Self {
        Self {
            err: RefCell::new(err),
            is_terminal: std::io::stderr().is_terminal(),
            verb: Cell::new("Compared"),
            bar: Cell::new(None),
            is_following: Cell::new(false),
        }
    }

    /// Starts a new phase. `verb` is the past-tense verb for its progress lines.
    pub(super) fn begin(&self, verb: &'static str) {
        self.verb.set(verb);
    }

    /// Prints the result of the first copy. From now on only notes are shown.
    pub(super) fn follow(&self, text: &str) {
        self.print(text);
        self.is_following.set(true);
        self.note("Copying changes until Ctrl-C");
    }

    /// Prints text. It is escaped, because it may contain data from a cluster.
    pub(super) fn print(&self, text: &str) {
        if self.bar.take().is_some() {
            self.write("\r\u{1b}[K");
        }
        self.write(&escape::lines(text));
    }

    fn write(&self, text: &str) {
        let mut err = self.err.borrow_mut();
        // An error here cannot be reported anywhere.
        let _ = err.write_all(text.as_bytes()).and_then(|()| err.flush());
    }

    /// Asks for confirmation if the plan replaces or deletes objects in the new cluster. Without a terminal, returns true without
    /// asking.
    pub(super) fn may_replace(&self, plan: &Tallies, input: &mut dyn Read) -> bool {
        let replaced = plan.iter();
        let replaced = replaced.map(|(_, tally)| tally.changed.count + tally.deleted.count);
        let replaced: usize = replaced.sum();
        if replaced == 0 || !self.is_terminal || !std::io::stdin().is_terminal() {
            return true;
        }
        self.print(&format!(
            "{replaced} objects of the new cluster will be replaced or deleted. Continue? [y/N] "
        ));
        let mut answer = Vec::new();
        let mut byte = [0];
        while matches!(input.read(&mut byte), Ok(1)) && byte != *b"\n" {
            answer.extend(byte);
        }
        matches!(
            answer.trim_ascii().to_ascii_lowercase().as_slice(),
            b"y" | b"yes"
        )
    }
}

impl Observer for Screen<'_> {
    fn progress(&self, kind: Kind, done: usize, total: usize) {
        if self.is_following.get() {
            return;
        }
        let is_done = done >= total;
        let verb = self.verb.get();
        let name = kind.objects();
        if is_done {
            return self.print(&format!("{verb} {name}: {done}\n"));
        }
        let width = done * BAR_WIDTH / total;
        if self.is_terminal && self.bar.replace(Some((kind, width))) != Some((kind, width)) {
            let full = "#".repeat(width);
            let empty = " ".repeat(BAR_WIDTH - width);
            self.write(&format!(
                "\r{name:<26} [{full}{empty}] {done} of {total}\u{1b}[K"
            ));
        }
    }

    fn note(&self, text: &str) {
        self.print(&format!("{text}\n"));
    }
}
