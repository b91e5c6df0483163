//! The JSON parser. It accepts no comments.

use super::cursor::{Cursor, MAX_DEPTH, is_blank};
use super::tree::{Entry, Node, Position, TreeError, Value};

/// Whether a comma may follow the last item of a list or an object.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TrailingCommas {
    Allowed,
    Refused,
}

/// Parses a file of strict JSON. An empty file is an empty object.
pub fn parse(text: &str) -> Result<Node, TreeError> {
    parse_with(text, TrailingCommas::Refused)
}

pub(super) fn parse_with(text: &str, commas: TrailingCommas) -> Result<Node, TreeError> {
    let mut cursor = Cursor::new(text);
    skip_space(&mut cursor);
    if cursor.peek().is_none() {
        let at = Position { line: 1, column: 1 };
        let value = Value::Object(Vec::new());
        return Ok(Node { at, value });
    }
    if cursor.peek() != Some('{') {
        return Err(expected(&cursor, "an object in braces"));
    }
    let node = value(&mut cursor, 0, commas)?;
    skip_space(&mut cursor);
    match cursor.peek() {
        None => Ok(node),
        Some(_) => Err(expected(&cursor, "the end of the file")),
    }
}

/// Like `Cursor::expected`, but reports a comment with a specific message, since JSON does not allow comments.
fn expected(cursor: &Cursor<'_>, wanted: &str) -> TreeError {
    match cursor.peek() {
        Some('/' | '#') => cursor.error("JSON has no comments: remove this one"),
        _ => cursor.expected(wanted),
    }
}

/// Skips the whitespace after a comma, and checks for a trailing comma.
fn skip_to_next(cursor: &mut Cursor<'_>, commas: TrailingCommas) -> Result<(), TreeError> {
    skip_space(cursor);
    match cursor.peek() {
        Some(end @ (']' | '}')) if commas == TrailingCommas::Refused => {
            Err(cursor.error(format!("trailing comma before {end:?}: remove it")))
        }
        _ => Ok(()),
    }
}

fn skip_space(cursor: &mut Cursor<'_>) {
    cursor.take_while(is_blank);
}

fn value(cursor: &mut Cursor<'_>, depth: usize, commas: TrailingCommas) -> Result<Node, TreeError> {
    if depth > MAX_DEPTH {
        return Err(cursor.error("nested too deeply"));
    }
    let at = cursor.at();
    let value = match cursor.peek() {
        Some('{') => object(cursor, depth, commas)?,
        Some('[') => list(cursor, depth, commas)?,
        Some('"') => Value::String(cursor.string()?),
        Some('-' | '0'..='9') => cursor.number()?,
        _ if cursor.eat_str("true") => Value::Bool(true),
        _ if cursor.eat_str("false") => Value::Bool(false),
        _ if cursor.eat_str("null") => Value::Null,
        _ => return Err(expected(cursor, "a value")),
    };
    Ok(Node { at, value })
}

fn list(cursor: &mut Cursor<'_>, depth: usize, commas: TrailingCommas) -> Result<Value, TreeError> {
    cursor.bump();
    let mut nodes = Vec::new();
    skip_space(cursor);
    while !cursor.eat(']') {
        nodes.push(value(cursor, depth + 1, commas)?);
        skip_space(cursor);
        if cursor.eat(']') {
            break;
        }
        if !cursor.eat(',') {
            return Err(expected(cursor, "',' or ']'"));
        }
        skip_to_next(cursor, commas)?;
    }
    Ok(Value::List(nodes))
}

fn object(
    cursor: &mut Cursor<'_>,
    depth: usize,
    commas: TrailingCommas,
) -> Result<Value, TreeError> {
    cursor.bump();
    let mut entries = Vec::new();
    skip_space(cursor);
    while !cursor.eat('}') {
        let at = cursor.at();
        if cursor.peek() != Some('"') {
            return Err(expected(cursor, "a string in double quotes"));
        }
        let key = cursor.string()?;
        skip_space(cursor);
        if !cursor.eat(':') {
            return Err(cursor.expected("':'"));
        }
        skip_space(cursor);
        let node = value(cursor, depth + 1, commas)?;
        entries.push(Entry { key, at, node });
        skip_space(cursor);
        if cursor.eat('}') {
            break;
        }
        if !cursor.eat(',') {
            return Err(expected(cursor, "',' or '}'"));
        }
        skip_to_next(cursor, commas)?;
    }
    Ok(Value::Object(entries))
}
