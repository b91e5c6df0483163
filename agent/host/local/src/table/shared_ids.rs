//! Keeps both checks when a registration uses the ID of another owner's check. The newer check gets the ID, as in Consul. The
//! other one continues under its [`substitute_id`], until its owner registers it again.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{LastResult, LocalCheck, Table, has_same_target};
use crate::check_ids::{set_id, substitute_id, warn_about_new_id};
use crate::definitions::{Definitions, Source};
use agent_config::service_definition::CheckDefinition;

impl Table {
    /// The checks that a registration will rename, and their results, by their new IDs.
    pub(crate) fn renamed_by(
        &self,
        all: &Definitions,
    ) -> (Definitions, BTreeMap<String, LastResult>) {
        let mut renamed = Definitions::default();
        let mut results = BTreeMap::new();
        for old in all
            .checks
            .values()
            .filter_map(|(new, source)| self.displaced_by(new, source))
        {
            let id = substitute_id(&old.definition);
            let mut check = CheckDefinition::clone(&old.definition);
            let mut source = old.source.clone();
            set_id(&mut check, &mut source, &id);
            renamed.insert_check(check, source);
            results.insert(id, LastResult::of(old));
        }
        (renamed, results)
    }

    /// Resolves conflicts between `stored` checks and the table's checks from configuration files, as a reload would. Returns the
    /// old and new IDs of the stored results, in the order in which they must be moved.
    pub(crate) fn resolve_shared_ids(&self, stored: &mut Definitions) -> Vec<(String, String)> {
        let mut moves = Vec::new();
        for (id, own) in &self.checks {
            if let Some((mut old, mut source)) = stored.checks.remove(id)
                && displaces(&own.definition, &old)
            {
                let new_id = substitute_id(&old);
                warn_about_new_id(&old, &new_id);
                set_id(&mut old, &mut source, &new_id);
                stored.checks.insert(new_id.clone(), (old, source));
                moves.push((id.clone(), new_id));
            }

            let substitute = substitute_id(&own.definition);
            stored.checks.remove(&substitute);
            moves.push((substitute, id.clone()));
        }
        moves
    }

    /// Prepares the insertion of `new`: renames the check that it displaces, and gives the ID back to the check that it replaces.
    pub(super) fn claim_id(&mut self, new: &CheckDefinition, source: &Source) {
        if let Some(old) = self.displaced_by(new, source) {
            let new_id = substitute_id(&old.definition);
            warn_about_new_id(&old.definition, &new_id);
            self.rename_check(&new.id, &new_id);
        }
        self.rename_check(&substitute_id(new), &new.id);
    }

    fn displaced_by(&self, new: &CheckDefinition, source: &Source) -> Option<&LocalCheck> {
        let old = self.checks.get(&new.id)?;
        // The files list all their checks, so a check that they no longer list is meant to go.
        let is_edit = old.source == Source::File && *source == Source::File;
        (!is_edit && displaces(new, &old.definition)).then_some(old)
    }

    fn rename_check(&mut self, from: &str, to: &str) {
        let Some(mut check) = self.remove_check(from) else {
            return;
        };
        self.remove_check(to);
        set_id(Arc::make_mut(&mut check.definition), &mut check.source, to);
        to.clone_into(&mut Arc::make_mut(&mut check.row).check_id);
        self.add_check(check);
    }
}

/// Whether `old` must stay although `new` has its ID. A check that keeps its target may move between the node and a service: that
/// is how a forgotten `ServiceID` is corrected.
fn displaces(new: &CheckDefinition, old: &CheckDefinition) -> bool {
    let is_of_node = new.service_id.is_empty() || old.service_id.is_empty();
    new.service_id != old.service_id && !(is_of_node && has_same_target(&old.kind, &new.kind))
}
