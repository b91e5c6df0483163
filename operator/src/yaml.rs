//! Reading of YAML files, with limits.
//!
//! The limits are checked first, because serde_yaml checks the depth only after it has parsed a whole document, which takes
//! quadratic time. It also makes a copy for each use of an alias.

use std::collections::HashMap;
use std::path::Path;

use anyhow::anyhow;
use saphyr_parser::{Event, Parser};
use serde_yaml::with::singleton_map_recursive;

const DEPTH_MAX: usize = 128;
/// Maximum size after aliases are expanded: the bytes of all scalars, plus one for each value.
const SIZE_MAX: usize = 8 << 20;

/// The limit that a file exceeds.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum LimitError {
    #[error(
        "line {line} is nested more than {DEPTH_MAX} deep: look for a bracket that is not closed"
    )]
    Depth { line: usize },
    #[error("at line {line}, the aliases expand to more than {mib} MiB: use fewer aliases", mib = SIZE_MAX >> 20)]
    Size { line: usize },
}

/// Reads a YAML file and checks it against the limits.
pub(crate) fn read_file(path: &Path) -> anyhow::Result<String> {
    let text = agent_env::text_file::read(path)?;
    check(&text).map_err(|why| anyhow!("{}: {why}", path.display()))?;
    Ok(text)
}

/// Serializes a value as YAML, and writes enums as maps instead of YAML tags.
pub(crate) fn without_tags(value: &impl serde::Serialize) -> anyhow::Result<String> {
    let mut text = Vec::new();
    singleton_map_recursive::serialize(value, &mut serde_yaml::Serializer::new(&mut text))?;
    Ok(String::from_utf8(text)?)
}

/// Checks the depth and the expanded size. Syntax errors are left to serde_yaml.
fn check(text: &str) -> Result<(), LimitError> {
    let mut size = 0;
    let mut open = Vec::new();
    let mut anchors = HashMap::new();
    for parsed in Parser::new_from_str(text) {
        let (event, line) = match parsed {
            Ok((event, span)) => (event, span.start.line()),
            Err(error) if error.info().contains("recursion limit") => {
                let line = error.marker().line();
                return Err(LimitError::Depth { line });
            }
            Err(_) => break,
        };

        match event {
            Event::SequenceStart(anchor, ..) | Event::MappingStart(anchor, ..) => {
                open.push((anchor, size));
                size += 1;
            }
            Event::SequenceEnd | Event::MappingEnd => {
                anchors.extend(open.pop().map(|(anchor, start)| (anchor, size - start)));
            }
            Event::Scalar(value, _, anchor, ..) => {
                anchors.insert(anchor, value.len() + 1);
                size += value.len() + 1;
            }
            Event::Alias(anchor) => size += anchors.get(&anchor).unwrap_or(&1),
            _ => {}
        }

        if open.len() > DEPTH_MAX {
            return Err(LimitError::Depth { line });
        }
        if size > SIZE_MAX {
            return Err(LimitError::Size { line });
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn yaml_with_too_deep_nesting_or_too_large_aliases_is_rejected() {
        for opening in ["[", "{a: ", "- "] {
            let why = check(&format!("a:\n  {}", opening.repeat(400_000)))
                .unwrap_err()
                .to_string();
            assert!(
                why.starts_with("line 2 is nested more than 128 deep"),
                "{why}"
            );
        }
        for anchored in ["x".repeat(400_000), format!("[{}]", "x,".repeat(20_000))] {
            let file = |uses| format!("a: &a {anchored}\nb: [{}]", "*a,".repeat(uses));
            assert_eq!(check(&file(10)), Ok(()));
            let why = check(&file(20_000)).unwrap_err().to_string();
            assert!(why.starts_with("at line 2, the aliases expand"), "{why}");
        }
        assert_eq!(check(&format!("a: '{}'", "[".repeat(1000))), Ok(()));
    }
}
