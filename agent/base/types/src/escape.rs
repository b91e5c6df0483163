//! Escapes untrusted text for output, such as names, descriptions and messages that are stored in the cluster. Pure.
//!
//! A newline in a name would add a row to a table, and terminal escape codes could hide a row.

use std::borrow::Cow;

/// Escapes characters that a terminal would not show as text: `\n`, `\u{1b}`.
pub fn line(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Like [`line()`], but keeps newlines and tabs.
pub fn lines(text: &str) -> Cow<'_, str> {
    escape(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

fn escape(text: &str, is_unsafe: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_unsafe(c) {
            escaped.extend(c.escape_default())
        } else {
            escaped.push(c)
        }
    }
    Cow::Owned(escaped)
}

/// Control characters, line separators, and marks that change the direction of the text after them.
fn is_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn line_ends_and_terminal_codes_are_escaped() {
        for (text, as_line, as_lines) in [
            ("naïve 名前 \\ \u{1f600}", "naïve 名前 \\ \u{1f600}", None),
            ("a\r\nb\tc", "a\\r\\nb\\tc", Some("a\\r\nb\tc")),
            ("\u{1b}[2Ja\u{9b}", "\\u{1b}[2Ja\\u{9b}", None),
            ("\u{202e}gnp\u{2028}", "\\u{202e}gnp\\u{2028}", None),
        ] {
            assert_eq!(line(text), as_line);
            assert_eq!(lines(text), as_lines.unwrap_or(as_line));
        }
    }
}
