//! Evaluates ACL rules.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

use super::{Access, Resource, Rules};
use agent_entries::name::fold;
use agent_types::key::{has_extra_slashes, without_extra_slashes};

/// The default policy, for resources that no rule matches. The stricter policy compares as greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DefaultPolicy {
    /// Allows everything except access to ACLs, as in Consul.
    Allow,
    /// Denies everything.
    Deny,
}

impl DefaultPolicy {
    /// The policy's name in the agent configuration.
    pub fn name(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Deny => "deny",
        }
    }

    /// Parses [`DefaultPolicy::name`].
    pub fn parse(name: &str) -> Option<Self> {
        [Self::Allow, Self::Deny]
            .into_iter()
            .find(|policy| policy.name() == name)
    }
}

/// The rules for one kind of resource, by name and by prefix. An access level of `None` means `deny`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Names {
    exact: BTreeMap<Box<str>, Option<Access>>,
    prefixes: BTreeMap<Box<str>, Option<Access>>,
}

/// The combined rules of a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authorizer {
    default: DefaultPolicy,
    resources: BTreeMap<Resource, Names>,
    /// The same rules with lower-case names. Only has entries for resources whose names ignore case, and only if one of their
    /// rules has an upper-case letter.
    folded: BTreeMap<Resource, Names>,
    /// The key rules without extra slashes. Only set if one of them has such slashes.
    normalized_keys: Option<Names>,
    /// The lowest access level of any key rule. No spelling of a key can restrict access up to this level.
    lowest_key_grant: Option<Access>,
}

impl Authorizer {
    /// The SHA-256 digest of the combined rules. Equal authorizers have the same digest on every server.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let mut bytes = vec![self.default as u8];
        for (resource, names) in &self.resources {
            let exact = names.exact.iter().map(|rule| (true, rule));
            let prefixes = names.prefixes.iter().map(|rule| (false, rule));
            for (is_exact, (name, access)) in exact.chain(prefixes) {
                let access = access.map(|access| access as u8);
                let rule = (*resource as u8, is_exact, name, access);
                agent_state::encoding::append(&rule, &mut bytes);
            }
        }

