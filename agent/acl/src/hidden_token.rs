//! Prepared queries that are written back as they were read: with a placeholder for their token.

use super::{Access, Denied, HIDDEN_SECRET, ResolvedToken, Resource};
use agent_state::{PreparedQuery, PreparedQueryCommand, QueryService, Store};

impl ResolvedToken {
    /// Replaces [`HIDDEN_SECRET`] in an update by the token that the query has. Returns whether the command has changed.
    ///
    /// # Errors
    /// [`Denied`] if the query would then find something else with a token that its writer may not know.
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

/// Whether two queries choose from the same instances. Their health and order do not matter.
fn finds_the_same(one: &PreparedQuery, other: &PreparedQuery) -> bool {
    let choice = |query: &PreparedQuery| QueryService {
        only_passing: false,
        ignore_check_ids: Vec::new(),
        near: String::new(),
        ..query.service.clone()
    };
    // The name of a template is a part of the names that it looks up.
    let same_template =
        one.template == other.template && (one.template.kind.is_empty() || one.name == other.name);
    same_template && choice(one) == choice(other)
}
