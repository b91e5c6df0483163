//! Decides whether a rule without effect would have restricted access.
//!
//! Only `write` never restricts. `read` and `list` can, because the wider `write` may come from another policy of the token, or
//! from the default policy.

use std::collections::HashSet;

use super::{Invalid, NAMES, Rule, Rules, read};
use crate::{Access, Resource};
use agent_types::document::{Entry, Node, Position, Value};
use agent_types::{key, suggest};

/// Resources of Consul Enterprise, which contain other rules.
const ENTERPRISE: [&str; 4] = [
    "namespace",
    "namespace_prefix",
    "partition",
    "partition_prefix",
];

impl Rules {
    /// Why these rules must not be stored in a new or changed policy: a part of them has no effect, and would have restricted
    /// access. Stored policies are enforced without that part.
    pub fn refusal(&self) -> Option<Invalid> {
        self.mistake
            .clone()
            .or_else(|| self.scoped_restriction())
            .or_else(|| self.denial_meant_as_prefix())
    }

    fn scoped_restriction(&self) -> Option<Invalid> {
        let (at, rule) = self
            .scoped
            .iter()
            .find(|(_, rule)| self.is_narrowed_by(rule))?;
        let text = format!(
            "namespaces and partitions need Consul Enterprise, so the rule for {} {:?} would restrict nothing: move it out of its block",
            rule.resource.name(),
            rule.name
        );
        Some(Invalid::at(*at, text))
    }

    fn denial_meant_as_prefix(&self) -> Option<Invalid> {
        let prefixes = self.rules.iter().filter(|own| own.is_prefix);
        let prefixes: HashSet<_> = prefixes.map(|own| (own.resource, &*own.name)).collect();
        let has_prefix_rule = |rule: &Rule| prefixes.contains(&(rule.resource, &*rule.name));
        let (at, rule) = self
            .prefix_like
            .iter()
            .find(|(_, rule)| !has_prefix_rule(rule))?;
        let resource = rule.resource.name();
        let text = format!(
            "the rule for {resource} {:?} denies only this very name: write {resource}_prefix {:?}",
            rule.name,
            key::without_extra_slashes(&rule.name)
        );
        Some(Invalid::at(*at, text))
    }

    /// Whether `rule` denies, or allows less than a wider rule of this policy. Policies for both editions often have other
    /// `read` rules in a namespace, and those only grant.
    fn is_narrowed_by(&self, rule: &Rule) -> bool {
        let is_wider = |own: &Rule| {
            let is_same = rule.is_prefix && rule.name == own.name;
            own.resource == rule.resource
                && own.is_prefix
                && rule.name.starts_with(&*own.name)
                && !is_same
        };
        let mut own_rules = self.rules.iter();
        rule.grant.is_none() || own_rules.any(|own| is_wider(own) && own.grant > rule.grant)
    }

    /// Records the first reason to refuse the policy.
    pub(super) fn refuse(&mut self, at: Position, text: String) {
        self.mistake.get_or_insert(Invalid::at(at, text));
    }
}

/// Records a top-level entry that names no resource.
pub(super) fn unknown_resource(entry: &Entry, rules: &mut Rules) {
    let key = entry.key.to_ascii_lowercase();
    if ENTERPRISE.contains(&key.as_str()) {
        let text = format!("{key:?} rules need Consul Enterprise, and are ignored");
        rules.ignore(entry.at, text);
        return enterprise(key.ends_with("_prefix"), &entry.node, rules);
    }

    let problem = format!("unknown resource {:?}", entry.key);
    rules.ignore(entry.at, format!("{problem} is ignored"));
    if allows_less(&entry.node, Some(Access::Write)) {
        let names: Vec<_> = NAMES.iter().flat_map(spellings).collect();
        let remedy = remedy(&key, names.iter().map(String::as_str));
        let text = format!("{problem}, so this rule would have no effect: {remedy}");
        rules.refuse(entry.at, text);
    }
}

