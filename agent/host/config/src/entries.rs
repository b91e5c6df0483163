//! `config_entries.bootstrap`: config entries in configuration files, which the first leader writes.

use agent_entries as entries;
use agent_state::ConfigEntry;
use agent_types::document::{self, Node, Position, TreeError, Value};

const BLOCK: &str = "config_entries";
const KEY: &str = "bootstrap";

/// Removes the config entries from a file's tree and returns them. They are parsed separately from the settings, because each
/// kind has its own fields, in CamelCase or snake_case.
///
/// # Errors
/// The first invalid entry, with its position.
pub(super) fn extract(root: &mut Node) -> Result<Vec<ConfigEntry>, TreeError> {
    let Value::Object(keys) = &mut root.value else {
        return Ok(Vec::new());
    };
    let (blocks, others) = std::mem::take(keys)
        .into_iter()
        .partition::<Vec<_>, _>(|entry| entry.key.eq_ignore_ascii_case(BLOCK));
    *keys = others;

    let mut found = Vec::new();
    for block in blocks.into_iter().flat_map(|entry| items(entry.node)) {
        let at = block.at;
        let keys = match block.value {
            Value::Null => continue,
            Value::Object(keys) => keys,
            _ => return Err(error(at, format!("{BLOCK}: expected a block"))),
        };
        for key in keys.into_iter().filter(document::Entry::is_set) {
            if !key.key.eq_ignore_ascii_case(KEY) {
                let text = format!("invalid config key {BLOCK}.{}", key.key);
                return Err(error(key.at, text));
            }
            for entry in items(key.node) {
                let at = entry.at;
                let parsed = entries::read(document::to_json(entry));
                let parsed =
                    parsed.map_err(|source| error(at, format!("{BLOCK}.{KEY}: {source}")))?;
                found.push(parsed);
            }
        }
    }
    Ok(found)
}

fn error(at: Position, text: String) -> TreeError {
    TreeError::new(at, text)
}

/// The items of a list; a single value counts as a list of one.
pub(super) fn items(node: Node) -> Vec<Node> {
    match node.value {
        Value::List(items) => items,
        value => vec![Node { at: node.at, value }],
    }
}

#[cfg(test)]
mod tests {
    use crate::{Error, FlagSettings, Format, Machine, SourceFile, load};
    use agent_state::ConfigEntry;

    fn entries(format: Format, text: &str) -> Result<Vec<ConfigEntry>, Error> {
        let file = SourceFile {
            name: "a".into(),
            format,
            text: text.into(),
        };
        let machine = Machine {
            hostname: "h".into(),
            private_ipv4: vec![[127, 0, 0, 1].into()],
            public_ipv6: Vec::new(),
            network: Default::default(),
            temporary_dir: "/tmp".into(),
        };
        let flags = FlagSettings::default();
        load(&[file], &flags, &machine).map(|loaded| loaded.config.config_entries)
    }

    #[test]
    fn json_and_hcl_and_both_key_styles_are_equivalent() {
        let hcl = r#"
            data_dir = "/d"
            config_entries {
              bootstrap {
                kind = "proxy-defaults"
                name = "global"
                config { protocol = "http" }
              }
              bootstrap = [{
                Kind = "service-intentions"
                Name = "db"
                Sources = [{ Name = "web", Action = "allow" }, { Name = "*", Action = "deny" }]
              }]
            }
        "#;
        let json = r#"{"data_dir": "/d", "config_entries": {"bootstrap": [
            {"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http"}},
            {"kind": "service-intentions", "name": "db", "sources": [
                {"name": "web", "action": "allow"}, {"name": "*", "action": "deny"}]}]}}"#;
        let found = entries(Format::Hcl, hcl).unwrap();
        assert_eq!(found, entries(Format::Json, json).unwrap());
        let names: Vec<_> = found.iter().map(|entry| entry.name.as_str()).collect();
        assert_eq!(names, ["global", "db"]);
        assert_eq!(entries(Format::Hcl, "data_dir = \"/d\"").unwrap(), []);
    }

    #[test]
    fn invalid_entry_is_reported_with_its_position() {
        let error = |text: &str| entries(Format::Hcl, text).unwrap_err().to_string();
        let text = "data_dir = \"/d\"\nconfig_entries {\n  bootstrap = [\n    {\n      kind = \"service-splitter\"\n      name = \"web\"\n    }\n  ]\n}";
        assert_eq!(
            error(text),
            "a:4:5: config_entries.bootstrap: no splits configured"
        );
        assert_eq!(
            error("config_entries {\n  start = []\n}"),
            "a:2:3: invalid config key config_entries.start"
        );
        assert_eq!(
            error("config_entries = 5"),
            "a:1:18: config_entries: expected a block"
        );
        let text = "config_entries { bootstrap { kind = \"zz\" } }";
        let text = error(text);
        assert!(
            text.ends_with("config_entries.bootstrap: invalid config entry kind: zz"),
            "{text}"
        );
    }
}
