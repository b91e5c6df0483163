//! Copies the key/value store in pieces, so that memory does not depend on the size of all values.

use std::cell::RefCell;
use std::collections::BTreeMap;

use agent_client::Response;
use futures::stream::LocalBoxStream;
use futures::{StreamExt as _, stream};
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::request::Request;
use crate::side::{ReadOnly, Refusal, Target};
use crate::{Error, Kind, Names, Observer, Omission, Side, Tally, sessions};
use pair::{Batch, Copied, Pair, addressable_part, batches, compare, deletions, path};
use pieces::{Piece, pieces};

pub(crate) mod pair;
mod pieces;

/// Maximum number of keys that one request reads.
const PIECE_KEYS_MAX: usize = 512;
/// Maximum size of the response to a read of several keys. A larger piece is split.
const PIECE_BYTES_MAX: usize = 8 << 20;
/// Number of pieces that are processed concurrently.
const PIECES_AT_ONCE: usize = 4;
/// Number of transactions of a piece that are sent concurrently.
const BATCHES_AT_ONCE: usize = 4;
/// Number of small requests that are sent concurrently.
const SMALL_REQUESTS_AT_ONCE: usize = 16;
/// Maximum number of attempts to look up the session that locks a key. The session may end before each lookup.
const SESSION_LOOKUPS_MAX: usize = 5;
/// The placeholder content hash for a key that has no copy in the new cluster.
const NOT_COPIED: u64 = 0;

/// The key/value stores of both sides, below a prefix.
pub(crate) struct Keys<'a> {
    pub(crate) old: &'a ReadOnly,
    pub(crate) new: &'a Target,
    pub(crate) prefix: &'a str,
    /// Whether later changes are copied too. Marks (content hashes) are kept only then, because they need memory for every key.
    pub(crate) is_followed: bool,
    pub(crate) prunes: bool,
    pub(crate) is_preview: bool,
    pub(crate) observer: &'a dyn Observer,
}

/// The sorted keys of both sides, and which of them differ.
#[derive(Default)]
pub(crate) struct Plan {
    old: Vec<String>,
    new: Vec<String>,
    /// The pieces that have to be written.
    open: Vec<Piece>,
    /// The tally of the pieces that need no write.
    done: Tally,
    /// The marks (content hashes) of the keys that need no write.
    marks: Vec<(String, u64)>,
    /// Index of the old side's list.
    index: u64,
}

/// The state of the last copy of the keys.
#[derive(Default)]
pub(crate) struct LastCopy {
    pub(crate) marks: Copied,
    /// Index of the old side before it was read.
    pub(crate) index: u64,
    /// The content hashes of the values that an unfinished update may have written, by key; [`NOT_COPIED`] for a deletion.
    attempted: RefCell<Copied>,
}

impl LastCopy {
    fn attempt_deletions(&self, keys: &[String]) {
        let marks = keys.iter().map(|key| (key.clone(), NOT_COPIED));
        self.attempted.borrow_mut().extend(marks);
    }
}

/// Whether differences are only counted, or also written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    Compare,
    Write,
}

/// The result of reading a piece.
enum Entries {
    Read(Vec<Pair>),
    /// The response exceeds [`PIECE_BYTES_MAX`].
    TooLarge,
    /// The name is refused in a URL, and there is no shorter prefix that can be read instead.
    Refused(Side),
}

/// The result of processing a piece.
#[derive(Default)]
struct Visited {
    tally: Tally,
    marks: Vec<(String, u64)>,
}