        sha256(&bytes)
    }

    /// Combines rules. Of several rules for the same name, `deny` wins, then the highest access level.
    pub fn new<'a>(rules: impl IntoIterator<Item = &'a Rules>, default: DefaultPolicy) -> Self {
        let mut resources: BTreeMap<Resource, Names> = BTreeMap::new();
        for rule in rules.into_iter().flat_map(|rules| &rules.rules) {
            resources
                .entry(rule.resource)
                .or_default()
                .add(&rule.name, rule.is_prefix, rule.grant);
        }

        let caseless = resources
            .iter()
            .filter(|(resource, _)| resource.ignores_case());
        let folded = caseless
            .filter_map(|(resource, names)| Some((*resource, names.folded()?)))
            .collect();

        let keys = resources.get(&Resource::Key);
        let key_grants = keys
            .into_iter()
            .flat_map(Names::all)
            .map(|(_, _, grant)| grant);
        Self {
            default,
            normalized_keys: keys.and_then(Names::normalized),
            lowest_key_grant: key_grants.min().unwrap_or(Some(Access::Write)),
            resources,
            folded,
        }
    }

    /// Returns the same rules with the default policy `deny`, or `None` if that is already the default policy.
    pub(super) fn denying_by_default(&self) -> Option<Self> {
        (self.default == DefaultPolicy::Allow).then(|| Self {
            default: DefaultPolicy::Deny,
            ..self.clone()
        })
    }

    /// Whether access to the resource with this name is allowed. An exact rule wins over a prefix rule, and a longer prefix
    /// over a shorter one. `name` is ignored for resources without names.
    ///
    /// A rule that restricts access also applies to other spellings of the name that have no exact rule, because the catalog
    /// ignores case. A rule that grants access is case-sensitive, because names in mesh certificates are case-sensitive.
    /// Likewise, a key rule restricts access whichever extra slashes the rule or the key has, and grants only as it is spelt.
    ///
    /// For an intention with destination `*`, reading needs access to any destination, writing to all of them.
    pub fn allows(&self, resource: Resource, name: &str, access: Access) -> bool {
        if resource == Resource::Intention && name == "*" {
            return match access {
                Access::Write => self.allows_all(resource, access),
                Access::Read | Access::List => self.allows_any(resource, access),
            };
        }

        let name = if resource.is_named() { name } else { "" };
        let names = self.resources.get(&resource);
        if !self.allows_by(names, resource, name, access) {
            return false;
        }
        if resource == Resource::Key {
            let allows =
                |names| self.allows_by(Some(names), resource, &without_extra_slashes(name), access);
            return self.normalized_rules(name, access).is_none_or(allows);
        }

        let has_capitals = || self.folded.contains_key(&resource) || fold(name) != name;
        !(resource.ignores_case() && has_capitals())
            || names.is_some_and(|names| names.exact.contains_key(name))
            || self.allows_ignoring_case(resource, name, access)
    }

    /// Whether the rules allow access when case is ignored. Used for names whose original case is unknown.
    pub(super) fn allows_ignoring_case(
        &self,
        resource: Resource,
        name: &str,
        access: Access,
    ) -> bool {
        let names = self
            .folded
            .get(&resource)
            .or_else(|| self.resources.get(&resource));
        self.allows_by(names, resource, &fold(name), access)
    }

    /// The rules that must also allow access to `key` without its extra slashes. `None` if they cannot change the result.
    fn normalized_rules(&self, key: &str, access: Access) -> Option<&Names> {
        if is_granted(self.lowest_key_grant, access) {
            return None;
        }
        match &self.normalized_keys {
            None if has_extra_slashes(key) => self.resources.get(&Resource::Key),
            normalized => normalized.as_ref(),
        }
    }

    fn allows_by(
        &self,
        names: Option<&Names>,
        resource: Resource,
        name: &str,
        access: Access,
    ) -> bool {
        match names.and_then(|names| names.find(name)) {
            Some(grant) => is_granted(grant, access),
            // Without a `mesh` or `peering` rule, the `operator` rule applies, as in Consul.
            None if matches!(resource, Resource::Mesh | Resource::Peering) => {
                self.allows(Resource::Operator, "", access)
            }
            None => self.allows_by_default(resource),
        }
    }

    /// Whether access is allowed to every name that starts with `prefix`.
    pub fn allows_below(&self, resource: Resource, prefix: &str, access: Access) -> bool {
        let Some(names) = self.resources.get(&resource) else {
            return self.allows_by_default(resource);
        };
        if !self.allows_below_by(names, resource, prefix, access) {
            return false;
        }
        let allows =
            |names| self.allows_below_by(names, resource, &without_extra_slashes(prefix), access);
        resource != Resource::Key || self.normalized_rules(prefix, access).is_none_or(allows)
    }

    fn allows_below_by(
        &self,
        names: &Names,
        resource: Resource,
        prefix: &str,
        access: Access,
    ) -> bool {
        let covering = names.longest_prefix(prefix);
        let is_covered = covering.map_or_else(
            || self.allows_by_default(resource),
            |grant| is_granted(grant, access),
        );
        let all = names.exact.iter().chain(&names.prefixes);
        let mut below = all.filter(|(name, _)| name.starts_with(prefix));
        is_covered && below.all(|(_, &grant)| is_granted(grant, access))
    }

    /// See [`KeyFilter::deciding_len`](agent_state::KeyFilter::deciding_len).
    pub(super) fn deciding_len(&self, key: &str) -> usize {
        let Some(names) = self.resources.get(&Resource::Key) else {
            return 0;
        };
        let normalized_key = without_extra_slashes(key);
        let normalized_names = self.normalized_keys.as_ref().unwrap_or(names);
        let extra_slashes = key.len() - normalized_key.len();
        let as_normalized = normalized_names.deciding_len(&normalized_key) + extra_slashes;
        names.deciding_len(key).max(as_normalized)
    }

    /// Whether access is allowed to every name.
    pub fn allows_all(&self, resource: Resource, access: Access) -> bool {
        self.allows_below(resource, "", access)
    }

    /// Whether access is allowed to at least one name.
    pub fn allows_any(&self, resource: Resource, access: Access) -> bool {
        let names = self.resources.get(&resource);
        let granted = names.is_some_and(|names| {
            let mut all = names.exact.values().chain(names.prefixes.values());
            all.any(|&grant| is_granted(grant, access))
        });
        // With a rule for the empty prefix, the default never applies.
        let rest = names.and_then(|names| names.prefixes.get("")).is_none();
        granted || rest && self.allows_by_default(resource)
    }

    fn allows_by_default(&self, resource: Resource) -> bool {
        self.default == DefaultPolicy::Allow && resource != Resource::Acl
    }
}

