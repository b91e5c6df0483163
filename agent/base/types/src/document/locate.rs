//! Finds the source position of a field from its path in an error message.

use super::tree::{Entry, Node, Position, Value};

impl Node {
    /// Returns the position of the field at `path`, such as `Sources[0].Name`. Names are compared ignoring case and underscores.
    /// If `path` names a list without an index, the first list item that contains the field is used.
    pub fn locate(&self, path: &str) -> Option<Position> {
        let entries = match &self.value {
            Value::Object(entries) => entries,
            // In HCL, a block may be written as a list of one object, so look inside that object.
            Value::List(items) if items.len() == 1 => return items[0].locate(path),
            _ => return None,
        };

        let (step, rest) = match path.split_once('.') {
            Some((step, rest)) => (step, Some(rest)),
            None => (path, None),
        };
        let (name, index) = match step.split_once('[') {
            Some((name, index)) => (name, Some(index.strip_suffix(']')?.parse::<usize>().ok()?)),
            None => (step, None),
        };

        let name = normalize_key(name);
        let named = entries
            .iter()
            .filter(|entry| normalize_key(&entry.key) == name);
        if index.is_none() && rest.is_none() {
            return named.map(|entry| entry.at).next();
        }
        // Repeated blocks also count as list items.
        let mut items = named.flat_map(items).skip(index.unwrap_or(0));
        match (index, rest) {
            (None, Some(rest)) => items.find_map(|(_, item)| item.locate(rest)),
            (_, Some(rest)) => items.next()?.1.locate(rest),
            (_, None) => items.next().map(|(at, _)| at),
        }
    }
}

/// The items of a list. Any other value is treated as a list of one item.
fn items(entry: &Entry) -> Vec<(Position, &Node)> {
    match &entry.node.value {
        Value::List(items) => items.iter().map(|item| (item.at, item)).collect(),
        _ => vec![(entry.at, &entry.node)],
    }
}

/// A key in lower case without underscores, so that CamelCase and snake_case are equal.
pub fn normalize_key(key: &str) -> String {
    let letters = key.chars().filter(|c| *c != '_');
    letters.flat_map(char::to_lowercase).collect()
}

#[cfg(test)]
mod tests {
    use super::super::parse;

    #[test]
    fn fields_inside_lists_and_repeated_blocks_are_located() {
        let text = "Kind = \"x\"\nsources {\n  name = \"a\"\n}\nsources {\n  the_name = \"b\"\n}\n\
                    Rules = [\n  {},\n  { Match { a = 1 } }\n]\nempty = []\n";
        let root = parse(text).expect("HCL");
        let line = |path| root.locate(path).map(|at| (at.line, at.column));
        for (path, wanted) in [
            ("kind", Some((1, 1))),
            ("Sources", Some((2, 1))),
            ("Sources[1].TheName", Some((6, 3))),
            ("Sources.Name", Some((3, 3))),
            ("Sources.TheName", Some((6, 3))),
            ("Sources[0].TheName", None),
            ("Rules[1]", Some((10, 3))),
            ("Rules[1].Match.A", Some((10, 13))),
            ("Empty", Some((12, 1))),
            ("Empty[0]", None),
            ("Sources[2]", None),
            ("Sources[x]", None),
            ("Kind.Name", None),
            ("", None),
        ] {
            assert_eq!(line(path), wanted, "{path}");
        }
    }
}
