//! The HCL parser.
//!
//! Consul's files are HCL version 1: keys may be quoted, commas between entries are optional, there are no expressions, and
//! `${` is plain text. Parsers for version 2 refuse such files, for example `node_meta { "rack" = "r1" }`. A file that
//! starts with a brace is JSON that may have trailing commas, as in Consul.

use super::cursor::{Cursor, MAX_DEPTH, is_blank};
use super::json;
use super::tree::{Entry, Node, TreeError, Value};

/// Parses a file. An empty file is an empty object.
pub fn parse(text: &str) -> Result<Node, TreeError> {
    let mut cursor = Cursor::new(text);
    let at = cursor.at();
    skip_space(&mut cursor)?;
    if cursor.peek() == Some('{') {
        return json::parse_with(text, json::TrailingCommas::Allowed);
    }
    let value = Value::Object(entries(&mut cursor, 0)?);
    match cursor.peek() {
        None => Ok(Node { at, value }),
        Some(_) => Err(cursor.expected("a key")),
    }
}

/// Skips spaces, line ends and the three kinds of comments.
fn skip_space(cursor: &mut Cursor<'_>) -> Result<(), TreeError> {
    loop {
        cursor.take_while(is_blank);
        if cursor.peek() == Some('#') || cursor.rest().starts_with("//") {
            cursor.take_while(|c| !matches!(c, '\n' | '\r'));
        } else if cursor.rest().starts_with("/*") {
            let start = cursor.at();
            while !cursor.eat_str("*/") {
                if cursor.bump().is_none() {
                    return Err(TreeError::new(start, "this comment is not closed"));
                }
            }
        } else {
            return Ok(());
        }
    }
}

/// Parses entries until the next character cannot start a key.
fn entries(cursor: &mut Cursor<'_>, depth: usize) -> Result<Vec<Entry>, TreeError> {
    let mut found = Vec::new();
    let mut firsts = [None; REPEATED.len()];
    loop {
        skip_space(cursor)?;
        if !starts_key(cursor) {
            return Ok(found);
        }
        add(&mut found, &mut firsts, entry(cursor, depth)?);
        skip_space(cursor)?;
        cursor.eat(',');
    }
}

/// Blocks that may be repeated. Repeated blocks form a list.
const REPEATED: [&str; 6] = [
    "check",
    "checks",
    "service",
    "services",
    "upstreams",
    "watches",
];

/// Appends `entry` to `found`. If it repeats a block of [`REPEATED`], it is added to the list in the first such block instead.
///
/// `firsts` caches the index in `found` of each first block, because searching `found` for every entry would take quadratic time.
fn add(found: &mut Vec<Entry>, firsts: &mut [Option<usize>; REPEATED.len()], entry: Entry) {
    let repeated = REPEATED
        .iter()
        .position(|key| key.eq_ignore_ascii_case(&entry.key));
    let first = repeated.map(|kind| *firsts[kind].get_or_insert(found.len()));
    let Some(earlier) = first.and_then(|first| found.get_mut(first)) else {
        found.push(entry);
        return;
    };
    let at = earlier.node.at;
    let list = |value| match value {
        Value::List(nodes) => nodes,
        value => vec![Node { at, value }],
    };
    let mut all = list(std::mem::replace(&mut earlier.node.value, Value::Null));
    match entry.node.value {
        Value::List(nodes) => all.extend(nodes),
        value => all.push(Node {
            at: entry.node.at,
            value,
        }),
    }
    earlier.node.value = Value::List(all);
}

fn starts_key(cursor: &Cursor<'_>) -> bool {
    cursor
        .peek()
        .is_some_and(|c| c == '"' || c == '_' || c.is_alphabetic())
}

/// Parses one entry: `key = value`, `key { ... }` or `key "label" { ... }`.
fn entry(cursor: &mut Cursor<'_>, depth: usize) -> Result<Entry, TreeError> {
    if depth > MAX_DEPTH {
        return Err(cursor.error("nested too deeply"));
    }
    let at = cursor.at();
    let key = key(cursor)?;
    skip_space(cursor)?;
    let node = match cursor.peek() {
        // HCL allows ':' in place of '=' only inside objects. Accept it everywhere, because people who are used to JSON write it.
        Some('=' | ':') => {
            cursor.bump();
            skip_space(cursor)?;
            value(cursor, depth + 1)?
        }
        Some('{') => value(cursor, depth + 1)?,
        _ if starts_key(cursor) => {
            let at = cursor.at();
            let label = entry(cursor, depth + 1)?;
            let value = Value::Object(vec![label]);
            Node { at, value }
        }
        _ => return Err(cursor.expected("'=' or '{'")),
    };
    Ok(Entry { key, at, node })
}