/// Records an unknown entry in the block of `rule`. `intentions` is the block's access to intentions.
pub(super) fn unknown_key(
    entry: &Entry,
    rule: &Rule,
    intentions: Option<Access>,
    rules: &mut Rules,
) {
    let Rule { resource, name, .. } = rule;
    let key = &entry.key;
    let problem = format!(
        "unknown key {key:?} in the rule for {} {name:?}",
        resource.name()
    );
    rules.ignore(entry.at, format!("{problem} is ignored"));

    let known: &[&str] = match resource {
        Resource::Service | Resource::Identity => &["policy", "intentions"],
        _ => &["policy"],
    };
    let is_restriction = match suggest::closest(key, known.iter().copied().chain(["sentinel"])) {
        Some("intentions") => allows_less(&entry.node, intentions),
        // In Consul Enterprise, Sentinel code restricts the writes that a rule allows.
        Some("sentinel") => rule.grant == Some(Access::Write) && !entry.node.value.is_off(),
        Some(_) => allows_less(&entry.node, rule.grant),
        // This may be a whole rule that a misplaced brace has put into the block.
        None => allows_less(&entry.node, Some(Access::Write)),
    };
    if is_restriction {
        let remedy = remedy(key, known.iter().copied());
        rules.refuse(
            entry.at,
            format!("{problem} would restrict nothing: {remedy}"),
        );
    }
}

/// Records a name that does not match what it appears to match. `block` is the block of `rule`.
pub(super) fn check_name(rule: &Rule, block: &Node, rules: &mut Rules) {
    let name = &*rule.name;
    let is_key = rule.resource == Resource::Key;
    let is_denial = rule.grant.is_none();
    let resource = rule.resource.name();
    // Text that was copied from a web page may contain zero-width spaces.
    let trimmed =
        name.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{200b}' | '\u{feff}'));
    // For intentions, the service `*` stands for all services.
    let is_any_service = rule.resource == Resource::Service && !rule.is_prefix && name == "*";
    // A key may well contain `*`, as in `certs/*.example.com`.
    let has_wildcard = if is_key {
        name.ends_with('*') || name.split('/').any(|part| part == "*")
    } else {
        name.contains('*') && !is_any_service
    };
    let is_restriction = allows_less(block, Some(Access::Write));
    if is_denial && !rule.is_prefix && (name.is_empty() || (is_key && name.ends_with('/'))) {
        rules.prefix_like.push((block.at, rule.clone()));
    }

    let (problem, is_refused) = if trimmed != name {
        let problem = format!("does not apply to {trimmed:?}: remove the spaces around the name");
        (problem, is_restriction)
    } else if is_restriction && has_wildcard {
        let remedy = match name
            .strip_suffix('*')
            .filter(|prefix| !prefix.contains('*'))
        {
            Some(prefix) => format!(
                "write {resource}_prefix {:?}",
                key::without_extra_slashes(prefix)
            ),
            None => "write one rule for each name".to_owned(),
        };
        let problem = format!("has no wildcard, because * is an ordinary character: {remedy}");
        (problem, true)
    } else if is_key && key::has_extra_slashes(name) {
        let meant = key::without_extra_slashes(name);
        match (is_denial, meant.is_empty() && rule.is_prefix) {
            (true, true) => (
                "may not cover all keys, because keys start without a slash: write \"\"".to_owned(),
                true,
            ),
            (true, false) => return,
            (false, true) => (
                "applies only to keys that start with a slash: write \"\" for all keys".to_owned(),
                false,
            ),
            (false, false) => (
                format!(
                    "can only restrict access to {meant:?}, not grant it: remove the extra slashes"
                ),
                false,
            ),
        }
    } else {
        return;
    };

    let text = format!("the rule for {resource} {name:?} {problem}");
    if is_refused {
        rules.refuse(block.at, text.clone());
    }
    rules.ignore(block.at, text);
}

/// Collects the rules for the namespace or partition `default`, which is the only one that exists here.
fn enterprise(is_prefix: bool, node: &Node, rules: &mut Rules) {
    let is_default =
        |scope: &&Entry| scope.key == "default" || (is_prefix && "default".starts_with(&scope.key));
    let scopes = entries(node).into_iter().filter(is_default);

    // The block's own `policy` is about managing namespaces.
    for entry in scopes.flat_map(|scope| entries(&scope.node)) {
        if entry.key.eq_ignore_ascii_case("policy") {
            continue;
        }
        let mut inner = Rules::default();
        // An error must not make a stored policy unreadable.
        let error = read(entry, &mut inner).err();
        let error = error.filter(|_| allows_less(&entry.node, Some(Access::Read)));
        rules.mistake = rules.mistake.take().or(error).or(inner.mistake);
        rules.scoped.extend(inner.scoped);
        rules
            .scoped
            .extend(inner.rules.into_iter().map(|rule| (entry.at, rule)));
    }
}

/// The entries of a block, or of a list of blocks.
fn entries(node: &Node) -> Vec<&Entry> {
    match &node.value {
        Value::Object(entries) => entries.iter().collect(),
        Value::List(nodes) => nodes.iter().flat_map(entries).collect(),
        _ => Vec::new(),
    }
}

