//! Copies every kind of object except KV keys. For each kind, the full lists of both clusters are compared.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures::{StreamExt as _, stream};
use tokio::time::{Instant, sleep};

use agent_env::Backoff;

use crate::catalog::{self, CatalogScope};
use crate::compare::{Action, Comparison, Write, compare};
use crate::inventory;
use crate::object::{Inventory, Object, is_same, text};
use crate::read::{Listing, list};
use crate::request::request;
use crate::retry::{FIRST_PAUSE, LONGEST_PAUSE, OUTAGE_TIME_MAX};
use crate::side::{ReadOnly, Refusal, Target};
use crate::{Error, Kind, Observer, Omission, Tally, validate, wildcards};

/// How many objects are written at once.
const WRITES_AT_ONCE: usize = 16;

/// The objects of a kind on both sides.
pub(crate) struct Objects<'a> {
    pub(crate) old: &'a ReadOnly,
    pub(crate) new: &'a Target,
    pub(crate) kind: Kind,
    pub(crate) scope: CatalogScope,
    pub(crate) prunes: bool,
    pub(crate) only_local_tokens: bool,
    /// Whether only changes to agent nodes are still copied. In that phase, writers have already moved to the new cluster, so its
    /// external services are more recent.
    pub(crate) follows_agents_only: bool,
    pub(crate) observer: &'a dyn Observer,
}

/// The state of the old side at the last copy.
#[derive(Default)]
pub(crate) struct LastCopy {
    inventory: Inventory,
    index: u64,
    /// The objects that an unfinished update may have written, by name; `None` for a deletion.
    attempted: RefCell<BTreeMap<String, Option<Object>>>,
}

impl LastCopy {
    fn attempt(&self, writes: &[Write<'_>], old: &Inventory) {
        let objects = writes
            .iter()
            .map(|write| (write.name.to_owned(), old.objects.get(write.name).cloned()));
        self.attempted.borrow_mut().extend(objects);
    }

    /// Records the writes of a failed update that reached the new side, so that later changes to those objects are followed.
    fn recover(&mut self, new: &Inventory) {
        for (name, object) in self.attempted.take() {
            match (object, new.objects.get(&name)) {
                (Some(object), Some(there)) if is_same(&object.value, &there.value) => {
                    self.inventory.objects.insert(name, object);
                }
                (None, None) => {
                    self.inventory.objects.remove(&name);
                }
                _ => {}
            }
        }
    }

    /// The copied inventory without the objects that the old side no longer has. After a restore, those are not deletions and
    /// must be kept.
    fn without_lost(&self, old: &Inventory) -> Inventory {
        let mut inventory = self.inventory.clone();
        let is_there = |name: &String| old.objects.contains_key(name);
        inventory.objects.retain(|name, _| is_there(name));
        inventory
    }
}

impl Objects<'_> {
    /// Compares both sides.
    pub(crate) async fn plan(&self) -> Result<Tally, Error> {
        let old = self.list(self.old).await?;
        let new = self.list(self.new.reader()).await?;
        let (old, new) = self.inventories(&old, &new).await?;
        if self.kind == Kind::Intentions {
            let entries: Vec<_> = old.objects.values().map(|object| &object.value).collect();
            if let Some(warning) = wildcards::warning(&entries) {
                self.observer.note(&warning);
            }
        }

        let comparison = compare(self.earlier_copy(&old, &new), &old, &new);
        let mut planned = Tally {
            is_plan: true,
            ..Tally::default()
        };
        let mut refused = Vec::new();
        for write in &comparison.writes {
            let object = old.objects.get(write.name);
            match object.and_then(|object| validate::refusal(self.kind, &object.value)) {
                Some(reason) => refused.push((write.name.to_owned(), Refusal::lasting(reason))),
                None => add(&mut planned, write, &old),
            }
        }
        Ok(summarize(planned, &old, &comparison, &refused))
    }