pub(crate) fn sha256(bytes: &[u8]) -> [u8; 32] {
    let digest = ring::digest::digest(&ring::digest::SHA256, bytes);
    digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
}

fn is_granted(grant: Option<Access>, access: Access) -> bool {
    grant.is_some_and(|grant| grant >= access)
}

impl Names {
    fn add(&mut self, name: &str, is_prefix: bool, grant: Option<Access>) {
        let merged = if is_prefix {
            self.prefixes.entry(name.into()).or_insert(grant)
        } else {
            self.exact.entry(name.into()).or_insert(grant)
        };
        *merged = merged.zip(grant).map(|(old, new)| old.max(new));
    }

    /// Each rule's name, whether it is a prefix, and its access level.
    fn all(&self) -> impl Iterator<Item = (&str, bool, Option<Access>)> {
        let exact = self
            .exact
            .iter()
            .map(|(name, grant)| (&**name, false, *grant));
        let prefixes = self.prefixes.iter();
        exact.chain(prefixes.map(|(name, grant)| (&**name, true, *grant)))
    }

    /// Returns the rules with lower-case names, or `None` if all names are already in lower case.
    fn folded(&self) -> Option<Self> {
        if self.all().all(|(name, ..)| fold(name) == name) {
            return None;
        }
        let mut folded = Self::default();
        for (name, is_prefix, grant) in self.all() {
            folded.add(&fold(name), is_prefix, grant);
        }
        Some(folded)
    }

    /// Returns the rules without extra slashes, or `None` if no name has any.
    fn normalized(&self) -> Option<Self> {
        if !self.all().any(|(name, ..)| has_extra_slashes(name)) {
            return None;
        }
        let mut normalized = Self::default();
        for (spelt, is_prefix, grant) in self.all() {
            let name = without_extra_slashes(spelt);
            // A rule for "/" is about the keys that start with a slash. Only a denial without a rule for "" must mean all keys.
            let is_root = is_prefix && name.is_empty() && !spelt.is_empty();
            match grant {
                Some(_) if is_root => normalized.add("", true, Some(Access::Write)),
                None if is_root && self.prefixes.contains_key("") => {}
                _ => normalized.add(&name, is_prefix, grant),
            }
        }
        Some(normalized)
    }

    /// The rule that applies to a name.
    fn find(&self, name: &str) -> Option<Option<Access>> {
        self.exact
            .get(name)
            .copied()
            .or_else(|| self.longest_prefix(name))
    }

    /// The number of leading bytes of `name` that decide which rule applies. Its neighbours among the rules share the most bytes
    /// with it, so no other rule needs more.
    fn deciding_len(&self, name: &str) -> usize {
        let mut needed = 0;
        for (rules, are_prefixes) in [(&self.exact, false), (&self.prefixes, true)] {
            let before = rules
                .range::<str, _>((Unbounded, Included(name)))
                .next_back();
            let after = rules.range::<str, _>((Excluded(name), Unbounded)).next();
            for (rule, _) in before.into_iter().chain(after) {
                let pairs = rule.bytes().zip(name.bytes());
                let shared = pairs.take_while(|(a, b)| a == b).count();
                let is_covered = are_prefixes && shared == rule.len();
                needed = needed.max(shared + usize::from(!is_covered));
            }
        }
        needed
    }

    /// Finds the rule with the longest matching prefix. Each iteration is one B-tree lookup.
    fn longest_prefix(&self, name: &str) -> Option<Option<Access>> {
        let mut up_to = name;
        loop {
            let (prefix, grant) = self
                .prefixes
                .range::<str, _>((Unbounded, Included(up_to)))
                .next_back()?;
            if name.starts_with(&**prefix) {
                return Some(*grant);
            }
            up_to = common(prefix, up_to);
        }
    }
}

/// The common prefix of two names.
fn common<'a>(name: &str, other: &'a str) -> &'a str {
    let pairs = name.chars().zip(other.chars());
    let length = pairs
        .take_while(|(a, b)| a == b)
        .map(|(a, _)| a.len_utf8())
        .sum();
    &other[..length]
}

#[cfg(test)]
mod tests {
    use super::Access::{List, Read, Write};
    use super::*;

    fn by(text: &[&str], default: DefaultPolicy) -> Authorizer {
        let rules: Vec<_> = text
            .iter()
            .map(|text| Rules::parse(text).expect(text))
            .collect();
        Authorizer::new(&rules, default)
    }

