//! Copies everything once, and keeps the copy current.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use crate::catalog::CatalogScope;
use crate::keys::{self, Keys};
use crate::objects::{self, Objects};
use crate::read::{is_unknown_kind, list_path};
use crate::side::{ReadOnly, Target};
use crate::{Error, Kind, Names, Observer, Tallies, Tally, continuity, preflight, sessions};

/// Minimum time between two updates.
const UPDATE_PAUSE: Duration = Duration::from_secs(1);
/// Updates take at most 1/`UPDATE_SHARE` of the time, so that the migration does not saturate both clusters.
const UPDATE_SHARE: u32 = 5;
/// Pause after an update failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// Polling interval for lists that do not support blocking queries.
const POLL_PAUSE: Duration = Duration::from_secs(10);

/// The options of a migration.
#[derive(Debug, Clone)]
pub struct Options {
    /// The kinds, in the order of copying.
    pub kinds: Vec<Kind>,
    /// Only keys with this prefix are copied.
    pub prefix: String,
    /// Which catalog nodes are copied.
    pub scope: CatalogScope,
    /// Whether [`Migration::follow`] comes after the copy.
    pub follows: bool,
    /// Whether objects that exist only on the new side are deleted.
    pub prunes: bool,
    /// Whether global tokens are ignored on both sides.
    pub only_local_tokens: bool,
    /// Whether this is a dry run that ends after [`Migration::plan`], which then has to read all keys itself.
    pub is_preview: bool,
}

/// A migration from one cluster to another.
pub struct Migration<'a> {
    old: ReadOnly,
    new: Target,
    options: Options,
    observer: &'a dyn Observer,
    key_plan: Option<keys::Plan>,
    copied_keys: keys::LastCopy,
    copied: BTreeMap<Kind, objects::LastCopy>,
}

impl<'a> Migration<'a> {
    /// Creates a migration, without sending any request.
    pub fn new(old: ReadOnly, new: Target, options: Options, observer: &'a dyn Observer) -> Self {
        Self {
            old,
            new,
            options,
            observer,
            key_plan: None,
            copied_keys: keys::LastCopy::default(),
            copied: BTreeMap::new(),
        }
    }

    /// Compares both sides, and returns what a copy would write. Writes nothing.
    ///
    /// # Errors
    /// When a preflight check fails or a cluster cannot be read.
    pub async fn plan(&mut self) -> Result<Tallies, Error> {
        let kinds = preflight::check(&self.old, self.new.reader(), &self.options.kinds).await?;
        self.options.kinds = kinds;
        if self.options.kinds.contains(&Kind::Intentions)
            && let Some(warning) = continuity::ca_warning(&self.old, self.new.reader()).await
        {
            self.observer.note(warning);
        }
        if self.ends_sessions() {
            let count = sessions::list(self.new.reader()).await?.len();
            self.observer.note(&format!(
                "Sessions in the new cluster that will be destroyed, releasing their locks: {count}"
            ));
        }

        let mut tallies = Tallies::new();
        for kind in self.options.kinds.clone() {
            let tally = match kind {
                Kind::Keys => {
                    let (tally, plan) = self.keys().plan().await?;
                    self.key_plan = Some(plan);
                    tally
                }
                kind => self.objects(kind).plan().await?,
            };
            tallies.push((kind, tally));
        }
        Ok(tallies)
    }

    /// Copies everything that [`Migration::plan`] found, and returns what was written.
    ///
    /// # Errors
    /// When the copy cannot continue. Running it again resumes it.
    pub async fn copy(&mut self) -> Result<Tallies, Error> {
        self.raise_indexes().await;
        if self.ends_sessions() {
            sessions::destroy_all(&self.new).await?;
            // Discard the plan, because destroying the sessions may have deleted keys.
            self.key_plan = None;
        }

        let mut tallies = Tallies::new();
        for kind in self.options.kinds.clone() {
            let tally = if kind == Kind::Keys {
                let plan = match self.key_plan.take() {
                    Some(plan) => plan,
                    None => self.keys().plan().await?.1,
                };
                let (tally, copied) = self.keys().copy(plan).await?;
                self.copied_keys = copied;
                tally
            } else {
                let (tally, copied) = self.objects(kind).copy(None).await?;
                self.copied.insert(kind, copied);
                tally
            };
            tallies.push((kind, tally));
        }

        // Retry failed config entries now, because a service's protocol cannot be removed until its L7 intentions are gone.
        for (kind, tally) in &mut tallies {
            if self.options.prunes && *kind == Kind::ConfigEntries && !tally.failed.is_empty() {
                let (again, _) = self.objects(*kind).copy(None).await?;
                tally.failed.clear();
                tally.append(Tally {
                    same: 0,
                    only_new: Names::default(),
                    ..again
                });
            }
        }
        Ok(tallies)
    }