    /// Makes the new side match the old side. With an earlier copy, only the changes since then are written.
    ///
    /// Rejected objects are retried during an outage, and as long as other writes succeed, because they may depend on those.
    /// Each round reads the new side again, because a write without a response may have been applied.
    pub(crate) async fn copy(&self, last: Option<&LastCopy>) -> Result<(Tally, LastCopy), Error> {
        let listing = self.list(self.old).await?;
        let began = Instant::now();
        let mut backoff = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut written = Tally::default();
        let mut refused_before = usize::MAX;
        let mut earlier = None;

        loop {
            let new = self.list(self.new.reader()).await?;
            let (mut old, mut new) = self.inventories(&listing, &new).await?;
            if let (Some(last), Kind::Policies | Kind::Roles | Kind::Queries) = (last, self.kind) {
                inventory::follow_renames(&last.inventory, &old, &mut new);
            }

            let restored = last.filter(|last| listing.index < last.index);
            let restored = restored.map(|last| last.without_lost(&old));
            let copied = restored.as_ref().or(last.map(|last| &last.inventory));
            let copied = copied.or_else(|| {
                earlier
                    .get_or_insert_with(|| self.earlier_copy(&old, &new).cloned())
                    .as_ref()
            });

            let comparison = compare(copied, &old, &new);
            if let Some(last) = last {
                last.attempt(&comparison.writes, &old);
            }
            let refused = self.write(&comparison, &old, &mut written).await;

            let outage = refused.iter().find(|(_, refusal)| refusal.is_outage);
            if let Some((_, refusal)) = outage
                && began.elapsed() > OUTAGE_TIME_MAX
            {
                return Err(refusal.clone().into());
            }
            if !refused.is_empty() && (outage.is_some() || refused.len() < refused_before) {
                refused_before = refused.len();
                sleep(backoff.next_pause(self.old.random())).await;
                continue;
            }

            let tally = summarize(written, &old, &comparison, &refused);
            for (name, _) in &refused {
                // Record the previous version of a refused object as the copied one, so that the next update retries the write.
                // That version is also needed to delete the object, now or later.
                old.objects.remove(name);
                if let Some(former) = last.and_then(|last| last.inventory.objects.get(name)) {
                    old.objects.insert(name.clone(), former.clone());
                }
            }
            let last = LastCopy {
                inventory: old,
                index: listing.index,
                attempted: RefCell::default(),
            };
            return Ok((tally, last));
        }
    }

    /// Copies what the old side has changed since the last copy.
    pub(crate) async fn update(&self, last: &mut LastCopy) -> Result<Tally, Error> {
        if !last.attempted.get_mut().is_empty() {
            let listing = self.list(self.new.reader()).await?;
            let (_, new) = self.inventories(&listing, &listing).await?;
            last.recover(&new);
        }
        let (tally, copied) = self.copy(Some(&*last)).await?;
        *last = copied;
        Ok(tally)
    }

    /// The inventory that counts as copied before this process started. The new side's changes to those objects are kept.
    fn earlier_copy<'i>(&self, old: &'i Inventory, new: &Inventory) -> Option<&'i Inventory> {
        let is_copied = |name| new.objects.contains_key(name);
        (self.follows_agents_only && old.objects.keys().any(is_copied)).then_some(old)
    }

    async fn list(&self, side: &ReadOnly) -> Result<Listing, Error> {
        let mut listing = list(side, self.kind, self.scope).await?;
        if self.only_local_tokens && self.kind == Kind::Tokens {
            listing.rows.retain(|token| token["Local"] == true);
        }
        Ok(listing)
    }

    async fn inventories(
        &self,
        old: &Listing,
        new: &Listing,
    ) -> Result<(Inventory, Inventory), Error> {
        let old_rows = &old.rows;
        let new_rows = &new.rows;
        let (mut old, mut new) = match self.kind {
            Kind::Nodes => catalog::inventories(self.scope, old_rows, new_rows),
            kind => inventory::inventories(kind, old_rows, new_rows),
        };

        if self.kind == Kind::Nodes && self.prunes && self.new.reader().is_consul().await? {
            inventory::match_letter_case(&old, &mut new);
        }
        if self.kind == Kind::Tokens {
            inventory::leave_out_expiring(&mut old, &new, jiff::Timestamp::now());
        }
        if self.kind == Kind::Intentions
            && !old.objects.is_empty()
            && self.new.reader().is_consul().await?
        {
            inventory::strip_intention_ids(&mut old);
            // In a rollback to Consul, unchanged intentions keep the IDs that they have there.
            if self.prunes {
                inventory::strip_intention_ids(&mut new);
                old.impossible.clear();
            }
        }
        // Consul assigns query IDs itself, so differing IDs must not make a rollback fail.
        if self.prunes && self.kind == Kind::Queries {
            old.impossible.clear();
        }

        if self.prunes && self.kind == Kind::Tokens {
            let (own, _) = self.new.reader().json("/v1/acl/token/self").await?;
            inventory::prune_tokens(&mut old, &mut new, old_rows, new_rows, &own);
        } else if self.prunes {
            for (name, object) in &mut new.objects {
                // Do not prune objects that this agent's validation rejects. They could never be migrated, so their absence from
                // the source does not mean that they were deleted.
                object.is_maintained = old.left_out.iter().all(|omission| {
                    omission.name != *name && Some(&omission.name) != object.parent.as_ref()
                }) && validate::refusal(self.kind, &object.value).is_none();
            }
        }
        Ok((old, new))
    }

    /// Makes all writes, adds those that succeeded to `written`, and returns the others.
    async fn write(
        &self,
        comparison: &Comparison<'_>,
        old: &Inventory,
        written: &mut Tally,
    ) -> Vec<(String, Refusal)> {
        let mut done = 0;
        let mut refused = Vec::new();
        for step in comparison.writes.chunk_by(|a, b| a.step() == b.step()) {
            let sent = stream::iter(step).map(|write| async move {
                if comparison.implied.contains(write.name) {
                    return (write, Ok(()));
                }
                let request = request(self.kind, write);
                let response = self.new.send(&request).await;
                (
                    write,
                    response.and_then(|response| self.check_id(write, &response.body)),
                )
            });
            let mut sent = sent.buffer_unordered(WRITES_AT_ONCE);
            while let Some((write, result)) = sent.next().await {
                match result {
                    Ok(()) => {
                        done += 1;
                        add(written, write, old);
                        if let Action::Create(object) = write.action
                            && let Some(warning) = catalog::renaming_warning(&object.value)
                        {
                            self.observer.note(&warning);
                        }
                    }
                    Err(refusal) => refused.push((write.name.to_owned(), refusal)),
                }
                let total = comparison.writes.len() - refused.len();
                self.observer.progress(self.kind, done, total);
            }
        }
        refused
    }

    /// Checks that a new prepared query has kept its ID.
    fn check_id(&self, write: &Write<'_>, response: &[u8]) -> Result<(), Refusal> {
        let (Kind::Queries, Action::Create(query)) = (self.kind, write.action) else {
            return Ok(());
        };
        let created = serde_json::from_slice(response).unwrap_or_default();
        match text(&created, "ID") {
            id if id == query.id => Ok(()),
            id if self.prunes => {
                let warning = format!(
                    "Warning: the query {} has the ID {id} instead of {}",
                    write.name, query.id
                );
                self.observer.note(&warning);
                Ok(())
            }
            id => Err(Refusal::lasting(format!(
                "the new cluster gave the query another ID, {id}"
            ))),
        }
    }
}