impl Keys<'_> {
    /// Compares both sides. If a copy follows, values are read only for pieces in which both sides have keys.
    pub(crate) async fn plan(&self) -> Result<(Tally, Plan), Error> {
        let (old, index) = list(self.old, self.prefix).await?;
        let (mut new, _) = list(self.new.reader(), self.prefix).await?;
        // For the prefix `a//`, an agent lists the keys below `a/` if nothing matches. Those keys must not be pruned.
        new.retain(|key| key.starts_with(self.prefix));
        let mut plan = Plan {
            old,
            new,
            index,
            ..Plan::default()
        };
        let mut tally = Tally {
            is_plan: true,
            ..Tally::default()
        };

        let is_shared = |piece: &Piece| {
            self.is_preview || has_keys_of(&plan.new, piece.name(&plan.old), piece.is_tree())
        };
        let (shared, absent): (Vec<_>, Vec<_>) = pieces(&plan.old, PIECE_KEYS_MAX)
            .into_iter()
            .partition(is_shared);
        for piece in &absent {
            let keys = &plan.old[piece.range.clone()];
            tally.created.extend(keys.iter().map(String::as_str));
        }

        let mut visits = self.visits(&plan.old, shared, None, Task::Compare);
        let mut open = absent;
        let mut done = Tally::default();
        let mut marks = Vec::new();
        let mut tallies = BTreeMap::new();
        while let Some((piece, visited)) = visits.next().await {
            let visited = visited?;
            let position = piece.range.start;
            match visited.tally.writes() {
                0 => {
                    done.append(visited.tally.clone());
                    marks.extend(visited.marks);
                }
                _ => open.push(piece),
            }
            tallies.insert(position, visited.tally);
        }
        drop(visits);
        // A tally names only its first keys, and those must not depend on which response arrives first.
        for found in tallies.into_values() {
            tally.append(found);
        }

        self.count_surplus(&mut tally, &plan.new, &plan.old);
        plan.open = open;
        plan.done = done;
        plan.marks = marks;
        Ok((tally, plan))
    }

    /// Writes the differences that a plan found.
    pub(crate) async fn copy(&self, plan: Plan) -> Result<(Tally, LastCopy), Error> {
        let mut tally = plan.done;
        let mut marks = Copied::from_iter(plan.marks);
        let mut visits = self.visits(&plan.old, plan.open, None, Task::Write);
        while let Some((_, visited)) = visits.next().await {
            let visited = visited?;
            tally.append(visited.tally);
            marks.extend(visited.marks);
        }
        drop(visits);

        if self.prunes {
            let surplus: Vec<_> = plan
                .new
                .iter()
                .filter(|key| plan.old.binary_search(key).is_err())
                .collect();
            for request in deletions(&surplus) {
                self.new.send(&request).await?;
            }
        }

        self.count_surplus(&mut tally, &plan.new, &plan.old);
        let last = LastCopy {
            marks,
            index: plan.index,
            ..LastCopy::default()
        };
        Ok((tally, last))
    }

    /// Counts the keys that only the new side has.
    fn count_surplus(&self, tally: &mut Tally, new: &[String], old: &[String]) {
        let names = if self.prunes {
            &mut tally.deleted
        } else {
            &mut tally.only_new
        };
        names.append(missing(new, old));
    }

    /// Copies the old side's changes since the last copy. With `is_complete`, every value is read again.
    pub(crate) async fn update(
        &self,
        last: &mut LastCopy,
        is_complete: bool,
    ) -> Result<Tally, Error> {
        self.recover(last).await?;
        let (old, index) = list(self.old, self.prefix).await?;
        // A lower index means that the old cluster was restored from a snapshot, so its missing keys are not treated as
        // deletions. Consul's index for a prefix also decreases when old tombstones are reaped. That is harmless: all keys are
        // read again, and nothing changes.
        let is_restored = index < last.index;

        let gone = last
            .marks
            .keys()
            .filter(|key| old.binary_search(key).is_err());
        let gone: Vec<String> = gone.cloned().collect();
        last.attempt_deletions(&gone);
        let mut tally = if is_restored {
            Tally::default()
        } else {
            self.delete(&gone, &last.marks).await?
        };
        for key in &gone {
            last.marks.remove(key);
        }

        let mut changed = pieces(&old, PIECE_KEYS_MAX);
        if !is_complete && !is_restored {
            changed = self.changed_since(last.index, &old, changed).await?;
            let read: usize = changed.iter().map(|piece| piece.range.len()).sum();
            tally.same += old.len() - read;
        }

        let mut marks = Vec::new();
        let mut visits = self.visits(&old, changed, Some(&*last), Task::Write);
        while let Some((_, visited)) = visits.next().await {
            let visited = visited?;
            tally.append(visited.tally);
            marks.extend(visited.marks);
        }
        drop(visits);

        last.marks.extend(marks);
        last.index = index;
        last.attempted.get_mut().clear();
        Ok(tally)
    }

    /// Records the writes of a failed update that reached the new side, so that later changes to those keys are followed.
    async fn recover(&self, last: &mut LastCopy) -> Result<(), Error> {
        for (key, mark) in last.attempted.get_mut().iter() {
            let name = std::slice::from_ref(key);
            let piece = pieces(name, 1).remove(0);
            if let Entries::Read(pairs) = read(self.new.reader(), name, &piece).await? {
                let there = pairs.iter().find(|pair| pair.key == *key);
                if there.map_or(NOT_COPIED, Pair::mark) == *mark {
                    last.marks.insert(key.clone(), *mark);
                }
            }
        }
        last.attempted.get_mut().clear();
        Ok(())
    }

    /// The pieces in which something was written or deleted after an index.
    async fn changed_since(
        &self,
        since: u64,
        keys: &[String],
        pieces: Vec<Piece>,
    ) -> Result<Vec<Piece>, Error> {
        let index = |piece: Piece| async move {
            let query = if piece.is_tree() { "?keys" } else { "" };
            let path = format!("{}{query}", path(piece.name(keys)));
            let index = self.old.get(&path).await?.index();
            Ok::<_, Error>((piece, index))
        };
        let mut indexes = stream::iter(pieces)
            .map(index)
            .buffer_unordered(SMALL_REQUESTS_AT_ONCE);
        let mut changed = Vec::new();
        while let Some(looked) = indexes.next().await {
            let (piece, index) = looked?;
            if index.is_none_or(|index| index > since) {
                changed.push(piece);
            }
        }
        Ok(changed)
    }

    /// Processes several pieces concurrently.
    fn visits<'s>(
        &'s self,
        keys: &'s [String],
        pieces: Vec<Piece>,
        last: Option<&'s LastCopy>,
        task: Task,
    ) -> LocalBoxStream<'s, (Piece, Result<Visited, Error>)> {
        let total: usize = pieces.iter().map(|piece| piece.range.len()).sum();
        let mut done = 0;
        let visit = move |piece: Piece| async move {
            let visited = self.visit(keys, piece.clone(), last, task).await;
            (piece, visited)
        };
        let visits = stream::iter(pieces).map(visit);
        let visits = visits.buffer_unordered(PIECES_AT_ONCE);
        let visits = visits.inspect(move |(piece, _)| {
            done += piece.range.len();
            self.observer.progress(Kind::Keys, done, total);
        });
        visits.boxed_local()
    }

    async fn visit(
        &self,
        keys: &[String],
        piece: Piece,
        last: Option<&LastCopy>,
        task: Task,
    ) -> Result<Visited, Error> {
        let copied = last.map(|last| &last.marks);
        let mut visited = Visited::default();
        let mut open = vec![piece];
        while let Some(piece) = open.pop() {
            let old = read(self.old, keys, &piece).await?;
            let new = match copied {
                None => read(self.new.reader(), keys, &piece).await?,
                Some(_) => Entries::Read(Vec::new()),
            };
            let Visited { tally, marks } = &mut visited;
            let (mut old, new) = match (old, new) {
                (Entries::Read(old), Entries::Read(new)) => (old, new),
                (Entries::Refused(side), _) | (_, Entries::Refused(side)) => {
                    let reason = format!(
                        "{side} rejects this key's name in a URL, and the keys with the same prefix are too large to be read together"
                    );
                    let names = keys[piece.range].iter().cloned();
                    tally.failed.extend(names.map(|name| Omission {
                        name,
                        reason: reason.clone(),
                    }));
                    continue;
                }
                _ => {
                    open.extend(piece.split(keys));
                    continue;
                }
            };

            for name in &keys[piece.range] {
                if is_garbled(self.old, name).await? {
                    old.retain(|pair| pair.key != *name);
                    tally.failed.push(Omission {
                        name: name.clone(),
                        reason: "the key's name is not UTF-8: rename the key in the old cluster"
                            .to_owned(),
                    });
                }
            }

            tally.locked += old.iter().filter(|pair| pair.session.is_some()).count();
            let (old, ephemeral) = self.split_ephemeral(old, tally).await?;
            let outdated = |key: &String| {
                let there = new
                    .iter()
                    .find(|pair| pair.key == *key && pair.session.is_none());
                let mark = there
                    .map(Pair::mark)
                    .or_else(|| copied?.get(key).copied())?;
                (mark != NOT_COPIED).then(|| (key.clone(), mark))
            };
            let outdated: Copied = ephemeral.iter().filter_map(outdated).collect();
            let names: Vec<String> = outdated.keys().cloned().collect();

            let differences = compare(old, &new, copied);
            if let Some(last) = last {
                last.attempt_deletions(&names);
                for pairs in [&differences.create, &differences.change] {
                    last.attempted.borrow_mut().extend(marks_of(pairs));
                }
            }
            match task {
                Task::Compare => tally.deleted.extend(names.iter().map(String::as_str)),
                Task::Write => tally.append(self.delete(&names, &outdated).await?),
            }

            marks.extend(ephemeral.into_iter().map(|key| (key, NOT_COPIED)));
            tally.same += differences.same.len();
            marks.extend(differences.same);
            for (pairs, names) in [
                (differences.create, &mut tally.created),
                (differences.change, &mut tally.changed),
            ] {
                let written = match task {
                    Task::Compare => marks_of(&pairs),
                    Task::Write => self.write(pairs, &mut tally.failed).await?,
                };
                names.extend(written.iter().map(|(key, _)| key.as_str()));
                marks.extend(written);
            }
        }
        if !self.is_followed {
            visited.marks = Vec::new();
        }
        Ok(visited)
    }

    /// Separates the entries to copy from ephemeral keys, which are deleted with their session. A copy of those would never be
    /// deleted.
    async fn split_ephemeral(
        &self,
        pairs: Vec<Pair>,
        tally: &mut Tally,
    ) -> Result<(Vec<Pair>, Vec<String>), Error> {
        let mut lasting = Vec::new();
        let mut ephemeral = Vec::new();
        'pairs: for mut pair in pairs {
            for _ in 0..SESSION_LOOKUPS_MAX {
                let ends = match &pair.session {
                    Some(session) => sessions::deletes_keys(self.old, session).await,
                    None => Ok(Some(false)),
                };
                match ends {
                    Ok(Some(false)) => lasting.push(pair),
                    Ok(Some(true)) => {
                        let reason =
                            "the key is deleted when its session ends, and sessions are not copied";
                        tally.left_out.push(Omission {
                            name: pair.key.clone(),
                            reason: reason.to_owned(),
                        });
                        ephemeral.push(pair.key);
                    }
                    // The session has just ended, and has released or deleted the key.
                    Ok(None) => {
                        let path = path(&pair.key);
                        if let Some(current) =
                            rows(self.old, &path, self.old.get(&path).await?)?.0.pop()
                        {
                            pair = current;
                            continue;
                        }
                    }
                    Err(Error::Filtered { .. }) => break,
                    Err(error) => return Err(error),
                }
                continue 'pairs;
            }
            self.observer.note(&format!("Warning: the session of key {} cannot be read without session:read. If the session deletes its keys when it ends, the copied key will remain", pair.key));
            lasting.push(pair);
        }
        Ok((lasting, ephemeral))
    }

    /// Writes entries, and returns the marks (content hashes) of those that were written.
    async fn write(
        &self,
        pairs: Vec<Pair>,
        failed: &mut Vec<Omission>,
    ) -> Result<Vec<(String, u64)>, Error> {
        let sent = stream::iter(batches(pairs)).map(|batch| self.send(batch));
        let mut sent = sent.buffer_unordered(BATCHES_AT_ONCE);
        let mut written = Vec::new();
        while let Some(result) = sent.next().await {
            let (marks, refused) = result?;
            written.extend(marks);
            failed.extend(refused);
        }
        Ok(written)
    }

    async fn send(&self, batch: Batch) -> Result<(Vec<(String, u64)>, Vec<Omission>), Error> {
        if batch.pairs.len() > 1 {
            match self.new.send(&batch.transaction()).await {
                Ok(_) => return Ok((marks_of(&batch.pairs), Vec::new())),
                Err(refusal) if refusal.is_outage => return Err(refusal.into()),
                // The transaction was rejected because of some entry, so write the entries one by one.
                Err(_) => {}
            }
        }
        let mut written = Vec::new();
        let mut refused = Vec::new();
        for pair in batch.pairs {
            match self.send_alone(&pair).await {
                Ok(()) => written.extend(marks_of(&[pair])),
                Err(refusal) if refusal.is_outage => return Err(refusal.into()),
                Err(Refusal { reason, .. }) => refused.push(Omission {
                    name: pair.key,
                    reason,
                }),
            }
        }
        Ok((written, refused))
    }

    /// Writes one entry. Falls back to a transaction if the key is rejected in a URL.
    async fn send_alone(&self, pair: &Pair) -> Result<(), Refusal> {
        let put = pair
            .put()
            .map_err(|error| Refusal::lasting(format!("its value is not valid base64: {error}")))?;
        match self.new.send(&put).await {
            Err(refusal) if !refusal.is_outage && addressable_part(&pair.key) != pair.key => {
                self.new.send(&pair.transaction()).await.map(drop)
            }
            sent => sent.map(drop),
        }
    }

    /// Deletes copies of keys that the old side has deleted, unless the new side has changed them.
    async fn delete(&self, gone: &[String], copied: &Copied) -> Result<Tally, Error> {
        let mut tally = Tally::default();
        let deleted = stream::iter(gone)
            .map(|key| async move { (key, self.delete_one(key, copied.get(key)).await) });
        let mut deleted = deleted.buffer_unordered(SMALL_REQUESTS_AT_ONCE);
        while let Some((key, result)) = deleted.next().await {
            match result? {
                Deletion::Gone => tally.deleted.push(key),
                Deletion::Changed => tally.only_new.push(key),
                Deletion::Rejected { reason } => tally.failed.push(Omission {
                    name: key.clone(),
                    reason,
                }),
            }
        }
        Ok(tally)
    }

    /// Deletes a key if it is an unchanged copy.
    async fn delete_one(&self, key: &str, mark: Option<&u64>) -> Result<Deletion, Error> {
        let path = path(key);
        let response = self.new.reader().get(&path).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(Deletion::Gone);
        }
        if response.status == StatusCode::BAD_REQUEST {
            let reason = format!(
                "{} rejects this key's name in a URL: delete the key from that cluster with a transaction",
                Side::New
            );
            return Ok(Deletion::Rejected { reason });
        }
        let (pairs, _): (Vec<Pair>, u64) = self.new.reader().decode(&path, response)?;
        // A read of a missing `a//b` returns `a/b`.
        let Some(copy) = pairs.first().filter(|pair| pair.key == key) else {
            return Ok(Deletion::Gone);
        };
        if Some(&copy.mark()) != mark || copy.session.is_some() {
            return Ok(Deletion::Changed);
        }
        let path = pair::write_path(key, &format!("cas={}", copy.modify_index));
        let sent = self.new.send(&Request::new(Method::DELETE, path, "")).await;
        match sent {
            Ok(response) if response.body.trim_ascii() == b"true" => Ok(Deletion::Gone),
            Ok(_) => Ok(Deletion::Changed),
            Err(refusal) if refusal.is_outage => Err(refusal.into()),
            Err(Refusal { reason, .. }) => Ok(Deletion::Rejected { reason }),
        }
    }
}