    /// Copies changes of the old side until `stop` is notified. Then compares everything once more, and returns the result of
    /// that comparison. Needs [`Options::follows`].
    ///
    /// # Errors
    /// When the final comparison fails. Earlier errors are reported to the observer, and retried.
    pub async fn follow(&mut self, stop: &Notify) -> Result<Tallies, Error> {
        let observer = self.observer;
        let mut watches: FuturesUnordered<_> = self
            .watches()
            .into_iter()
            .map(|watch| watch.next(observer))
            .collect();
        let mut changed = BTreeSet::new();
        let mut next_update = Instant::now();
        loop {
            tokio::select! {
                () = stop.notified() => break,
                Some(watch) = watches.next() => {
                    changed.insert(watch.kind);
                    watches.push(watch.next(observer));
                }
                () = sleep_until(next_update), if !changed.is_empty() => {
                    let began = Instant::now();
                    let pause = self.update_changed(&mut changed).await;
                    let longest = began.elapsed() * (UPDATE_SHARE - 1);
                    next_update = Instant::now() + pause.max(longest);
                }
            }
        }

        self.observer.note("Comparing everything once more");
        self.raise_indexes().await;
        let mut tallies = Tallies::new();
        for kind in self.options.kinds.clone() {
            let tally = self.update(kind, true).await?;
            tallies.push((kind, tally));
        }
        Ok(tallies)
    }

    /// Whether the migration destroys the new cluster's sessions. It does so when it prunes all keys, because the holders may
    /// have released their locks in the old cluster long ago.
    fn ends_sessions(&self) -> bool {
        let Options {
            prunes,
            kinds,
            prefix,
            ..
        } = &self.options;
        *prunes && kinds.contains(&Kind::Keys) && prefix.is_empty()
    }

    async fn raise_indexes(&self) {
        if let Some(warning) = continuity::raise_indexes(&self.old, &self.new).await {
            self.observer.note(&warning);
        }
    }

    /// Updates these kinds and their dependents. Kinds that need another update stay in `changed`. Returns the pause before the
    /// next update.
    async fn update_changed(&mut self, changed: &mut BTreeSet<Kind>) -> Duration {
        let mut pause = UPDATE_PAUSE;
        for kind in Kind::ALL {
            if !changed.remove(&kind) || !self.options.kinds.contains(&kind) {
                continue;
            }
            match self.update_and_tell(kind).await {
                // ACL kinds update their dependents even without writes: a policy that was deleted and recreated is unchanged,
                // but its tokens have lost the link.
                Ok(0) if !kind.is_acl() => {}
                Ok(_) => changed.extend(kind.dependents()),
                Err(error) => {
                    self.observer.note(&format!("{error}; trying again"));
                    changed.insert(kind);
                    pause = FAILURE_PAUSE;
                }
            }
        }
        pause
    }

    /// Updates a kind, and returns the number of writes.
    async fn update_and_tell(&mut self, kind: Kind) -> Result<usize, Error> {
        let tally = self.update(kind, false).await?;
        for failure in &tally.failed {
            let kind = kind.name();
            let name = &failure.name;
            let reason = &failure.reason;
            self.observer.note(&format!("{kind} {name}: {reason}"));
        }
        if tally.writes() > 0 {
            self.observer.note(&format!(
                "{}: {} created, {} changed, {} deleted",
                kind.objects(),
                tally.created.count,
                tally.changed.count,
                tally.deleted.count
            ));
        }
        Ok(tally.writes())
    }

    async fn update(&mut self, kind: Kind, is_complete: bool) -> Result<Tally, Error> {
        if kind == Kind::Keys {
            let mut copied = std::mem::take(&mut self.copied_keys);
            let result = self.keys().update(&mut copied, is_complete).await;
            self.copied_keys = copied;
            return result;
        }
        let mut copied = self.copied.remove(&kind).unwrap_or_default();
        let result = self.objects(kind).update(&mut copied).await;
        self.copied.insert(kind, copied);
        result
    }

