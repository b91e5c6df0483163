//! Parses ACL rules in HCL or JSON.

use std::fmt;

use super::{Access, Resource};
use agent_types::document::{self, Entry, Node, Position, Value};

mod mistakes;

/// Maximum size of a policy in bytes.
pub const RULES_BYTES_MAX: usize = 512 * 1024;

/// Maximum number of warnings for one policy.
const WARNINGS_MAX: usize = 8;

/// One rule of a policy, for a name or a prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) resource: Resource,
    pub(super) name: Box<str>,
    /// Whether `name` is a prefix.
    pub(super) is_prefix: bool,
    /// The granted access level; `None` means `deny`.
    pub(super) grant: Option<Access>,
}

/// A policy's rules, in the order of its text.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    pub(super) rules: Vec<Rule>,
    /// Warnings about ignored parts of the policy, up to `WARNINGS_MAX`.
    ignored: Vec<Invalid>,
    /// The first ignored part that would have restricted access.
    mistake: Option<Invalid>,
    /// The ignored rules for Consul Enterprise's default namespace and partition.
    scoped: Vec<(Position, Rule)>,
    /// Exact rules that deny the empty name or a folder. Before Consul 1.4, they denied a prefix.
    prefix_like: Vec<(Position, Rule)>,
}

/// An error in a policy, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    at: Option<Position>,
    text: String,
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.at {
            Some(at) => write!(f, "{} (at {at})", self.text),
            None => f.write_str(&self.text),
        }
    }
}

impl std::error::Error for Invalid {}

impl Invalid {
    fn at(at: Position, text: impl Into<String>) -> Self {
        Self {
            at: Some(at),
            text: text.into(),
        }
    }
}

impl Rules {
    /// Parses a policy. An empty text has no rules.
    ///
    /// # Errors
    /// [`Invalid`] with line and column.
    pub fn parse(text: &str) -> Result<Self, Invalid> {
        if text.len() > RULES_BYTES_MAX {
            return Err(Invalid {
                at: None,
                text: format!("rules are larger than {RULES_BYTES_MAX} bytes"),
            });
        }
        let document = document::parse(text).map_err(|error| Invalid {
            text: format!("failed to parse ACL rules: {error}"),
            at: error.at,
        })?;
        let Value::Object(entries) = document.value else {
            return Err(Invalid::at(
                document.at,
                "rules must be an object, as in key \"a\" { policy = \"read\" }",
            ));
        };
        let mut rules = Self::default();
        for entry in &entries {
            read(entry, &mut rules)?;
        }
        Ok(rules)
    }

    /// The parts of the policy that have no effect: misspelt names, and rules of Consul Enterprise. See also [`Rules::refusal`].
    pub fn warnings(&self) -> &[Invalid] {
        &self.ignored
    }

    fn ignore(&mut self, at: Position, text: String) {
        if self.ignored.len() < WARNINGS_MAX {
            self.ignored.push(Invalid::at(at, text));
        }
    }
}

/// Resource names in rules. Named resources also accept the suffix `_prefix`.
const NAMES: [(&str, Resource); 13] = [
    ("acl", Resource::Acl),
    ("agent", Resource::Agent),
    ("event", Resource::Event),
    ("identity", Resource::Identity),
    ("key", Resource::Key),
    ("keyring", Resource::Keyring),
    ("mesh", Resource::Mesh),
    ("node", Resource::Node),
    ("operator", Resource::Operator),
    ("peering", Resource::Peering),
    ("query", Resource::Query),
    ("service", Resource::Service),
    ("session", Resource::Session),
];

fn read(entry: &Entry, rules: &mut Rules) -> Result<(), Invalid> {
    // Names of resources match in any case, as in Consul.
    let key = entry.key.to_ascii_lowercase();
    let (name, is_prefix) = match key.strip_suffix("_prefix") {
        Some(name) => (name, true),
        None => (key.as_str(), false),
    };
    let found = NAMES
        .iter()
        .find(|(other, resource)| *other == name && (!is_prefix || resource.is_named()));
    let Some(&(_, resource)) = found else {
        mistakes::unknown_resource(entry, rules);
        return Ok(());
    };

    if resource.is_named() {
        return named(resource, is_prefix, &entry.node, rules);
    }
    if is_unset(&entry.node) {
        return Ok(());
    }

    let grant = grant(resource, &entry.node)?;
    if let Some(earlier) = rules
        .rules
        .iter_mut()
        .rfind(|rule| rule.resource == resource)
    {
        if earlier.grant != grant {
            // As in Consul, the last value wins, except that an earlier `deny` is never overridden.
            earlier.grant = earlier.grant.and(grant);
            let counts = earlier.grant.map_or("\"deny\"", |_| "the last value");
            rules.ignore(
                entry.at,
                format!("{name} is set more than once, and only {counts} applies"),
            );
        }
        return Ok(());
    }

    rules.rules.push(Rule {
        resource,
        name: "".into(),
        is_prefix: false,
        grant,
    });
    Ok(())
}

