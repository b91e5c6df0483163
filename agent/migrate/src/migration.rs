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

/// Shortest time between two updates.
const UPDATE_PAUSE: Duration = Duration::from_secs(1);
/// An update takes at most one part in so many of the time, or both clusters would work for the migration alone.
const UPDATE_SHARE: u32 = 5;
/// Pause after an update failed.
const FAILURE_PAUSE: Duration = Duration::from_secs(5);
/// How often a list is read that does not wait for changes.
const POLL_PAUSE: Duration = Duration::from_secs(10);

/// Tells why the new side would refuse an object, as far as that is known without writing it.
pub type Validate = fn(Kind, &serde_json::Value) -> Option<String>;

/// What is copied.
#[derive(Debug, Clone)]
pub struct Options {
    /// The kinds, in the order of copying.
    pub kinds: Vec<Kind>,
    /// Only keys that begin so.
    pub prefix: String,
    /// Which nodes.
    pub scope: CatalogScope,
    /// Whether [`Migration::follow`] comes after the copy.
    pub follows: bool,
    /// Whether what only the new side has is deleted.
    pub prunes: bool,
    /// Whether global tokens are ignored on both sides.
    pub only_local_tokens: bool,
    /// Whether nothing comes after [`Migration::plan`], which then has to read all keys itself.
    pub is_preview: bool,
    /// For [`Migration::plan`].
    pub validate: Validate,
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
    /// A migration for which nothing was sent yet.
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
    /// What prevents a copy.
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
                "Sessions to end in the new cluster, with their locks: {count}"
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
    /// What ended the copy. It can be started again, and continues.
    pub async fn copy(&mut self) -> Result<Tallies, Error> {
        self.raise_indexes().await;
        if self.ends_sessions() {
            sessions::destroy_all(&self.new).await?;
            // Keys may have ended with them.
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
        // A protocol cannot be taken from a service before its L7 intentions are gone.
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

    /// Copies changes of the old side until `stop` is notified. Then everything is compared once more, and the result of
    /// that returned. Needs [`Options::follows`].
    ///
    /// # Errors
    /// What prevented the last comparison. Earlier errors are reported to the observer, and retried.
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

    /// Whether the sessions of the new side end. Their holders may have released the locks on the other side long ago.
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

    /// Updates these kinds and their dependents. Leaves those that need another update, and returns the pause before it.
    async fn update_changed(&mut self, changed: &mut BTreeSet<Kind>) -> Duration {
        let mut pause = UPDATE_PAUSE;
        for kind in Kind::ALL {
            if !changed.remove(&kind) || !self.options.kinds.contains(&kind) {
                continue;
            }
            match self.update_and_tell(kind).await {
                // A policy that was deleted and created again needs no write, but its tokens have lost it.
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
            validate: self.options.validate,
            observer: self.observer,
        }
    }

    /// What has to be watched to notice every change.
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
                    // A short answer, whose index covers all keys below the prefix.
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
                    // A service that moved to a new agent is no longer copied.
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
                // An answer without a change that came at once: this version does not wait.
                Ok(_) if began.elapsed() < UPDATE_PAUSE => {
                    sleep(POLL_PAUSE).await;
                    return self;
                }
                Ok(_) => {}
                // The update lists these in other ways.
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
    async fn watch_that_fails_is_reported() {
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