/// The outcome of deleting the copy of a key.
enum Deletion {
    /// The key does not exist any more.
    Gone,
    /// The key stays, because the new side has changed or locked it.
    Changed,
    /// The new side rejected the request.
    Rejected { reason: String },
}

fn marks_of(pairs: &[Pair]) -> Vec<(String, u64)> {
    let marks = pairs.iter().map(|pair| (pair.key.clone(), pair.mark()));
    marks.collect()
}

/// The sorted keys of a cluster that begin with a prefix, and the index of the list.
async fn list(side: &ReadOnly, prefix: &str) -> Result<(Vec<String>, u64), Error> {
    let path = format!("{}?keys", path(prefix));
    let response = side.get(&path).await?;
    let (mut keys, index): (Vec<String>, u64) = rows(side, &path, response)?;
    keys.sort_unstable();
    Ok((keys, index))
}

/// Whether a listed name differs from the real key, because Consul's JSON encoding replaced bytes that are not UTF-8.
async fn is_garbled(side: &ReadOnly, name: &str) -> Result<bool, Error> {
    Ok(name.contains(char::REPLACEMENT_CHARACTER)
        && side.get(&path(name)).await?.status == StatusCode::NOT_FOUND)
}

/// Decodes the rows and the index of a response. An empty KV store responds with 404 and an index. A 404 without an index comes
/// from a proxy, and is an error: treating it as an empty store would delete the copied keys.
fn rows<T: DeserializeOwned>(
    side: &ReadOnly,
    path: &str,
    response: Response,
) -> Result<(Vec<T>, u64), Error> {
    match (response.status, response.index()) {
        (StatusCode::NOT_FOUND, Some(index)) => Ok((Vec::new(), index)),
        _ => side.decode(path, response),
    }
}