/// Parses the rules of a named resource: `{NAME: {policy: ...}}`, or a list of such objects.
fn named(
    resource: Resource,
    is_prefix: bool,
    node: &Node,
    rules: &mut Rules,
) -> Result<(), Invalid> {
    match &node.value {
        Value::Null => Ok(()),
        Value::List(nodes) => nodes
            .iter()
            .try_for_each(|node| named(resource, is_prefix, node, rules)),
        Value::Object(entries) => entries
            .iter()
            .try_for_each(|entry| block(resource, is_prefix, &entry.key, &entry.node, rules)),
        _ => Err(Invalid::at(
            node.at,
            format!(
                "a rule for {resource} needs a name: {resource} \"NAME\" {{ policy = \"read\" }}",
                resource = resource.name()
            ),
        )),
    }
}

/// Parses the rule block for one name or prefix.
fn block(
    resource: Resource,
    is_prefix: bool,
    name: &str,
    node: &Node,
    rules: &mut Rules,
) -> Result<(), Invalid> {
    let entries = match &node.value {
        Value::Object(entries) => entries,
        // In JSON that was converted from HCL, a block is a list with one element.
        Value::List(nodes) => {
            return nodes
                .iter()
                .try_for_each(|node| block(resource, is_prefix, name, node, rules));
        }
        _ => {
            return Err(Invalid::at(
                node.at,
                format!("{} {name:?} needs a block with a policy", resource.name()),
            ));
        }
    };

    let mut policy = None;
    let mut intentions = None;
    let mut unknown = Vec::new();
    for entry in entries {
        let (slot, level) = match entry.key.to_ascii_lowercase().as_str() {
            "policy" => (&mut policy, grant(resource, &entry.node)?),
            "intentions" if matches!(resource, Resource::Service | Resource::Identity) => {
                if is_unset(&entry.node) {
                    continue;
                }
                (&mut intentions, grant(Resource::Intention, &entry.node)?)
            }
            _ => {
                unknown.push(entry);
                continue;
            }
        };
        // As in Consul, the last value wins.
        if slot.replace(level).is_some_and(|earlier| earlier < level) {
            let text = format!(
                "{} is set more than once in the rule for {} {name:?}, and the stricter value would be ignored: keep only one",
                entry.key,
                resource.name()
            );
            rules.refuse(entry.at, text);
        }
    }
    let Some(policy) = policy else {
        return Err(Invalid::at(
            node.at,
            format!("Invalid {} policy: {name:?} has no policy", resource.name()),
        ));
    };

    let rule = Rule {
        resource,
        name: name.into(),
        is_prefix,
        grant: policy,
    };
    // Access to a service implies read access to its intentions.
    let intentions = intentions.unwrap_or(policy.map(|_| Access::Read));
    mistakes::check_name(&rule, node, rules);
    for entry in unknown {
        mistakes::unknown_key(entry, &rule, intentions, rules);
    }

    rules.rules.push(rule);
    if resource == Resource::Service {
        rules.rules.push(Rule {
            resource: Resource::Intention,
            name: name.into(),
            is_prefix,
            grant: intentions,
        });
    }
    Ok(())
}

fn is_unset(node: &Node) -> bool {
    match &node.value {
        Value::Null => true,
        Value::String(word) => word.is_empty(),
        _ => false,
    }
}