    #[test]
    fn most_specific_rule_wins() {
        let text = r#"key_prefix "" { policy = "read" }
            key_prefix "a/" { policy = "write" }
            key_prefix "a/b/" { policy = "deny" }
            key_prefix "a/bc" { policy = "list" }
            key "a/b/c" { policy = "read" }"#;
        let authorizer = by(&[text], DefaultPolicy::Deny);
        for (name, access, wanted) in [
            ("x", Read, true),
            ("x", Write, false),
            ("a/x", Write, true),
            ("a/bd", Write, true),
            ("a/b/x", Read, false),
            ("a/b/c", Read, true),
            ("a/b/c", Write, false),
            ("a/b/cd", Read, false),
            ("a/bcd", List, true),
            ("a/bcd", Write, false),
            ("", Read, true),
        ] {
            let found = authorizer.allows(Resource::Key, name, access);
            assert_eq!(found, wanted, "{name:?} {access:?}");
        }
        assert!(!authorizer.allows(Resource::Service, "x", Read));
    }

    #[test]
    fn deny_wins_over_other_rules_for_the_same_name() {
        let [read, write, deny] = ["read", "write", "deny"]
            .map(|word| format!("node \"a\" {{ policy = \"{word}\" }} operator = \"{word}\""));
        let both = by(&[&read, &write], DefaultPolicy::Deny);
        assert!(both.allows(Resource::Node, "a", Write));
        assert!(both.allows(Resource::Operator, "", Write));
        for order in [[&*write, &*deny], [&*deny, &*write]] {
            let denied = by(&order, DefaultPolicy::Allow);
            assert!(!denied.allows(Resource::Node, "a", Read));
            assert!(!denied.allows(Resource::Operator, "", Read));
        }
    }

    #[test]
    fn access_to_a_whole_prefix_is_denied_if_any_rule_below_it_denies() {
        let text = r#"key_prefix "a/" { policy = "write" } key "a/b" { policy = "read" } key "z" { policy = "deny" }"#;
        let authorizer = by(&[text], DefaultPolicy::Allow);
        assert!(!authorizer.allows_below(Resource::Key, "a/", Write));
        assert!(authorizer.allows_below(Resource::Key, "a/", Read));
        assert!(authorizer.allows_below(Resource::Key, "a/c", Write));
        assert!(!authorizer.allows_below(Resource::Key, "", Read), "z");
        assert!(
            authorizer.allows_below(Resource::Key, "y", Write),
            "by default"
        );
        assert!(authorizer.allows_any(Resource::Key, Write));
    }

    #[test]
    fn key_rule_restricts_with_any_extra_slashes_and_grants_only_as_spelt() {
        let text = r#"key_prefix "" { policy = "write" }
            key_prefix "/a/" { policy = "deny" }
            key_prefix "a/open/" { policy = "write" }
            key "b//x" { policy = "read" }"#;
        let plain = r#"key_prefix "" { policy = "write" } key_prefix "a/b/" { policy = "deny" }"#;
        let granting = r#"key_prefix "/" { policy = "write" } key_prefix "a/" { policy = "read" }"#;
        for (rules, key, access, wanted) in [
            (text, "a/x", Read, false),
            (text, "//a/x", Read, false),
            (text, "a/open/x", Write, true),
            (text, "b/x", Write, false),
            (text, "b/x", Read, true),
            (text, "/c", Write, true),
            (plain, "/a/b/x", Read, false),
            (plain, "a//b/x", Read, false),
            (plain, "a//c", Write, true),
            (granting, "x", Read, false),
            (granting, "/x", Write, true),
            (granting, "/a/x", Write, false),
        ] {
            let authorizer = by(&[rules], DefaultPolicy::Deny);
            assert_eq!(
                authorizer.allows(Resource::Key, key, access),
                wanted,
                "{key}: {rules}"
            );
        }
        for (rules, prefix, wanted) in [
            (text, "a", false),
            (text, "b/", false),
            (text, "c/", true),
            (plain, "/", false),
            (plain, "a//", false),
            (plain, "/c/", true),
            (granting, "x", false),
        ] {
            let authorizer = by(&[rules], DefaultPolicy::Deny);
            assert_eq!(
                authorizer.allows_below(Resource::Key, prefix, Write),
                wanted,
                "{prefix}: {rules}"
            );
        }
    }

