//! A shell that runs the blocks of a page.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};

use rustix::process::{Pid, Signal, getpgid, kill_process};
use tests::eventually;

use crate::surroundings::MAKE_FLAGS;

/// An open terminal. Its processes end with the process namespace of the test.
pub(crate) struct Terminal {
    shell: Child,
    input: ChildStdin,
    log: PathBuf,
    folder: PathBuf,
    /// Number of blocks so far.
    blocks: usize,
    /// Length of the log before the last block, or up to the last line that was followed.
    mark: usize,
}

impl Terminal {
    /// Opens a terminal in the directory `folder`, with the programs in `bin` on its `PATH`.
    pub(crate) fn open(bin: &Path, folder: &Path) -> Self {
        let temporary = tempfile::tempdir_in(bin)
            .expect("a temporary folder")
            .keep();
        let log = temporary.join("log");
        let out = File::create(&log).expect("a new file");
        let old_path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("sh")
            .current_dir(folder)
            .env("PATH", format!("{}:{old_path}", bin.display()))
            .env("HOME", folder)
            .env("MAKEFLAGS", MAKE_FLAGS)
            .env("TMPDIR", &temporary)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(out.try_clone().expect("a second handle"))
            .stderr(out)
            .spawn()
            .expect("there is a shell");
        let input = shell.stdin.take().expect("stdin is piped");
        Self {
            shell,
            input,
            log,
            folder: temporary,
            blocks: 0,
            mark: 0,
        }
    }

    fn printed(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).expect("the log is there")).into_owned()
    }

    fn end_of_block(&self) -> String {
        format!("[end of block {}]", self.blocks)
    }

    /// Runs a block. If `stays` is true, Ctrl-C first stops the previous command, and the block's last command is expected to
    /// stay in the foreground.
    ///
    /// # Panics
    /// If a command fails. The message contains its output.
    pub(crate) fn run(&mut self, position: &str, text: &str, stays: bool) {
        if stays && self.blocks > 0 {
            self.press_ctrl_c(position);
        }

        self.blocks += 1;
        self.mark = self.printed().len();
        let file = self.folder.join(format!("{}.sh", self.blocks));
        fs::write(&file, text).expect("room");
        let strict = if stays { "" } else { "set -e; " };
        let end = self.end_of_block();
        let line = format!("{strict}. {} </dev/null; echo '{end}'\n", file.display());
        self.input
            .write_all(line.as_bytes())
            .expect("the shell reads");
        if stays {
            return;
        }

        let ended = eventually(&format!("the block at {position} ends"), || {
            // Check for the exit before reading the log, so that the log has everything that the shell printed before it exited.
            let gone = matches!(self.shell.try_wait(), Ok(Some(_)));
            if self.printed().contains(&end) {
                Ok(true)
            } else if gone {
                Ok(false)
            } else {
                Err(self.last())
            }
        });
        assert!(ended, "{position} failed:\n{}", self.last());
    }

    /// The output of the last block.
    fn last(&self) -> String {
        self.printed().split_off(self.mark)
    }

    /// Waits until every line of `text` is a part of a line that the last block printed.
    ///
    /// # Panics
    /// When a line does not appear.
    pub(crate) fn wait_for(&self, position: &str, text: &str) {
        for wanted in text.lines() {
            self.wait_for_line(position, wanted);
        }
    }

    /// Waits for the lines of `text` in order. Later blocks see only what is printed after them.
    ///
    /// # Panics
    /// When a line does not appear.
    pub(crate) fn follow(&mut self, position: &str, text: &str) {
        for wanted in text.lines() {
            self.mark += self.wait_for_line(position, wanted);
        }
    }

    fn wait_for_line(&self, position: &str, wanted: &str) -> usize {
        eventually(&format!("{position}: {wanted:?} is printed"), || {
            let printed = self.last();
            end_of_match(&printed, wanted).ok_or(printed)
        })
    }

    fn press_ctrl_c(&self, position: &str) {
        for pid in foreground(Pid::from_child(&self.shell)) {
            // Ignore the error: the process may have exited together with its parent.
            let _ = kill_process(pid, Signal::INT);
        }
        eventually(
            &format!("{position}: Ctrl-C stops the previous program"),
            || {
                let printed = self.printed();
                printed
                    .contains(&self.end_of_block())
                    .then_some(())
                    .ok_or(printed)
            },
        );
    }
}

/// The descendants of a process that are in its process group, which a terminal would interrupt.
fn foreground(parent: Pid) -> Vec<Pid> {
    let children = fs::read_to_string(format!("/proc/{parent}/task/{parent}/children"));
    let children = children.unwrap_or_default();
    children
        .split_whitespace()
        .filter_map(|child| Pid::from_raw(child.parse().ok()?))
        .filter(|child| getpgid(Some(*child)) == getpgid(Some(parent)))
        .flat_map(|child| [vec![child], foreground(child)].concat())
        .collect()
}

/// The end of the first line that contains `wanted`, in which `...` stands for any text.
fn end_of_match(printed: &str, wanted: &str) -> Option<usize> {
    let mut end = 0;
    for line in printed.split_inclusive('\n') {
        end += line.len();
        let mut parts = wanted.split("...").map(str::trim);
        let rest = parts.try_fold(line, |rest, part| Some(rest.split_once(part)?.1));
        if rest.is_some() {
            return Some(end);
        }
    }
    None
}

#[test]
fn an_excerpt_with_an_ellipsis_matches_only_within_one_line_and_in_order() {
    let printed = "start a\nstop b now\n";
    assert_eq!(end_of_match(printed, "start"), Some(8));
    assert_eq!(end_of_match(printed, "stop ... now"), Some(printed.len()));
    assert_eq!(end_of_match(printed, "now ... stop"), None);
    assert_eq!(end_of_match(printed, "start ... now"), None);
}
