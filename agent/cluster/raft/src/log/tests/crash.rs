//! Crash tests: the power fails after every single disk operation, and the log is opened again.
//!
//! A script of random operations runs against the log and against a model, which records the expected state after each
//! record. After a crash, the log must have the state after one of these records, and not an older one than the last
//! acknowledged one. The state that is found when the log is opened must be durable.

use super::*;

/// The state of a log.
#[derive(Debug, Clone, Default, PartialEq)]
struct Model {
    vote: Option<Vote>,
    committed: Option<LogId>,
    last: Option<LogId>,
    purged: Option<LogId>,
    entries: Vec<Entry>,
}

impl Model {
    async fn of(store: &LogStore) -> Self {
        let entries = all(store).await;
        let index = store.shared().index();
        let state = index.state().clone();
        Self {
            vote: state.vote,
            committed: state.committed,
            last: state.last,
            purged: state.purged,
            entries,
        }
    }

    fn next_index(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    /// The log id at `index`, of an entry or the last purged one.
    fn log_id(&self, index: u64) -> Option<LogId> {
        let entries = self.entries.iter().map(|entry| entry.log_id);
        entries
            .chain(self.purged)
            .find(|log_id| log_id.index == index)
    }
}

/// The states that a log may have after a crash.
struct Expected {
    /// The state after each record.
    states: Vec<Model>,
    /// Position of the last acknowledged state. Earlier ones are not allowed.
    acknowledged: usize,
}

impl Expected {
    fn starting_with(model: Model) -> Self {
        Self {
            states: vec![model],
            acknowledged: 0,
        }
    }

    fn latest(&self) -> &Model {
        self.states.last().unwrap()
    }

    fn push(&mut self, change: impl FnOnce(&mut Model)) {
        let mut next = self.latest().clone();
        change(&mut next);
        self.states.push(next);
    }

    fn acknowledge(&mut self) {
        self.acknowledged = self.states.len() - 1;
    }