    #[test]
    fn keys_that_share_their_deciding_bytes_are_equally_readable() {
        let mut keys = vec![String::new()];
        for at in 0..121 {
            keys.extend(["/", "a", "b"].map(|letter| format!("{}{letter}", keys[at])));
        }
        for rules in [
            r#"key_prefix "a" { policy = "read" } key_prefix "a/b" { policy = "deny" }"#,
            r#"key_prefix "" { policy = "read" } key "a/b" { policy = "deny" } key "b" { policy = "deny" }"#,
            r#"key_prefix "" { policy = "read" } key_prefix "/a//" { policy = "deny" } key "a/b" { policy = "read" }"#,
            r#"key_prefix "/" { policy = "read" } key_prefix "ab" { policy = "deny" } key "ba" { policy = "read" }"#,
        ] {
            let authorizer = by(&[rules], DefaultPolicy::Deny);
            let may_read = |key: &str| authorizer.allows(Resource::Key, key, Read);
            for key in &keys {
                let Some(prefix) = key.get(..authorizer.deciding_len(key)) else {
                    continue;
                };
                let mut alike = keys.iter().filter(|other| other.starts_with(prefix));
                let wanted = may_read(key);
                assert_eq!(
                    alike.find(|other| may_read(other) != wanted),
                    None,
                    "{key}: {rules}"
                );
            }
        }

        let rules =
            r#"key_prefix "app/" { policy = "read" } key_prefix "app/secret/" { policy = "deny" }"#;
        let authorizer = by(&[rules], DefaultPolicy::Deny);
        for (key, prefix) in [
            ("app/123", "app/1"),
            ("app/secret/1", "app/secret/"),
            ("other", "o"),
        ] {
            assert_eq!(authorizer.deciding_len(key), prefix.len(), "{key}");
        }
    }

    #[test]
    fn denial_of_the_prefix_slash_covers_all_keys_unless_the_empty_prefix_has_a_rule() {
        let slash = r#"key_prefix "/" { policy = "deny" }"#;
        assert!(!by(&[slash], DefaultPolicy::Allow).allows(Resource::Key, "a", Read));

        let both = by(
            &[slash, r#"key_prefix "" { policy = "write" }"#],
            DefaultPolicy::Deny,
        );
        assert!(both.allows(Resource::Key, "a", Write));
        assert!(!both.allows(Resource::Key, "/a", Read));

        let read = r#"key_prefix "/" { policy = "read" }"#;
        assert!(by(&[read], DefaultPolicy::Allow).allows(Resource::Key, "a", Write));
    }

    #[test]
    fn default_policy_applies_to_everything_except_acls() {
        let allow = by(&[], DefaultPolicy::Allow);
        let deny = by(&[], DefaultPolicy::Deny);
        for resource in [
            Resource::Key,
            Resource::Keyring,
            Resource::Mesh,
            Resource::Intention,
        ] {
            assert!(allow.allows(resource, "a", Write), "{resource:?}");
            assert!(!deny.allows(resource, "a", Read), "{resource:?}");
            assert!(allow.allows_any(resource, Write) && allow.allows_all(resource, Write));
            assert!(!deny.allows_any(resource, Read) && !deny.allows_all(resource, Read));
        }
        assert!(!allow.allows(Resource::Acl, "", Read));
        assert!(by(&["acl = \"write\""], DefaultPolicy::Deny).allows(Resource::Acl, "", Write));
    }

    #[test]
    fn mesh_and_peering_fall_back_to_operator_rules() {
        let operator = by(&["operator = \"write\""], DefaultPolicy::Deny);
        assert!(operator.allows(Resource::Mesh, "", Write));
        assert!(operator.allows(Resource::Peering, "", Write));
        let own = by(
            &["operator = \"write\" mesh = \"read\""],
            DefaultPolicy::Deny,
        );
        assert!(own.allows(Resource::Mesh, "", Read));
        assert!(!own.allows(Resource::Mesh, "", Write));
    }

    #[test]
    fn service_rules_grant_intention_access() {
        let text = r#"service "web" { policy = "write" }
            service "db" { policy = "deny" intentions = "write" }"#;
        let authorizer = by(&[text], DefaultPolicy::Deny);
        assert!(authorizer.allows(Resource::Intention, "web", Read));
        assert!(!authorizer.allows(Resource::Intention, "web", Write));
        assert!(authorizer.allows(Resource::Intention, "db", Write));
        assert!(!authorizer.allows(Resource::Service, "db", Read));
        assert!(authorizer.allows(Resource::Intention, "*", Read));
        assert!(!authorizer.allows(Resource::Intention, "*", Write));
    }
}
