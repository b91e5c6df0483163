//! Evaluates ACL rules.

use std::collections::{BTreeMap, HashMap};
use std::ops::Bound::{Included, Unbounded};

use super::{Access, Resource, Rules};
use agent_state::name::fold;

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
    exact: HashMap<Box<str>, Option<Access>>,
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
}

impl Authorizer {
    /// The SHA-256 digest of the combined rules. Equal authorizers have the same digest on every server.
    pub(crate) fn digest(&self) -> [u8; 32] {
        let mut bytes = vec![self.default as u8];
        for (resource, names) in &self.resources {
            let exact: BTreeMap<_, _> = names.exact.iter().collect();
            let exact = exact.into_iter().map(|rule| (true, rule));
            let prefixes = names.prefixes.iter().map(|rule| (false, rule));
            for (is_exact, (name, access)) in exact.chain(prefixes) {
                let access = access.map(|access| access as u8);
                let rule = (*resource as u8, is_exact, name, access);
                agent_state::encoding::append(&rule, &mut bytes);
            }
        }

        let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
        digest.as_ref().try_into().expect("SHA-256 has 32 bytes")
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
        Self {
            default,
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
        let covering = names.longest_prefix(prefix);
        let is_covered = covering.map_or_else(
            || self.allows_by_default(resource),
            |grant| is_granted(grant, access),
        );
        let all = names.exact.iter().chain(&names.prefixes);
        let mut below = all.filter(|(name, _)| name.starts_with(prefix));
        is_covered && below.all(|(_, &grant)| is_granted(grant, access))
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

    /// Returns the rules with lower-case names, or `None` if all names are already in lower case.
    fn folded(&self) -> Option<Self> {
        let exact = self.exact.iter().map(|rule| (rule, false));
        let all = exact.chain(self.prefixes.iter().map(|rule| (rule, true)));
        if all.clone().all(|((name, _), _)| fold(name) == **name) {
            return None;
        }
        let mut folded = Self::default();
        for ((name, grant), is_prefix) in all {
            folded.add(&fold(name), is_prefix, *grant);
        }
        Some(folded)
    }

    /// The rule that applies to a name.
    fn find(&self, name: &str) -> Option<Option<Access>> {
        self.exact
            .get(name)
            .copied()
            .or_else(|| self.longest_prefix(name))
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