/// Whether a value contains, at any depth, an access level below `grant`.
fn allows_less(node: &Node, grant: Option<Access>) -> bool {
    match &node.value {
        Value::String(word) => match word.trim().to_ascii_lowercase().as_str() {
            "deny" => grant.is_some(),
            "read" => grant > Some(Access::Read),
            "list" => grant > Some(Access::List),
            _ => false,
        },
        Value::List(nodes) => nodes.iter().any(|node| allows_less(node, grant)),
        Value::Object(entries) => entries.iter().any(|entry| allows_less(&entry.node, grant)),
        _ => false,
    }
}

/// The keywords of a resource.
fn spellings((name, resource): &(&str, Resource)) -> Vec<String> {
    let mut spellings = vec![(*name).to_owned()];
    if resource.is_named() {
        spellings.push(format!("{name}_prefix"));
    }
    spellings
}

fn remedy<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    match suggest::closest(word, known) {
        Some(meant) => format!("write {meant:?}"),
        None => "correct or remove it".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Rules {
        Rules::parse(text).expect(text)
    }

    #[test]
    fn rule_without_effect_is_refused_if_it_would_have_restricted_access() {
        #[rustfmt::skip]
        let cases = [
            (r#"keys_prefix "a" { policy = "deny" }"#, r#"write "key_prefix" (at 1:1)"#),
            (r#"{"key ": [{"a": [{"policy": "Read"}]}]}"#, r#"unknown resource "key ""#),
            (r#"operater = "read""#, r#"write "operator""#),
            (r#"key "a" { policy = "write" polcy = "read" }"#, r#"write "policy""#),
            (r#"key "a" { policy = "deny" policy = "write" }"#, "more than once"),
            (r#"service "a" { policy = "read" intention = "deny" }"#, r#"write "intentions""#),
            (r#"key_prefix "" { policy = "read" key "a" { policy = "deny" } }"#, "correct or remove"),
            (r#"key "a" { policy = "write" sentinel { code = "x" } }"#, "sentinel"),
            (r#"key_prefix "a/ " { policy = "deny" }"#, "remove the spaces"),
            (r#"service " a" { policy = "write" intentions = "deny" }"#, "remove the spaces"),
            (r#"key "a/*" { policy = "deny" }"#, r#"write key_prefix "a/""#),
            (r#"key_prefix "a/*" { policy = "read" }"#, r#"write key_prefix "a/""#),
            (r#"key_prefix "a/*/b" { policy = "deny" }"#, "one rule for each name"),
            (r#"service_prefix "*-db" { policy = "deny" }"#, "one rule for each name"),
            (r#"key "a/" { policy = "deny" }"#, r#"write key_prefix "a/""#),
            (r#"service "" { policy = "deny" }"#, r#"write service_prefix """#),
            (r#"key_prefix "/" { policy = "deny" }"#, r#"write """#),
            (r#"namespace "default" { key "a" { policy = "deny" } }"#, "move it out"),
            (r#"partition "default" { namespace_prefix "" { kye "a" { policy = "deny" } } }"#, "kye"),
            (r#"key_prefix "" { policy = "write" } namespace_prefix "" { key "a" { policy = "read" } }"#, "move it out"),
        ];
        for (text, wanted) in cases {
            let refusal = parse(text).refusal().expect(text).to_string();
            assert!(refusal.contains(wanted), "{text}: {refusal}");
        }
    }

    #[test]
    fn harmless_rule_without_effect_only_causes_a_warning() {
        for text in [
            r#"keys_prefix "a" { policy = "write" }"#,
            r#"service "a" { policy = "write" intention = "read" }"#,
            r#"key "a" { policy = "read" description = "x" }"#,
            r#"key "a" { policy = "read" sentinel { code = "x" } }"#,
            r#"key "a " { policy = "write" }"#,
            r#"key_prefix "/a" { policy = "read" }"#,
            r#"namespace "other" { key "a" { policy = "deny" } }"#,
            r#"node_prefix "" { policy = "write" }
               namespace_prefix "" { policy = "read" acl = "read" node_prefix "" { policy = "read" } }"#,
        ] {
            let rules = parse(text);
            assert_eq!(
                (rules.refusal(), rules.warnings().len()),
                (None, 1),
                "{text}"
            );
        }
        let effective = parse(
            r#"key_prefix "/a b" { policy = "deny" } service "*" { policy = "deny" }
               key "certs/*.example.com" { policy = "deny" }
               key "a/" { policy = "deny" } key_prefix "a/" { policy = "deny" }"#,
        );
        assert_eq!((effective.refusal(), effective.warnings().len()), (None, 0));
    }
}