    fn check(&self, found: &Model, context: &str) {
        let allowed = &self.states[self.acknowledged..];
        assert!(
            allowed.contains(found),
            "{context}: found {found:#?}\nwhich is none of the {} allowed states; the first of them is {:#?}",
            allowed.len(),
            allowed[0]
        );
    }
}

/// Runs random operations until one fails, then closes the log.
async fn run_script(
    mut store: LogStore,
    disk: &MemoryDisk,
    options: &Options,
    expected: &mut Expected,
    random: &SeededRandom,
) -> io::Result<()> {
    let Model { vote, last, .. } = expected.latest();
    let voted_term = vote.map_or(0, |vote| vote.leader_id.term);
    let mut term = 1 + voted_term.max(last.map_or(0, |last| last.leader_id.term));
    for _ in 0..STEPS {
        match random.below(16) {
            0..8 => append_some(&mut store, expected, random, term).await?,
            8 => {
                term += 1;
                let vote = Vote::new(term, random.below(3));
                expected.push(|model| model.vote = Some(vote));
                store.save_vote(&vote).await?;
                expected.acknowledge();
            }
            9..11 => {
                let committed = expected.latest().last;
                expected.push(|model| model.committed = committed);
                store.save_committed(committed).await?;
            }
            11..13 => {
                let model = expected.latest();
                // Raft never truncates a committed entry.
                let low = model.purged.max(model.committed).map_or(0, |id| id.index);
                let index = low + random.below(model.next_index().saturating_sub(low));
                if let Some(after) = model.log_id(index) {
                    expected.push(|model| {
                        model.entries.retain(|entry| entry.log_id.index <= index);
                        model.last = Some(after);
                    });
                    store.truncate_after(Some(after)).await?;
                    term += 1;
                }
            }
            13..15 => {
                let model = expected.latest();
                let low = model.purged.map_or(0, |purged| purged.index);
                let index = low + random.below(model.next_index().saturating_sub(low));
                if let Some(upto) = model.log_id(index) {
                    expected.push(|model| {
                        model.entries.retain(|entry| entry.log_id.index > index);
                        model.purged = Some(upto);
                    });
                    store.purge(upto).await?;
                }
            }
            _ => {
                store.close().await;
                store = open(disk, options).map_err(io::Error::from)?;
                expected.acknowledge();
            }
        }
    }
    store.close().await;
    match store.metrics().failure {
        None => expected.acknowledge(),
        Some(failure) => return Err(io::Error::other(failure)),
    }
    Ok(())
}

/// Payload lengths whose records are multiples of the shortest record. The remains of a torn write then often start
/// where a later record ends.
const LENGTHS: [usize; 4] = [6, 30, 54, 246];

/// Submits one to three appends of one to four entries each, and waits for all.
async fn append_some(
    store: &mut LogStore,
    expected: &mut Expected,
    random: &SeededRandom,
    term: u64,
) -> io::Result<()> {
    let mut waiting = Vec::new();
    for _ in 0..=random.below(3) {
        let start = expected.latest().next_index();
        let entries: Vec<Entry> = (start..=start + random.below(4))
            .map(|index| entry(term, index, LENGTHS[random.below(4) as usize]))
            .collect();
        for entry in &entries {
            expected.push(|model| {
                model.entries.push(entry.clone());
                model.last = Some(entry.log_id);
            });
        }
        let (result, receiver) = submit(store, entries).await;
        result?;
        waiting.push((expected.states.len() - 1, receiver));
    }
    for (state, receiver) in waiting {
        receiver.await.expect("every callback is called")?;
        expected.acknowledged = expected.acknowledged.max(state);
    }
    Ok(())
}

const STEPS: usize = 25;

/// Chooses the segment size by seed. Small segments roll over often; in larger ones, a torn batch spans many sectors.
fn options_of(seed: u64) -> Options {
    options(if seed.is_multiple_of(2) { 1024 } else { 8192 })
}

/// Cuts the power after `operations` disk operations of the script of `seed`, checks the state of the log, and repeats the check
/// after further power losses. Returns whether the script ended before the first power loss.
async fn crash_once(seed: u64, operations: u64, keep: Keep<'_>, context: &str) -> bool {
    let options = &options_of(seed);
    let reopen = |disk: &MemoryDisk| {
        open(disk, options).unwrap_or_else(|error| panic!("{context}: {error}"))
    };
    let disk = MemoryDisk::new();
    disk.cut_power_after(operations);
    let mut expected = Expected::starting_with(Model::default());
    let random = SeededRandom::new(seed);
    let ended = match open(&disk, options) {
        Ok(store) => run_script(store, &disk, options, &mut expected, &random)
            .await
            .is_ok(),
        Err(_) => false,
    };
    disk.crash(keep);
    let mut store = reopen(&disk);
    let found = Model::of(&store).await;
    expected.check(&found, context);

    // The state that was found must survive another power loss, and so must the next acknowledged entries.
    let mut expected = Expected::starting_with(found);
    if operations.is_multiple_of(2) {
        append_some(&mut store, &mut expected, &random, 1_000)
            .await
            .unwrap();
    }
    disk.crash(Keep::Nothing);
    let store = reopen(&disk);
    expected.check(&Model::of(&store).await, context);

    // Lost records do not reappear after further power losses.
    let mut expected = Expected::starting_with(Model::of(&store).await);
    disk.cut_power_after(random.below(40));
    let _ = run_script(store, &disk, options, &mut expected, &random).await;
    for _ in 0..3 {
        disk.crash(Keep::Torn(&random));
        let mut store = reopen(&disk);
        let found = Model::of(&store).await;
        expected.check(&found, context);
        expected = Expected::starting_with(found);
        disk.cut_power_after(random.below(4));
        let _ = append_some(&mut store, &mut expected, &random, 2_000).await;
    }
    ended
}

/// Seeds of the scripts. `LOG_CRASH_SEEDS` sets their number, for example 1000 for a long run.
fn seeds() -> std::ops::Range<u64> {
    let count = std::env::var("LOG_CRASH_SEEDS").ok();
    0..count.and_then(|seeds| seeds.parse().ok()).unwrap_or(4)
}

/// Crashes each script after each of its operations, `variants` times with different random numbers.
fn crash_everywhere(variants: u64, keep: impl for<'a> Fn(&'a SeededRandom) -> Keep<'a>) {
    for seed in seeds() {
        let mut operations = 0;
        let mut ended = false;
        while !ended {
            for variant in 0..variants {
                let random = SeededRandom::new(seed * 1_000_000 + operations * 100 + variant);
                let context = format!("seed {seed}, operation {operations}, variant {variant}");
                // Each run has its own runtime, so that the writer tasks of crashed disks end.
                ended = run(crash_once(seed, operations, keep(&random), &context));
            }
            operations += 1;
        }
        assert!(operations > 20, "the script of seed {seed} is too short");
    }
}

#[test]
fn acknowledged_records_survive_a_power_loss() {
    crash_everywhere(1, |_| Keep::Nothing);
}

#[test]
fn acknowledged_records_survive_a_killed_process_and_a_later_power_loss() {
    crash_everywhere(1, |_| Keep::Everything);
}

#[test]
#[ignore = "make test-e2e"]
fn acknowledged_records_survive_torn_writes() {
    crash_everywhere(4, |random| Keep::Torn(random));
}