fn key(cursor: &mut Cursor<'_>) -> Result<String, TreeError> {
    if cursor.peek() == Some('"') {
        return cursor.string();
    }
    let word = cursor.take_while(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'));
    Ok(word.to_owned())
}

fn value(cursor: &mut Cursor<'_>, depth: usize) -> Result<Node, TreeError> {
    if depth > MAX_DEPTH {
        return Err(cursor.error("nested too deeply"));
    }
    let at = cursor.at();
    let value = match cursor.peek() {
        Some('{') => {
            cursor.bump();
            let entries = entries(cursor, depth + 1)?;
            if !cursor.eat('}') {
                return Err(cursor.expected("a key or '}'"));
            }
            Value::Object(entries)
        }
        Some('[') => list(cursor, depth)?,
        Some('"') => Value::String(cursor.string()?),
        Some('<') => Value::String(heredoc(cursor)?),
        Some('-' | '0'..='9') => cursor.number()?,
        Some(c) if c == '_' || c.is_alphabetic() => word(cursor)?,
        _ => return Err(cursor.expected("a value")),
    };
    Ok(Node { at, value })
}

fn word(cursor: &mut Cursor<'_>) -> Result<Value, TreeError> {
    let at = cursor.at();
    match cursor.take_while(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.')) {
        "true" => Ok(Value::Bool(true)),
        "false" => Ok(Value::Bool(false)),
        word if ["true", "false", "yes", "no", "on", "off"]
            .iter()
            .any(|known| known.eq_ignore_ascii_case(word)) =>
        {
            Err(TreeError::new(
                at,
                "expected a value: a boolean is true or false, and text needs quotes",
            ))
        }
        // Do not echo the word: it may be the beginning of a secret.
        _ => Err(TreeError::new(at, "expected a value: text needs quotes")),
    }
}

fn list(cursor: &mut Cursor<'_>, depth: usize) -> Result<Value, TreeError> {
    cursor.bump();
    let mut nodes = Vec::new();
    loop {
        skip_space(cursor)?;
        if cursor.eat(']') {
            return Ok(Value::List(nodes));
        }
        nodes.push(value(cursor, depth + 1)?);
        skip_space(cursor)?;
        if !cursor.eat(',') && cursor.peek() != Some(']') {
            return Err(cursor.expected("',' or ']'"));
        }
    }
}

/// Parses a heredoc: `<<END` or `<<-END` up to a line that holds only `END`. The second form strips the common indentation.
fn heredoc(cursor: &mut Cursor<'_>) -> Result<String, TreeError> {
    let start = cursor.at();
    if !cursor.eat_str("<<") {
        return Err(cursor.expected("a value"));
    }
    let indented = cursor.eat('-');
    let marker = cursor.take_while(|c| c.is_alphanumeric() || c == '_');
    cursor.take_while(|c| is_blank(c) && c != '\n');
    if marker.is_empty() || !cursor.eat('\n') {
        return Err(TreeError::new(
            start,
            "<< must be followed by a word and a newline",
        ));
    }

    let mut lines = Vec::new();
    loop {
        let line = cursor.take_while(|c| c != '\n');
        if line.trim() == marker {
            break;
        }
        lines.push(line);
        if !cursor.eat('\n') {
            return Err(TreeError::new(
                start,
                format!("this heredoc has no closing line {marker}"),
            ));
        }
    }

    let indent = |line: &str| line.len() - line.trim_start_matches([' ', '\t']).len();
    let common = if indented {
        lines
            .iter()
            .filter(|l| !l.trim().is_empty())
            .map(|l| indent(l))
            .min()
    } else {
        None
    };
    let common = common.unwrap_or(0);
    Ok(lines
        .iter()
        .flat_map(|line| [line.get(common.min(indent(line))..).unwrap_or(""), "\n"])
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzzed_files_never_panic() {
        let seeds = [
            "server = true\nports { http = 8500, dns = -1 }\nnode_meta { \"rack\" = \"r1\" } # c\n",
            "a = [1, 2.5, <<EOF\ntext\nEOF\n]\n// c\n/* c */ b \"x\" { c = \"\\u00e9\" }\n",
            "{\"a\": [true, null, {\"b\": 1e3}], \"c\": \"\\n\"}",
        ]
        .map(|text| text.as_bytes().to_vec());
        agent_testing::fuzz::run("hcl", &seeds, |bytes| {
            let text = String::from_utf8_lossy(bytes);
            let word = parse(&text).map_or_else(|error| error.to_string(), |_| "ok".to_owned());
            // Keep only the first two words: the rest of the message quotes the input.
            word.split_whitespace().take(2).collect()
        });
    }
}
