//! Selects metrics by the prefix of their names, as go-metrics does. Pure.

/// Which metrics are pushed. The default allows all.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filter {
    /// Prefixes of the `+` rules of `prefix_filter`.
    pub allowed: Vec<String>,
    /// Prefixes of the `-` rules.
    pub blocked: Vec<String>,
    /// Whether a metric that no rule matches is blocked: `filter_default = false`.
    pub blocks_others: bool,
}

impl Filter {
    /// Whether the metric with this full name is pushed. The longest matching prefix decides, and a block rule wins a tie.
    pub(super) fn allows(&self, name: &str) -> bool {
        let longest = |prefixes: &[String]| {
            let matching = prefixes.iter().filter(|prefix| name.starts_with(*prefix));
            matching.map(String::len).max()
        };
        match (longest(&self.allowed), longest(&self.blocked)) {
            (None, None) => !self.blocks_others,
            (allowed, blocked) => allowed > blocked,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_matching_prefix_decides_and_a_block_rule_wins_a_tie() {
        let mut filter = Filter {
            allowed: vec!["c.http.GET".into(), "c.raft".into(), "c.both".into()],
            blocked: vec!["c.http".into(), "c.raft.apply".into(), "c.both".into()],
            blocks_others: false,
        };
        for (name, wanted) in [
            ("c.http.GET.v1", true),
            ("c.http.PUT", false),
            ("c.raft.term", true),
            ("c.raft.apply", false),
            ("c.both", false),
            ("c.other", true),
        ] {
            assert_eq!(filter.allows(name), wanted, "{name}");
        }
        filter.blocks_others = true;
        assert!(!filter.allows("c.other") && filter.allows("c.raft.term"));
    }
}
