//! Handles updates of prepared queries whose `Token` field is the placeholder that the API shows for a hidden token.

use super::{Access, Denied, HIDDEN_SECRET, ResolvedToken, Resource};
use agent_state::{PreparedQuery, PreparedQueryCommand, QueryService, Store};

impl ResolvedToken {
    /// Replaces [`HIDDEN_SECRET`] in an update with the stored query's token. Returns whether the command was changed.
    ///
    /// # Errors
    /// [`Denied`] if the update changes which instances the query selects, and the caller may not read the stored token.
    pub(super) fn restore_hidden_token(
        &self,
        store: &Store,
        step: &mut PreparedQueryCommand,
    ) -> Result<bool, Denied> {
        let PreparedQueryCommand::Update(query) = step else {
            return Ok(false);
        };
        if query.token != HIDDEN_SECRET {
            return Ok(false);
        }

        // The state machine refuses to update a query that does not exist.
        let Some(known) = store.prepared_query(query.id) else {
            return Ok(false);
        };

        let may_know = known.token.is_empty() || self.may(Resource::Acl, "", Access::Write);
        if !may_know && !finds_the_same(&known, query) {
            return Err(Denied(
                "Permission denied: this query runs with a token that is hidden from you, so you cannot change which instances it finds. Set Token to your own token, or leave it empty"
                    .to_owned(),
            ));
        }

        query.token.clone_from(&known.token);
        Ok(true)
    }
}

/// Whether two queries select the same instances, ignoring health filters and sort order.
fn finds_the_same(old: &PreparedQuery, new: &PreparedQuery) -> bool {
    let choice = |query: &PreparedQuery| QueryService {
        only_passing: false,
        ignore_check_ids: Vec::new(),
        near: String::new(),
        ..query.service.clone()
    };
    // A template's name determines the service names that it looks up, so it must match too.
    let same_template =
        old.template == new.template && (old.template.kind.is_empty() || old.name == new.name);
    same_template && choice(old) == choice(new)
}
