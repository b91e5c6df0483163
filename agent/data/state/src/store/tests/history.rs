use super::*;

fn entry(event: HistoryEvent, raft_id: u64) -> HistoryEntry {
    HistoryEntry {
        unix_ms: 5,
        event,
        raft_id,
        node: format!("s{raft_id}"),
        text: "something happened".to_owned(),
        evidence: String::new(),
        index: 0,
    }
}

impl Fixture {
    fn happened(&mut self, event: HistoryEvent, raft_id: u64) {
        let entry = Box::new(entry(event, raft_id));
        assert_eq!(self.apply(Command::History(entry)), Outcome::Done);
    }

    fn marked(&mut self, raft_id: u64, evidence: String) {
        let entry = HistoryEntry {
            evidence,
            ..entry(HistoryEvent::Voter, raft_id)
        };
        assert_eq!(self.apply(Command::History(Box::new(entry))), Outcome::Done);
    }

    /// Records these stages of server 2, 150 times.
    fn cycle(&mut self, stages: [RunStage; 2]) {
        for generation in 0..150 {
            for stage in stages {
                let run = ServerRun {
                    generation,
                    stage,
                    release: String::new(),
                };
                self.marked(2, run.evidence());
            }
        }
    }

    /// Records a formation, a join and an outage. Returns the history.
    fn begin_history(&mut self) -> Vec<Arc<HistoryEntry>> {
        self.happened(HistoryEvent::FormedAlone, 1);
        self.happened(HistoryEvent::Joined, 2);
        self.happened(HistoryEvent::Voter, 2);
        let since_unix_ms = Some(1);
        self.marked(2, Outage { since_unix_ms }.evidence());
        self.store.history().to_vec()
    }

    fn events(&self) -> Vec<(HistoryEvent, u64)> {
        let entries = self.store.history().iter();
        entries.map(|entry| (entry.event, entry.raft_id)).collect()
    }
}

#[test]
fn entries_are_kept_in_order_with_their_log_index() {
    let mut f = Fixture::new();
    assert_eq!(f.shown(&Query::History), 1);
    f.happened(HistoryEvent::FormedAlone, 1);
    f.set("k", "v");
    f.happened(HistoryEvent::Joined, 2);
    let Answer::History(entries) = f.store.query(&Query::History) else {
        panic!("not a history");
    };
    let indexes: Vec<u64> = entries.iter().map(|entry| entry.index).collect();
    assert_eq!(indexes, [1, 3]);
    assert_eq!(f.changed(&Query::History), 3);
    let wanted = [(HistoryEvent::FormedAlone, 1), (HistoryEvent::Joined, 2)];
    assert_eq!(f.events(), wanted);
}

#[test]
fn leader_changes_do_not_evict_other_entries() {
    let mut f = Fixture::new();
    f.happened(HistoryEvent::FormedAlone, 1);
    f.happened(HistoryEvent::Joined, 2);
    for round in 0..400 {
        f.happened(HistoryEvent::Leader, 1 + round % 2);
    }
    let events = f.events();
    assert_eq!(events.len(), 52);
    assert_eq!(events[1], (HistoryEvent::Joined, 2));
    assert_eq!(events[51], (HistoryEvent::Leader, 2));
}

#[test]
fn entries_about_cluster_formation_and_current_servers_survive_server_churn() {
    let mut f = Fixture::new();
    f.happened(HistoryEvent::FormedAlone, 1);
    f.happened(HistoryEvent::Joined, 2);
    f.happened(HistoryEvent::Voter, 2);
    f.happened(HistoryEvent::Left, 1);
    f.happened(HistoryEvent::BootstrapEnded, 1);
    f.happened(HistoryEvent::Leader, 2);
    for id in 100..300 {
        f.happened(HistoryEvent::Joined, id);
        f.happened(HistoryEvent::Removed, id);
    }
    let events = f.events();
    assert_eq!(events.len(), 200);
    let first = [
        (HistoryEvent::FormedAlone, 1),
        (HistoryEvent::Voter, 2),
        (HistoryEvent::Left, 1),
        (HistoryEvent::BootstrapEnded, 1),
        (HistoryEvent::Leader, 2),
    ];
    assert_eq!(events[..5], first);
    assert_eq!(events[199], (HistoryEvent::Removed, 299));
}

#[test]
fn restarts_evict_neither_joins_nor_outages_and_crashes_evict_no_joins() {
    let mut f = Fixture::new();
    f.store.tables.writes.era = Some(1);
    let first = f.begin_history();

    f.cycle([RunStage::Stopped, RunStage::Running]);
    assert_eq!(f.store.history()[..4], first);
    let oldest_run = f.store.history()[4].run().unwrap();
    assert_eq!(oldest_run.stage, RunStage::Stopped, "evicted in pairs");

    f.cycle([RunStage::Failed, RunStage::Running]);
    assert_eq!(f.store.history()[..3], first[..3]);
    assert!(f.store.history().len() <= 200);
}

#[test]
fn server_that_keeps_rejoining_evicts_no_entries_of_other_servers() {
    let mut f = Fixture::new();
    f.store.tables.writes.era = Some(1);
    let first = f.begin_history();
    for _ in 0..100 {
        for event in [
            HistoryEvent::Joined,
            HistoryEvent::Voter,
            HistoryEvent::Removed,
        ] {
            f.happened(event, 3);
        }
    }
    assert_eq!(f.store.history()[..4], first);
}

#[test]
fn departure_is_kept_while_earlier_entries_show_its_server() {
    let mut f = Fixture::new();
    f.store.tables.writes.era = Some(1);
    f.begin_history();
    f.happened(HistoryEvent::Removed, 2);
    for id in 100..300 {
        f.happened(HistoryEvent::Joined, id);
        f.happened(HistoryEvent::Removed, id);
    }
    assert!(f.events().contains(&(HistoryEvent::Removed, 2)));
}

#[test]
fn oldest_entry_is_evicted_until_the_first_write_with_an_id() {
    let mut f = Fixture::new();
    let first = f.begin_history();
    f.cycle([RunStage::Stopped, RunStage::Running]);

    let history = f.store.history();
    assert_eq!((history.len(), &history[0]), (200, &first[0]));
    let indexes = history[1..].iter().map(|entry| entry.index);
    assert!(indexes.eq(106..=304));
}

#[test]
fn long_texts_are_truncated() {
    let mut f = Fixture::new();
    let long = HistoryEntry {
        evidence: "ä".repeat(1000),
        ..entry(HistoryEvent::FormedAlone, 1)
    };
    f.apply(Command::History(Box::new(long)));
    assert_eq!(f.store.history()[0].evidence, "ä".repeat(300));
}

#[test]
fn saved_snapshot_omits_the_server_history_and_a_restore_keeps_the_local_one() {
    let mut saved = Fixture::new();
    saved.set("k", "saved");
    let before = saved.store.encode();
    saved.happened(HistoryEvent::FormedAlone, 1);
    saved.store.advance(9);
    let file = saved.store.without_history();
    assert!(file.history().is_empty());
    // Only the index of the last entry differs from a state that never had a history.
    assert_eq!(file.encode().len(), before.len());
    assert_eq!(saved.store.history().len(), 1);

    let mut f = Fixture::new();
    f.happened(HistoryEvent::FormedTogether, 7);
    for bytes in [file.encode(), saved.store.encode()] {
        assert_eq!(super::restore::restore(&mut f, 1, &bytes), Outcome::Done);
        assert_eq!(f.get("k").unwrap().value(), b"saved");
        assert_eq!(f.events(), [(HistoryEvent::FormedTogether, 7)]);
    }
}
