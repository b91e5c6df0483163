//! Finds secrets in texts without a known structure, by their names and by their form.

use std::ops::Range;

use uuid::Uuid;

use super::names::names_secret;
use super::{REDACTED, VALUE_LENGTH_MIN};

/// Maximum number of lines of a private key in PEM format; a 16384-bit RSA key has 200. If a key has no end marker, redaction
/// stops after this many lines, so that the rest of the log is kept.
pub(super) const KEY_LINES_MAX: usize = 200;

/// Lower-case substrings for a quick pre-check. Every text that has a named secret contains at least one of them.
const HINTS: [&str; 14] = [
    "authorization",
    "basic",
    "bearer",
    "cookie",
    "credential",
    "encrypt",
    "header",
    "jwt",
    "key",
    "pass",
    "pwd",
    "secret",
    "signature",
    "token",
];

/// Removes everything that is named like a secret or looks like one, except private keys.
pub(super) fn without_secrets(text: &str) -> String {
    let mut text = text.to_owned();
    if text.contains("://") {
        text = without_users_in_urls(&text);
    }
    let lower = text.to_ascii_lowercase();
    if HINTS.iter().any(|hint| lower.contains(*hint)) {
        text = without_token_ids(&without_named_values(&text));
    }
    without_keys(&text)
}

/// Removes private keys in PEM format. `lines_left` is above 0 while a key continues in the next
/// text.
pub(super) fn without_private_keys(text: &str, lines_left: &mut usize) -> String {
    const HEADER_END: &str = "PRIVATE KEY-----";
    let mut kept = String::new();
    let mut rest = text;
    loop {
        if *lines_left > 0 {
            *lines_left -= 1;
            let Some(end) = rest.find("-----END ") else {
                return kept;
            };
            *lines_left = 0;
            rest = &rest[end..];
        }
        // Look for `BEGIN`, because the `END` line of a key ends with the same words.
        let begins = |at: usize| {
            let dashes = rest[..at].rfind("-----");
            dashes.is_some_and(|dashes| rest[dashes..].starts_with("-----BEGIN "))
        };
        let mut headers = rest.match_indices(HEADER_END);
        let Some((at, _)) = headers.find(|(at, _)| begins(*at)) else {
            kept.push_str(rest);
            return kept;
        };
        let (before, after) = rest.split_at(at + HEADER_END.len());
        kept.push_str(before);
        kept.push_str(REDACTED);
        rest = after;
        *lines_left = KEY_LINES_MAX;
    }
}

/// Removes user and password from URLs.
fn without_users_in_urls(text: &str) -> String {
    let mut parts = text.split("://");
    let mut kept = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        kept.push_str("://");
        let ends_url = |c: char| c.is_whitespace() || "\"'`<>".contains(c);
        let (url, after) = part.split_at(part.find(ends_url).unwrap_or(part.len()));
        // A password may contain any character, so remove everything up to the last `@`.
        match url.rfind('@') {
            Some(at) => kept.extend([REDACTED, &url[at..]]),
            None => kept.push_str(url),
        }
        kept.push_str(after);
    }
    kept
}

/// Removes the values of secret names: `token=VALUE`, `"password": "VALUE"`, `-encrypt VALUE`,
/// `tokens { ... }`, and what follows `Bearer` and `Basic`.
fn without_named_values(text: &str) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut rest = text;
    let mut begins_line = true;
    while let Some(start) = rest.bytes().position(is_name) {
        let (head, after) = rest.split_at(start + count(&rest[start..], is_name));
        let (before, name) = head.split_at(start);
        begins_line |= before.contains('\n');
        kept.push_str(head);
        rest = after;
        let secret = if names_secret(name) {
            value_of(name, after, begins_line)
        } else {
            credentials(name, after)
        };
        if let Some(Range { start, end }) = secret {
            kept.push_str(&after[..start]);
            kept.push_str(REDACTED);
            rest = &after[end..];
        }
        // A dash begins an element of a YAML list.
        begins_line &= name.bytes().all(|byte| byte == b'-');
    }
    kept.push_str(rest);
    kept
}

fn is_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)
}

/// Number of leading bytes of that kind.
fn count(text: &str, is_counted: impl Fn(u8) -> bool) -> usize {
    text.bytes().take_while(|byte| is_counted(*byte)).count()
}

/// Finds the value that belongs to a name, in the text after that name.
fn value_of(name: &str, after: &str, begins_line: bool) -> Option<Range<usize>> {
    let is_space = |byte: u8| byte == b' ' || byte == b'\t';
    // The end of a quoted name. Within a string, quotes are escaped.
    let quotes = count(after, |byte| b"\\\"'`".contains(&byte));
    let spaces = count(&after[quotes..], is_space);
    let next = quotes + spaces;
    let start = match after.as_bytes().get(next)? {
        b'=' | b':' => next + count(&after[next..], |byte| b"=:> \t".contains(&byte)),
        b'{' => next,
        _ if name.starts_with('-') && spaces > 0 => next,
        _ => return None,
    };
    let value = &after[start..];
    let escapes = count(value, |byte| byte == b'\\');
    let (skipped, length) = match value.as_bytes().get(escapes)? {
        b'"' | b'\'' | b'`' => {
            let (quote, quoted) = value.split_at(escapes + 1);
            (quote.len(), quoted_length(quoted, quote))
        }
        b'{' | b'[' => (0, block_length(value)),
        // A password may contain spaces.
        _ if begins_line => (0, value.find('\n').unwrap_or(value.len())),
        _ => {
            let length = word_length(value);
            let scheme = credentials(&value[..length], &value[length..]);
            (0, length + scheme.map_or(0, |credentials| credentials.end))
        }
    };
    let start = start + skipped;
    (length > 0).then_some(start..start + length)
}

