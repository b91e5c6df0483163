//! Converts the Secrets, and recognises the ACL tokens, that earlier releases have created.

use std::collections::BTreeSet;

use operator_api::agent::Random;

use super::decide::Action;
use super::foreign_tokens::{Candidate, Purpose};
use super::token_rotation::State;
use super::{AGENT_TOKEN, ClusterSecrets, DNS_TOKEN, OPERATOR_TOKEN, UserSecrets};

/// The datacenter of a token from before release 0.5.0, which has it in its description, and not in its accessor ID.
pub fn datacenter_in_description(description: &str) -> Option<&str> {
    let (purpose, datacenter) = description.rsplit_once(" in datacenter ")?;
    let is_management = purpose
        .rsplit_once(' ')
        .is_some_and(|(start, _)| start == OPERATOR_TOKEN);
    (is_management || [AGENT_TOKEN, DNS_TOKEN].contains(&purpose)).then_some(datacenter)
}

/// Adds the operator's token and the state of rotations to a Secret from before release 0.5.0. This cannot happen when the Secret
/// is read, because the token is random and must be saved before it is used.
pub(super) fn add_operator_token(
    mut secrets: ClusterSecrets,
    user_secrets: &UserSecrets,
    random: &dyn Random,
) -> Action {
    let state = State::new(&secrets.tokens.management, user_secrets, random);
    secrets.tokens.rotation = Some(state);
    Action::save(secrets, "creating a separate ACL token for the operator")
}

/// The accessor IDs of the management tokens that belong to foreign operator tokens. `tokens` is sorted by age.
///
/// In data of release 0.7.0 or earlier, an operator's initial management token has the same description as Consul's. But an
/// operator creates its own token right after its management token, so each identifies its predecessor. In data from before 0.5.0,
/// which has no operator token, the agents' token comes next.
pub(super) fn management_tokens<'a>(
    tokens: &[Candidate<'a>],
    is_foreign: impl Fn(&Candidate<'_>) -> bool,
) -> BTreeSet<&'a str> {
    let has_operator = tokens
        .iter()
        .any(|token| token.purpose == Purpose::Operator && is_foreign(token));
    let successor = if has_operator {
        Purpose::Operator
    } else {
        Purpose::Agent
    };

    let mut newest_first = tokens.iter().rev();
    let mut found = BTreeSet::new();
    while newest_first.any(|token| token.purpose == successor && is_foreign(token)) {
        let predecessor = newest_first.find(|token| token.purpose.is_management());
        found.extend(predecessor.map(|token| token.accessor));
    }
    found
}
