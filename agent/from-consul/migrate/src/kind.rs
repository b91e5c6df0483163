//! The kinds of objects that can be copied.

/// A kind of object. Kinds are copied in this order, so that objects only link to earlier kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// ACL policies.
    Policies,
    /// ACL roles.
    Roles,
    /// ACL auth methods.
    AuthMethods,
    /// ACL binding rules.
    BindingRules,
    /// ACL tokens.
    Tokens,
    /// Config entries, apart from intentions.
    ConfigEntries,
    /// Service intentions.
    Intentions,
    /// Prepared queries.
    Queries,
    /// Nodes of the catalog, with their services and checks.
    Nodes,
    /// The key/value store.
    Keys,
}

/// Why a list of kinds cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseKindsError {
    /// The first unknown name.
    #[error("unknown kind {0:?}: {choice}", choice = Kind::choice())]
    Unknown(String),
    /// The list is empty.
    #[error("no kind specified: {}", Kind::choice())]
    Empty,
}

impl Kind {
    /// All kinds, in the order of copying.
    pub const ALL: [Self; 10] = [
        Self::Policies,
        Self::Roles,
        Self::AuthMethods,
        Self::BindingRules,
        Self::Tokens,
        Self::ConfigEntries,
        Self::Intentions,
        Self::Queries,
        Self::Nodes,
        Self::Keys,
    ];

    /// The name in flags and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::Policies => "policies",
            Self::Roles => "roles",
            Self::AuthMethods => "auth-methods",
            Self::BindingRules => "binding-rules",
            Self::Tokens => "tokens",
            Self::ConfigEntries => "config-entries",
            Self::Intentions => "intentions",
            Self::Queries => "queries",
            Self::Nodes => "nodes",
            Self::Keys => "keys",
        }
    }

    /// A description of the objects that are counted under this kind.
    pub fn objects(self) -> &'static str {
        match self {
            Self::Nodes => "nodes, services and checks",
            _ => self.name(),
        }
    }

    /// Whether this kind exists only in clusters with ACLs.
    pub(crate) fn is_acl(self) -> bool {
        matches!(
            self,
            Self::Policies | Self::Roles | Self::AuthMethods | Self::BindingRules | Self::Tokens
        )
    }

    /// The kinds to update again after this kind changes, because their objects may change with it or may have been rejected
    /// because of it.
    pub(crate) fn dependents(self) -> &'static [Self] {
        match self {
            Self::Policies => &[Self::Roles, Self::Tokens],
            Self::Roles => &[Self::Tokens],
            Self::AuthMethods => &[Self::BindingRules],
            Self::ConfigEntries => &[Self::Intentions],
            Self::Intentions => &[Self::ConfigEntries],
            Self::BindingRules | Self::Tokens | Self::Queries | Self::Nodes | Self::Keys => &[],
        }
    }

    /// Reads names that are separated by commas, and returns the kinds in the order of copying.
    ///
    /// # Errors
    /// A name is unknown, or there is none.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, ParseKindsError> {
        let mut chosen = Vec::new();
        for name in text
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty())
        {
            match Self::ALL.into_iter().find(|kind| kind.name() == name) {
                Some(kind) => chosen.push(kind),
                None => return Err(ParseKindsError::Unknown(name.to_owned())),
            }
        }
        if chosen.is_empty() {
            return Err(ParseKindsError::Empty);
        }
        chosen.sort_unstable();
        chosen.dedup();
        Ok(chosen)
    }

    fn choice() -> String {
        let names = Self::ALL.map(Self::name).join(", ");
        format!("choose from {names}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parsed_kinds_are_deduplicated_and_sorted_in_copy_order() {
        let kinds = Kind::parse_list("keys, tokens,policies,keys,").unwrap();
        assert_eq!(kinds, [Kind::Policies, Kind::Tokens, Kind::Keys]);
        let all = Kind::ALL.map(Kind::name).join(",");
        assert_eq!(Kind::parse_list(&all).unwrap(), Kind::ALL);
    }

    #[test]
    fn errors_for_unknown_and_missing_kinds_list_the_valid_ones() {
        for (text, wanted) in [("keys,locks", "\"locks\""), (" ,", "no kind specified")] {
            let error = Kind::parse_list(text).unwrap_err().to_string();
            assert!(error.contains(wanted), "{error}");
            assert!(error.contains("choose from policies, roles"), "{error}");
        }
    }
}
