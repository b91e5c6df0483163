//! Evaluates an expression for a value.

use serde_json::Value;

use super::fields::Part;
use super::{Collection, Expression, Match, Operand, Operator};

/// Variables of enclosing collections, innermost last.
type Bound<'a> = Vec<(&'a str, Part<'a>)>;

pub(super) fn holds<'a>(expression: &'a Expression, row: &Part<'a>, bound: &mut Bound<'a>) -> bool {
    match expression {
        Expression::And(list) => list.iter().all(|inner| holds(inner, row, bound)),
        Expression::Or(list) => list.iter().any(|inner| holds(inner, row, bound)),
        Expression::Not(inner) => !holds(inner, row, bound),
        Expression::Match(found) => {
            let (start, path) = start(&found.selector, row, bound);
            descend_part(start, path, found)
        }
        Expression::Collection(found) => collection(found, row, bound),
    }
}

/// The value at which a selector starts, and the remaining path.
fn start<'a, 'b>(
    selector: &'b [String],
    row: &'b Part<'a>,
    bound: &'b Bound<'a>,
) -> (&'b Part<'a>, &'b [String]) {
    let first = selector.first().map_or("", String::as_str);
    match bound.iter().rev().find(|(name, _)| *name == first) {
        Some((_, bound)) => (bound, &selector[1..]),
        None => (row, selector),
    }
}

/// As [`descend`], but for a value of which only selected fields were extracted. Every path reaches a fully converted value,
/// because the fields were selected from the expression's paths.
fn descend_part(part: &Part<'_>, path: &[String], found: &Match) -> bool {
    match part {
        Part::Whole(value) => descend(value, path, found),
        Part::List(list) => list
            .iter()
            .any(|element| descend_part(element, path, found)),
        Part::Fields(_) => match part.follow(path) {
            Some((field, rest)) => descend_part(field, rest, found),
            None => absent(found.operator),
        },
    }
}

/// Follows the path. In a list, any matching element is enough.
fn descend(value: &Value, path: &[String], found: &Match) -> bool {
    let Some((name, rest)) = path.split_first() else {
        return compare(value, found);
    };
    match value {
        Value::Array(list) => match name.parse::<usize>() {
            Ok(place) => list.get(place).map_or_else(
                || absent(found.operator),
                |element| descend(element, rest, found),
            ),
            Err(_) => list.iter().any(|element| descend(element, path, found)),
        },
        Value::Object(fields) => match fields.get(name) {
            Some(field) => descend(field, rest, found),
            None => absent(found.operator),
        },
        _ => absent(found.operator),
    }
}

/// The result for a missing value: it equals nothing, contains nothing, and is empty.
fn absent(operator: Operator) -> bool {
    match operator {
        Operator::Empty { not } => !not,
        other => other.is_negated(),
    }
}

fn compare(value: &Value, found: &Match) -> bool {
    let result = match (found.operator, &found.operand) {
        (Operator::Equal { .. }, operand) => equals(value, operand),
        (Operator::Empty { .. }, _) => is_empty(value),
        (Operator::In { .. }, Operand::Text(text)) => contains(value, text),
        (Operator::Matches { .. }, Operand::Pattern(pattern)) => {
            value.as_str().is_some_and(|text| pattern.is_match(text))
        }
        _ => false,
    };
    result != found.operator.is_negated()
}

fn equals(value: &Value, operand: &Operand) -> bool {
    match (value, operand) {
        (Value::String(text), Operand::Text(other)) => text == other,
        (Value::Number(number), Operand::Number(other)) => number.as_f64() == Some(*other),
        (Value::Bool(value), Operand::Bool(other)) => value == other,
        // For untyped fields, the operand is the unconverted string.
        (Value::Number(number), Operand::Text(other)) => other.parse().ok() == number.as_f64(),
        (Value::Bool(value), Operand::Text(other)) => {
            other == if *value { "true" } else { "false" }
        }
        _ => false,
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        Value::Bool(_) | Value::Number(_) => false,
    }
}

/// Whether a string contains a substring, a list an element, or a map a key.
fn contains(value: &Value, text: &str) -> bool {
    match value {
        Value::String(whole) => whole.contains(text),
        Value::Array(list) => {
            let operand = Operand::Text(text.to_owned());
            list.iter().any(|element| equals(element, &operand))
        }
        Value::Object(fields) => fields.contains_key(text),
        _ => false,
    }
}

fn collection<'a>(found: &'a Collection, row: &Part<'a>, bound: &mut Bound<'a>) -> bool {
    let (start, path) = start(&found.selector, row, bound);
    let Some(collection) = part_at(start, path) else {
        // For an empty collection, `all` is true and `any` is false.
        return found.all;
    };
    let entries: Vec<(Value, Value)> = match collection {
        Value::Array(list) => list
            .into_iter()
            .enumerate()
            .map(|(place, element)| (Value::from(place), element))
            .collect(),
        Value::Object(fields) => fields
            .into_iter()
            .map(|(key, element)| (Value::from(key), element))
            .collect(),
        _ => return found.all,
    };
    let before = bound.len();
    for (key, element) in entries {
        for (name, value) in [(&found.key, key), (&found.element, element)] {
            if let Some(name) = name.as_deref().filter(|name| *name != "_") {
                bound.push((name, Part::Whole(value)));
            }
        }
        let holds = holds(&found.inner, row, bound);
        bound.truncate(before);
        if holds != found.all {
            return holds;
        }
    }
    found.all
}

/// Returns the value at a path. If the path passes through a list, the values from all elements are concatenated.
fn value_at(value: &Value, path: &[String]) -> Option<Value> {
    let Some((name, rest)) = path.split_first() else {
        return Some(value.clone());
    };
    match value {
        Value::Object(fields) => value_at(fields.get(name)?, rest),
        Value::Array(list) => match name.parse::<usize>() {
            Ok(place) => value_at(list.get(place)?, rest),
            Err(_) => Some(join(list.iter().map(|element| value_at(element, path)))),
        },
        _ => None,
    }
}

/// As [`value_at`], for selected fields.
fn part_at(part: &Part<'_>, path: &[String]) -> Option<Value> {
    match part {
        Part::Whole(value) => value_at(value, path),
        Part::List(list) => Some(join(list.iter().map(|element| part_at(element, path)))),
        Part::Fields(_) => part
            .follow(path)
            .and_then(|(field, rest)| part_at(field, rest)),
    }
}

fn join(values: impl Iterator<Item = Option<Value>>) -> Value {
    let mut joined = Vec::new();
    for value in values.flatten() {
        match value {
            Value::Array(more) => joined.extend(more),
            element => joined.push(element),
        }
    }
    Value::Array(joined)
}