/// Parses an access level, ignoring case. Returns `None` for `deny`.
fn grant(resource: Resource, node: &Node) -> Result<Option<Access>, Invalid> {
    let words: &[&str] = match resource {
        Resource::Key => &["deny", "read", "list", "write"],
        _ => &["deny", "read", "write"],
    };
    let wrong = |found: &str| {
        let words = words.join(", ");
        Err(Invalid::at(
            node.at,
            format!(
                "Invalid {} policy: {found}, not one of {words}",
                resource.name()
            ),
        ))
    };
    match &node.value {
        Value::String(word) => match word.to_ascii_lowercase().as_str() {
            "deny" => Ok(None),
            "read" => Ok(Some(Access::Read)),
            "list" if words.contains(&"list") => Ok(Some(Access::List)),
            "write" => Ok(Some(Access::Write)),
            _ => wrong(&format!("{word:?}")),
        },
        _ => wrong("a non-string value"),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Authorizer, DefaultPolicy};
    use super::*;

    fn error(text: &str) -> String {
        Rules::parse(text).expect_err(text).to_string()
    }

    #[test]
    fn null_in_json_rules_counts_as_missing() {
        let with_nulls = r#"{"operator": null, "key_prefix": null,
            "service": {"web": {"policy": "read", "intentions": null}}}"#;
        let without = Rules::parse(r#"service "web" { policy = "read" }"#).unwrap();
        assert_eq!(Rules::parse(with_nulls).unwrap(), without);
    }

    #[test]
    fn json_rules_may_have_trailing_commas() {
        let json = r#"{"key": [{"a": {"policy": "read",},},],}"#;
        assert_eq!(
            Rules::parse(json),
            Rules::parse(r#"key "a" { policy = "read" }"#)
        );
        assert!(Rules::parse(r#"{"key": [,]}"#).is_err());
    }

    #[test]
    fn hcl_and_json_rules_are_equivalent() {
        let hcl = r#"
            key_prefix "a/" { policy = "list" }
            key "b" { policy = "deny" }
            service "web" {
              policy     = "write"
              intentions = "read"
            }
            service_prefix "" { policy = "read" }
            operator = "read"
        "#;
        let json = r#"{"key_prefix": {"a/": {"policy": "list"}}, "key": [{"b": {"policy": "deny"}}],
            "service": {"web": {"policy": "write", "intentions": "read"}},
            "service_prefix": {"": {"policy": "read"}}, "operator": "read"}"#;
        let rules = Rules::parse(hcl).expect("HCL");
        assert_eq!(rules, Rules::parse(json).expect("JSON"));
        assert_eq!(rules.rules.len(), 7, "two of each service rule");
        let capitals = hcl
            .replace("key_prefix", "Key_Prefix")
            .replace("policy ", "Policy ")
            .replace("intentions", "Intentions");
        assert_eq!(rules, Rules::parse(&capitals).expect("HCL"));
        assert_eq!(Rules::parse("").expect("empty"), Rules::default());
    }

    #[test]
    fn parts_that_consul_ignores_produce_warnings_and_other_rules_apply() {
        let plain = Rules::parse("service \"web\" { policy = \"write\" }").expect("valid");
        let text = r#"services "a" { policy = "read" }
namespace_prefix "" { service_prefix "" { policy = "read" } }
keyring = ""
service "web" { policy = "Write" intentions = "" sentinel { code = "x" } }"#;
        let rules = Rules::parse(text).expect("valid");
        assert_eq!(rules.rules, plain.rules);
        let warnings: Vec<_> = rules.warnings().iter().map(Invalid::to_string).collect();
        let wanted = [
            "unknown resource \"services\" is ignored (at 1:1)",
            "\"namespace_prefix\" rules need Consul Enterprise, and are ignored (at 2:1)",
            "unknown key \"sentinel\" in the rule for service \"web\" is ignored (at 4:50)",
        ];
        assert_eq!(warnings, wanted);
    }

    #[test]
    fn last_value_of_a_repeated_rule_wins_unless_one_is_deny() {
        for (first, last, counts) in [
            ("write", "read", "read"),
            ("read", "write", "write"),
            ("deny", "write", "deny"),
            ("write", "deny", "deny"),
        ] {
            let twice = Rules::parse(&format!("acl = {first:?}\nACL = {last:?}")).unwrap();
            let once = Rules::parse(&format!("acl = {counts:?}")).unwrap();
            assert_eq!((&twice.rules, twice.warnings().len()), (&once.rules, 1));
        }
    }

    #[test]
    fn syntax_errors_report_line_and_column() {
        for (text, wanted) in [
            (
                "key \"a\" {\n  policy = \"wrote\"\n}",
                "Invalid key policy: \"wrote\", not one of deny, read, list, write (at 2:12)",
            ),
            (
                "node \"a\" { policy = \"list\" }",
                "Invalid node policy: \"list\", not one of deny, read, write (at 1:21)",
            ),
            (
                "service \"a\" { policy = 1 }",
                "Invalid service policy: a non-string value, not one of deny, read, write (at 1:24)",
            ),
            (
                "key \"a\" { }",
                "Invalid key policy: \"a\" has no policy (at 1:9)",
            ),
            (
                "key = \"read\"",
                "a rule for key needs a name: key \"NAME\" { policy = \"read\" } (at 1:7)",
            ),
            (
                "key \"a\" = \"read\"",
                "key \"a\" needs a block with a policy (at 1:11)",
            ),
            ("[1]", "failed to parse ACL rules"),
            ("key \"a\" {", "failed to parse ACL rules"),
        ] {
            let found = error(text);
            assert!(found.starts_with(wanted), "{text}: {found}");
        }
        assert!(error(&"#".repeat(RULES_BYTES_MAX + 1)).contains("larger than"));
    }

    #[test]
    fn fuzzed_rules_never_panic() {
        let seeds = [
            "key_prefix \"a/\" { policy = \"list\" } operator = \"read\"",
            "service \"web\" { policy = \"write\" intentions = \"deny\" }",
            "{\"key\": [{\"a\": {\"policy\": \"read\"}}], \"acl\": \"write\"}",
            "namespace \"a\" { policy = \"read\" }",
        ];
        let seeds = seeds.map(|text| text.as_bytes().to_vec());
        agent_testing::fuzz::run("acl-rules", &seeds, |bytes| {
            match Rules::parse(&String::from_utf8_lossy(bytes)) {
                Ok(rules) => {
                    let authorizer = Authorizer::new([&rules], DefaultPolicy::Deny);
                    let denied = rules.rules.iter().find(|rule| rule.grant.is_none());
                    if let Some(rule) = denied.filter(|rule| !rule.is_prefix) {
                        assert!(
                            !authorizer.allows(rule.resource, &rule.name, Access::Read)
                                || &*rule.name == "*"
                        );
                    }
                    format!("{} rules", rules.rules.len().min(2))
                }
                Err(error) => error.text.split_whitespace().take(4).collect(),
            }
        });
    }
}