/// Counts a write, unless its object counts as failed.
fn add(tally: &mut Tally, write: &Write<'_>, old: &Inventory) {
    if old
        .impossible
        .iter()
        .any(|omission| omission.name == write.name)
    {
        return;
    }
    let names = match write.action {
        Action::Create(_) => &mut tally.created,
        Action::Change { .. } => &mut tally.changed,
        Action::Delete(_) => &mut tally.deleted,
    };
    names.push(write.name);
}

/// Adds the failed, omitted and unchanged objects to a tally of writes.
fn summarize(
    written: Tally,
    old: &Inventory,
    comparison: &Comparison<'_>,
    refused: &[(String, Refusal)],
) -> Tally {
    let mut tally = written;
    tally.failed.clone_from(&old.impossible);
    tally
        .failed
        .extend(refused.iter().map(|(name, refusal)| Omission {
            name: name.clone(),
            reason: refusal.reason.clone(),
        }));

    tally.left_out.clone_from(&old.left_out);
    tally
        .left_out
        .extend(comparison.diverged.iter().map(|name| Omission {
            name: (*name).to_owned(),
            reason: "the new cluster has changed this object since it was copied".to_owned(),
        }));
    tally.only_new.extend(comparison.only_new.iter().copied());
    // Objects that earlier rounds wrote count as written, although they are equal by now.
    let is_of_old = |(name, _): &&(String, Refusal)| old.objects.contains_key(name);
    let in_part = old.impossible.iter();
    let in_part = in_part
        .filter(|omission| old.objects.contains_key(&omission.name))
        .count();
    let others = refused.iter().filter(is_of_old).count() + comparison.diverged.len() + in_part;
    tally.same = (old.objects.len()).saturating_sub(tally.copied() + others);
    tally
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn object_deletion_is_propagated_after_a_partly_failed_copy() {
        let mut last = LastCopy::default();
        let nothing = Inventory::default();
        let mut token = Inventory::default();
        token.objects.insert("token".to_owned(), Object::default());
        for (new, deletions) in [(&nothing, 0), (&token, 1)] {
            last.attempt(&compare(None, &token, &nothing).writes, &token);
            last.recover(new);
            let writes = compare(Some(&last.inventory), &nothing, &token).writes;
            assert_eq!(writes.len(), deletions);
        }
    }

    #[test]
    fn summary_counts_every_object_of_the_old_cluster_once() {
        let names = ["created", "earlier", "kept", "refused", "same"];
        let mut old = Inventory::default();
        for name in names {
            old.objects.insert(name.to_owned(), Object::default());
        }
        old.leave_out("out", "on purpose");
        let comparison = Comparison {
            diverged: vec!["kept"],
            ..Comparison::default()
        };
        let mut written = Tally::default();
        written.created.extend(["created", "earlier"]);
        written.deleted.push("deleted");
        let refusal = |name: &str| {
            let reason = "no".to_owned();
            let is_outage = false;
            (name.to_owned(), Refusal { reason, is_outage })
        };
        let refused = [refusal("refused"), refusal("deletion")];
        let tally = summarize(written, &old, &comparison, &refused);
        assert_eq!((tally.same, tally.present()), (1, 3));
        assert_eq!((tally.left_out.len(), tally.failed.len()), (2, 2));
    }
}
