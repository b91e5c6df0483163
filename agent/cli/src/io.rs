//! Input, output and result of a command.

use std::io::{self, BufWriter, ErrorKind, Read, Write};

use agent_data_dir::LockError;
use agent_env::{bounded_file, startup, text_file};

/// The streams and the environment of a command. Tests replace them.
pub struct Io<'a> {
    /// Standard output.
    pub out: &'a mut dyn Write,
    pub(crate) err: &'a mut dyn Write,
    pub(crate) input: &'a mut dyn Read,
    /// Looks up an environment variable.
    pub env: &'a dyn Fn(&str) -> Option<String>,
}

/// The exit code of a command, or why it failed.
pub type CommandResult = Result<u8, Failure>;

/// Why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// A message for the user.
    Message(String),
    /// The command line is invalid. The message is followed by a pointer to the help.
    Usage(String),
    /// The output cannot be written.
    Output(io::Error),
}

/// A writer that discards output after a broken pipe, so that `kv import | head` still imports all keys and returns the real exit
/// code.
pub(super) struct DiscardWhenClosed<'a>(pub(super) &'a mut dyn Write);

impl Write for DiscardWhenClosed<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.0.write(bytes) {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(bytes.len()),
            result => result,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self.0.flush() {
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
            result => result,
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Failure::Output(error)
    }
}

impl From<LockError> for Failure {
    fn from(error: LockError) -> Self {
        Failure::startup(&error, startup::permission_remedy(&error))
    }
}

impl Failure {
    /// A startup error in Consul's format.
    pub fn startup(error: &dyn std::error::Error, remedy: Option<String>) -> Self {
        Failure::Message(match remedy {
            Some(remedy) => format!("==> {error}\n    {remedy}"),
            None => format!("==> {error}"),
        })
    }

    /// The message, without the pointer to the help.
    pub(crate) fn into_text(self) -> String {
        match self {
            Failure::Message(text) | Failure::Usage(text) => text,
            Failure::Output(error) => error.to_string(),
        }
    }

    /// Returns a function that turns an error into a failure with this prefix.
    pub(crate) fn because<E: std::fmt::Display>(prefix: &str) -> impl FnOnce(E) -> Failure {
        move |error| Failure::Message(format!("{prefix}: {error}"))
    }
}

impl Io<'_> {
    /// Prints a list through a buffer. Standard output alone makes a system call for each line.
    pub(crate) fn print_list(
        &mut self,
        print: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> CommandResult {
        let mut out = BufWriter::new(&mut *self.out);
        print(&mut out)?;
        out.flush()?;
        Ok(0)
    }

    /// Prints names, each escaped and on its own line.
    pub(crate) fn print_names<'n>(
        &mut self,
        names: impl IntoIterator<Item = &'n String>,
    ) -> CommandResult {
        self.print_list(|out| {
            names
                .into_iter()
                .try_for_each(|name| writeln!(out, "{}", super::escape::line(name)))
        })
    }

    /// Reads a text file, or standard input for `-`.
    pub(crate) fn read_text(&mut self, file: &str) -> Result<String, Failure> {
        let failed = "Failed to load data";
        if file != "-" {
            return text_file::read(file).map_err(Failure::because(failed));
        }
        let bytes = bounded_file::read_stream(&mut self.input, bounded_file::SIZE_MAX_BYTES)
            .map_err(Failure::because(failed))?;
        text_file::decode(&bytes).map_err(Failure::because(failed))
    }

    /// Resolves a data argument: standard input for `-`, a file for `@FILE`, and otherwise the argument itself.
    pub(crate) fn read_data(&mut self, argument: &str, max_bytes: u64) -> Result<Vec<u8>, Failure> {
        match argument.strip_prefix('@') {
            Some(path) => bounded_file::read_up_to(path, max_bytes).map_err(Failure::because(
                &format!("Error! Failed to read file {path}"),
            )),
            None if argument == "-" => bounded_file::read_stream(&mut self.input, max_bytes)
                .map_err(Failure::because("Error! Failed to read standard input")),
            None => Ok(argument.as_bytes().to_vec()),
        }
    }

    /// Prints the error of a command, and returns the exit code. `invocation` is the command as it is typed: `agent kv get`.
    pub(crate) fn finish(&mut self, invocation: &str, result: CommandResult) -> u8 {
        let result = match result {
            Err(Failure::Output(error)) => Err(error),
            Err(Failure::Message(text)) => return self.fail(text),
            Err(Failure::Usage(text)) => {
                return self.fail(format!("{text}\nRun '{invocation} -help' for its flags."));
            }
            Ok(code) => Ok(code),
        };
        match result.and_then(|code| self.out.flush().map(|()| code)) {
            Ok(code) => code,
            // The reader stopped early, as in `agent monitor | head`.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => 0,
            Err(error) => self.fail(format!("cannot write the output: {error}")),
        }
    }

    /// Prints a message to the error stream, and returns the exit code of a failure.
    pub(crate) fn fail(&mut self, text: impl AsRef<str>) -> u8 {
        self.warn(text);
        1
    }

    /// Prints the warning headers of a response, which report what the agent ignored or left out.
    pub(crate) fn warn_of(&mut self, response: &agent_client::Response) {
        for header in ["X-Consul-Config-Warning", "X-Consul-Usage-Warning"] {
            let values = response.headers.get_all(header).iter();
            let values = values.filter_map(|value| value.to_str().ok());
            for warning in values.flat_map(|value| value.split("; ")) {
                self.warn(format!("Warning: {warning}"));
            }
        }
    }

    /// Prints a message to the error stream. Terminal codes are escaped, because the message may contain text from a server.
    pub(crate) fn warn(&mut self, text: impl AsRef<str>) {
        // A write error cannot be reported anywhere; the exit code still signals a failure.
        let _ = writeln!(self.err, "{}", super::escape::lines(text.as_ref()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_cannot_contain_terminal_codes() {
        let mut out = Vec::new();
        let mut err = Vec::new();
        let mut io = Io {
            out: &mut out,
            err: &mut err,
            input: &mut io::empty(),
            env: &|_| None,
        };
        io.warn("Lock lost: \u{1b}[2J");
        assert_eq!(err, b"Lock lost: \\u{1b}[2J\n");
    }
}
