//! Prints changes to keys and config entries, and asks for confirmation before they are written.

use std::fmt::Write as _;
use std::io::{BufRead as _, BufReader, IsTerminal as _};
use std::time::Duration;

use similar::{ChangeTag, TextDiff};

use crate::{Failure, Io, escape};
use agent_client::Client;
use agent_recipes::difference::{self, Difference, Version};

/// Exit code if the user has not confirmed a change.
pub(crate) const UNCONFIRMED: u8 = 2;

/// Output limits: the maximum number of rows, of lines per row, and of characters per line.
const ROWS_MAX: usize = 100;
const LINES_MAX: usize = 20;
const LINE_CHARS_MAX: usize = 200;

/// Time after which the diff algorithm falls back to an approximation.
const DIFF_TIME_MAX: Duration = Duration::from_millis(100);

/// Formats the first differences, each with its changed lines. `count` is the total number of differences.
pub(crate) fn print(differences: &[Difference], count: usize) -> String {
    let mut out = String::new();
    // Writing to a string cannot fail.
    for difference in differences.iter().take(ROWS_MAX) {
        let verb = match (&difference.before, &difference.after) {
            (None, _) => "create",
            (_, None) => "delete",
            _ => "change",
        };
        let _ = writeln!(out, "  {verb} {}", escape::line(&difference.name));
        let [before, after] = [&difference.before, &difference.after]
            .map(|row| row.as_ref().map(Version::text).unwrap_or_default());
        let diff = TextDiff::configure()
            .timeout(DIFF_TIME_MAX)
            .diff_lines(&before, &after);
        let mut lines = diff
            .iter_all_changes()
            .filter(|line| line.tag() != ChangeTag::Equal);
        let shown: Vec<_> = lines.by_ref().take(LINES_MAX).collect();
        for line in &shown {
            let others = shown.iter().filter(|other| other.tag() != line.tag());
            let text = excerpt(line.value(), others.map(|other| other.value()));
            let _ = writeln!(out, "    {} {}", line.tag(), escape::line(&text));
        }
        if let more @ 1.. = lines.count() {
            let _ = writeln!(out, "    and {more} more lines");
        }
    }
    if let more @ 1.. = count.saturating_sub(differences.len().min(ROWS_MAX)) {
        let _ = writeln!(out, "  and {more} more");
    }
    out
}

/// Shortens a long line to the part where it starts to differ from the most similar line in `others`.
fn excerpt<'a>(line: &str, others: impl Iterator<Item = &'a str>) -> String {
    let line = line.trim_end_matches(['\r', '\n']);
    let common = others.map(|other| {
        line.chars()
            .zip(other.chars())
            .take_while(|(a, b)| a == b)
            .count()
    });
    let is_long = line.chars().nth(LINE_CHARS_MAX).is_some();
    let common_len = if is_long {
        common.max().unwrap_or(0)
    } else {
        0
    };
    let start = common_len.saturating_sub(LINE_CHARS_MAX / 4);
    let mut letters = line.chars().skip(start);
    let text: String = letters.by_ref().take(LINE_CHARS_MAX).collect();
    let [head, tail] =
        [start > 0, letters.next().is_some()].map(|is_cut| if is_cut { "..." } else { "" });
    format!("{head}{text}{tail}")
}

/// Asks for confirmation on a terminal. Without a terminal, tells the user to rerun the command with the flags `again`.
pub(crate) fn confirm(again: &str, io: &mut Io<'_>) -> Result<bool, Failure> {
    if !std::io::stdin().is_terminal() {
        writeln!(
            io.out,
            "Nothing was written. To apply these changes, run the command with {again}"
        )?;
        return Ok(false);
    }
    write!(io.out, "Restore? [y/N] ")?;
    io.out.flush()?;
    let mut answer = String::new();
    BufReader::new(&mut *io.input).read_line(&mut answer)?;
    Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Writes each difference with check-and-set, and prints the progress.
pub(crate) async fn write(
    client: &Client,
    differences: Vec<Difference>,
    io: &mut Io<'_>,
) -> Result<(), Failure> {
    let progress = |written, count| io.warn(format!("Wrote {written} of {count}"));
    let written = difference::write(client, &differences, progress).await;
    written.map_err(|error| Failure::Message(error.to_string()))
}

/// The error for data that was modified concurrently, after the preview was shown.
pub(crate) fn written_meanwhile() -> Failure {
    let text = "Nothing was written, because the data was modified concurrently: review the difference again";
    Failure::Message(text.into())
}