/// Reads the entries of a piece.
async fn read(side: &ReadOnly, keys: &[String], piece: &Piece) -> Result<Entries, Error> {
    let name = piece.name(keys);
    let path = path(name);
    let response = if piece.is_tree() {
        side.get_small(&format!("{path}?recurse"), PIECE_BYTES_MAX)
            .await?
    } else {
        Some(side.get(&path).await?)
    };
    match response {
        None => Ok(Entries::TooLarge),
        Some(response)
            if response.status == StatusCode::BAD_REQUEST || response.status.is_redirection() =>
        {
            read_among_others(side, name, piece.is_tree()).await
        }
        Some(response) => rows(side, &path, response).map(|(pairs, _)| Entries::Read(pairs)),
    }
}

/// Reads a piece whose name is rejected or redirected in a URL, by listing its longest accepted prefix.
async fn read_among_others(side: &ReadOnly, name: &str, is_tree: bool) -> Result<Entries, Error> {
    let path = format!("{}?recurse", path(addressable_part(name)));
    let response = side.get_small(&path, PIECE_BYTES_MAX).await?;
    let response = response.filter(|response| response.status != StatusCode::BAD_REQUEST);
    let Some(response) = response else {
        // For a tree, make the caller split the piece, because the individual keys may be readable.
        return Ok(if is_tree {
            Entries::TooLarge
        } else {
            Entries::Refused(side.side())
        });
    };
    let (mut pairs, _): (Vec<Pair>, u64) = rows(side, &path, response)?;
    pairs.retain(|pair| pair.key == name || (is_tree && pair.key.starts_with(name)));
    Ok(Entries::Read(pairs))
}

/// The keys that one sorted list has and another does not.
fn missing(keys: &[String], others: &[String]) -> Names {
    let mut names = Names::default();
    let missing = keys.iter().filter(|key| others.binary_search(key).is_err());
    names.extend(missing.map(String::as_str));
    names
}

/// Whether a sorted list has a key, or a key with this prefix.
fn has_keys_of(keys: &[String], name: &str, is_prefix: bool) -> bool {
    let at = keys.partition_point(|key| key.as_str() < name);
    let found = keys.get(at);
    found.is_some_and(|key| key == name || (is_prefix && key.starts_with(name)))
}

#[cfg(test)]
mod tests;