/// Finds what follows the name of an HTTP authentication scheme, unless it is an ordinary word.
fn credentials(scheme: &str, after: &str) -> Option<Range<usize>> {
    if !scheme.eq_ignore_ascii_case("bearer") && !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let start = count(after, |byte| byte == b' ');
    let length = word_length(&after[start..]);
    let is_word = after[start..start + length]
        .bytes()
        .all(|byte| byte.is_ascii_lowercase());
    (start > 0 && length >= VALUE_LENGTH_MIN && !is_word).then_some(start..start + length)
}

/// Length of a value without quotes.
fn word_length(text: &str) -> usize {
    let bytes = text.as_bytes();
    let ends = |at: usize, byte: u8| {
        // A quote in the middle of a word belongs to it.
        let next = bytes.get(at + 1).copied().unwrap_or(b' ');
        let closes = next.is_ascii_whitespace() || b",;:)]}\"'".contains(&next);
        byte.is_ascii_whitespace() || (b"\"'\\".contains(&byte) && closes)
    };
    let mut all = text.bytes().enumerate();
    all.position(|(at, byte)| ends(at, byte))
        .unwrap_or(text.len())
}

/// Length of a text up to its closing quote, which is escaped if the opening one is.
fn quoted_length(text: &str, quote: &str) -> usize {
    if quote.len() > 1 {
        return text.find(quote).unwrap_or(text.len());
    }
    let mut is_escaped = false;
    let mut bytes = text.bytes();
    let end = bytes.position(|byte| {
        let ends = !is_escaped && quote.as_bytes().contains(&byte);
        is_escaped = !is_escaped && byte == b'\\';
        ends
    });
    end.unwrap_or(text.len())
}

/// Length of a text up to the bracket that closes its first one.
fn block_length(text: &str) -> usize {
    let mut depth = 0_usize;
    for (at, byte) in text.bytes().enumerate() {
        match byte {
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return at + 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    text.len()
}

/// Removes the UUIDs that follow the word `token` or `secret` on the same line, because ACL tokens are UUIDs.
fn without_token_ids(text: &str) -> String {
    let lines = text.split_inclusive('\n').map(|line| {
        let lower = line.to_ascii_lowercase();
        let found = ["token", "secret"].into_iter();
        let found = found.filter_map(|word| lower.find(word));
        let (before, after) = line.split_at(found.min().unwrap_or(line.len()));
        let is_part = |byte: u8| byte.is_ascii_hexdigit() || byte == b'-';
        let has_uuid = |run: &str, _: &str| {
            let last = run.len().saturating_sub(36);
            (0..=last).any(|at| Uuid::parse_str(run.get(at..at + 36).unwrap_or_default()).is_ok())
        };
        format!("{before}{}", replace_runs(after, is_part, has_uuid))
    });
    lines.collect()
}

/// Removes keys in base64 and JSON web tokens.
fn without_keys(text: &str) -> String {
    let in_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/".contains(&byte);
    let is_key = |run: &str, after: &str| {
        let has = |what: fn(&u8) -> bool| run.as_bytes().iter().any(what);
        // Hexadecimal checksums, names and most paths lack one of these character classes.
        let is_random =
            has(u8::is_ascii_uppercase) && has(u8::is_ascii_lowercase) && has(u8::is_ascii_digit);
        is_random && (run.len() >= 40 || (run.len() >= 20 && after.starts_with('=')))
    };
    let in_web_token = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    // Every JSON web token begins with `{"` in base64.
    let is_web_token = |run: &str, _: &str| run.len() >= 40 && run.contains("eyJ");
    let text = replace_runs(text, in_web_token, is_web_token);
    replace_runs(&text, in_base64, is_key)
}

/// Replaces each maximal run of `is_part` bytes for which `is_secret` holds. `is_secret` gets the run and the text after it.
fn replace_runs(
    text: &str,
    is_part: impl Fn(u8) -> bool,
    is_secret: impl Fn(&str, &str) -> bool,
) -> String {
    let mut kept = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(start) = rest.bytes().position(&is_part) {
        let (before, found) = rest.split_at(start);
        let (run, after) = found.split_at(count(found, &is_part));
        kept.push_str(before);
        kept.push_str(if is_secret(run, after) { REDACTED } else { run });
        rest = after;
    }
    kept.push_str(rest);
    kept
}