    fn keys(&self) -> Keys<'_> {
        Keys {
            old: &self.old,
            new: &self.new,
            prefix: &self.options.prefix,
            is_followed: self.options.follows,
            prunes: self.options.prunes,
            is_preview: self.options.is_preview,
            observer: self.observer,
        }
    }

    fn objects(&self, kind: Kind) -> Objects<'_> {
        Objects {
            old: &self.old,
            new: &self.new,
            kind,
            scope: self.options.scope,
            prunes: self.options.prunes,
            only_local_tokens: self.options.only_local_tokens,
            follows_agents_only: self.options.follows
                && self.options.scope == CatalogScope::All
                && self.options.kinds == [Kind::Nodes],
            observer: self.observer,
        }
    }

    /// The watches that are needed to notice every change.
    fn watches(&self) -> Vec<Watch> {
        let mut watches = Vec::new();
        let mut watch = |side: &ReadOnly, kind, path: &str| {
            watches.push(Watch {
                side: side.clone(),
                kind,
                path: path.to_owned(),
                index: 0,
            });
        };
        for kind in self.options.kinds.iter().copied() {
            match kind {
                Kind::Keys => {
                    // This query has a small response, and its index covers all keys below the prefix.
                    let path = keys::pair::path(&self.options.prefix);
                    watch(&self.old, kind, &format!("{path}?keys&separator=/"));
                }
                Kind::Nodes => {
                    for path in [
                        list_path(kind),
                        "/v1/catalog/services",
                        "/v1/health/state/any",
                    ] {
                        watch(&self.old, kind, path);
                    }
                    // Also watch the new cluster, because a service must no longer be copied once it has moved to a new agent.
                    if self.options.scope == CatalogScope::All {
                        watch(self.new.reader(), kind, "/v1/catalog/services");
                        watch(self.new.reader(), kind, "/v1/health/state/any");
                    }
                }
                _ => watch(&self.old, kind, list_path(kind)),
            }
        }
        watches
    }
}

/// A list that is watched for changes.
struct Watch {
    side: ReadOnly,
    kind: Kind,
    path: String,
    /// Index of the last answer.
    index: u64,
}

impl Watch {
    /// Waits for the next change. Reports the start and the end of each outage.
    async fn next(mut self, observer: &dyn Observer) -> Self {
        let mut is_failing = false;
        loop {
            let began = Instant::now();
            let result = self.side.next_index(&self.path, self.index).await;
            if result.is_ok() && std::mem::take(&mut is_failing) {
                observer.note(&format!("Following {} again", self.kind.name()));
            }
            match result {
                Ok(index) if index != self.index => {
                    self.index = index;
                    return self;
                }
                // The query returned immediately without a change, so this version does not block on it. Poll instead.
                Ok(_) if began.elapsed() < UPDATE_PAUSE => {
                    sleep(POLL_PAUSE).await;
                    return self;
                }
                Ok(_) => {}
                // This version cannot list the kind at this path. Poll instead; the update uses other endpoints.
                Err(error) if is_unknown_kind(&error) => {
                    sleep(POLL_PAUSE).await;
                    return self;
                }
                Err(error) => {
                    if !std::mem::replace(&mut is_failing, true) {
                        let kind = self.kind.name();
                        observer.note(&format!(
                            "Warning: cannot follow {kind}: {error}; trying again"
                        ));
                    }
                    sleep(FAILURE_PAUSE).await;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::Side;
    use agent_client::Client;
    use agent_env::SeededRandom;
    use agent_testing::ScriptedServer;

    impl Observer for Notify {
        fn progress(&self, _: Kind, _: usize, _: usize) {}
        fn note(&self, _: &str) {
            self.notify_one();
        }
    }

    #[tokio::test]
    async fn failing_blocking_query_is_reported_to_the_observer() {
        let server = ScriptedServer::start(&[(403, "ACL not found"), (200, "[]")]).await;
        let client = Client::new(&server.address).expect("an address");
        let watch = Watch {
            side: ReadOnly::new(client, Side::Old, Arc::new(SeededRandom::new(1))),
            kind: Kind::Tokens,
            path: list_path(Kind::Tokens).to_owned(),
            index: 0,
        };
        let noted = Notify::new();
        tokio::select! {
            () = noted.notified() => {}
            _ = watch.next(&noted) => panic!("the error was not reported"),
        }
    }
}
