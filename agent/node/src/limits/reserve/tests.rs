//! Tests the reserve against each kind of data leak, on one node and without tokens.

use super::*;
use agent_state::{
    Check, Command, KvCommand, KvOp, KvWrite, Node, Register, Service, Session, Stamped,
};

#[derive(Default)]
struct Leader {
    store: Store,
    reserve: Reserve,
}

impl Leader {
    fn admit(&mut self, command: &Command) -> Option<PendingWrite> {
        let rows = self.store.growth(command);
        let load = || Arc::new(self.store.clone());
        self.reserve.admit(&rows, None, 0, Instant::now(), load)
    }

    fn write(&mut self, command: Command) -> bool {
        let is_admitted = self.admit(&command).is_some();
        if is_admitted {
            let stamped = Stamped {
                unix_ms: 1,
                command,
            };
            self.store.apply(self.store.last_index() + 1, &stamped);
        }
        is_admitted
    }
}

fn key(key: String, len: usize) -> Command {
    let value = vec![0; len].into();
    let op = KvOp::Set(KvWrite { value, flags: 0 });
    Command::Kv(KvCommand { key, op })
}

fn instance(node: &str, name: &str, id: &str, check: &str) -> Command {
    Command::Register(Box::new(Register {
        node: Node {
            node: node.into(),
            ..Node::default()
        },
        skip_node_update: true,
        services: vec![Service {
            id: id.into(),
            service: name.into(),
            ..Service::default()
        }],
        checks: vec![Check {
            check_id: check.into(),
            service_id: id.into(),
            ..Check::default()
        }],
    }))
}

fn session(number: usize, name: &str) -> Command {
    Command::SessionCreate(Box::new(Session {
        name: name.into(),
        ..Session::plain(Uuid::from_u128(number as u128), "n")
    }))
}

/// A generated name without digits.
fn letters(number: usize) -> String {
    let letter = |digit| char::from(digit - b'0' + b'g');
    format!("{number:06}").bytes().map(letter).collect()
}

#[test]
fn runaway_writer_can_use_at_most_half_of_the_quota_reserve() {
    let leaks: [fn(usize) -> Command; 11] = [
        |n| key(format!("apps/jobs/{n}"), 0),
        |n| key(format!("apps/jobs/{}/state", letters(n)), 100),
        |n| key(letters(n), 100),
        |n| key("log".into(), n * 1000),
        |n| instance("n", "job", &format!("job-{n}"), &format!("c{n}")),
        |n| instance("n", &format!("job-{}", letters(n)), &letters(n), "c"),
        |n| instance(&letters(n), "job", "job", "c"),
        |n| instance("n", "job", "job", &letters(n)),
        |n| session(n, &format!("job-{}", letters(n))),
        |n| session(n, ""),
        |n| session(n, &format!("worker {n}")),
    ];
    for leak in leaks {
        let mut leader = Leader::default();
        let what = leak(1);
        assert!(leader.write(key("apps/vault/keyring".into(), 1)));
        assert!(leader.write(instance("n", "db", "db", "db")));
        assert!((1..5000).any(|n| !leader.write(leak(n))), "{what:?}");
        let used: u64 = leader
            .reserve
            .charges
            .values()
            .map(|charge| charge.bytes)
            .sum();
        assert!(used <= BYTES_MIN / 2, "{what:?}");
        for n in 0..5 {
            for command in [
                session(10_000 + n, "Vault Lock"),
                key(format!("apps/vault/core/leader/{n}"), 1500),
                instance("n", "web", &format!("web-{n}"), &format!("web-{n}")),
            ] {
                assert!(leader.write(command.clone()), "{command:?} after {what:?}");
            }
        }
    }
}

#[test]
fn quota_reserve_is_freed_by_deletes_but_stays_charged_for_pending_writes() {
    let mut leader = Leader::default();
    let write = |n| key(format!("a/{n}"), 50_000);
    for n in 0..100 {
        assert!(leader.write(write(n)));
        let key = "a/".into();
        let op = KvOp::DeleteTree;
        assert!(leader.write(Command::Kv(KvCommand { key, op })));
    }
    let pending: Vec<_> = (100..200).filter_map(|n| leader.admit(&write(n))).collect();
    assert!((1..=10).contains(&pending.len()));
}

#[test]
fn lock_is_admitted_although_a_runaway_writer_fills_the_same_key_prefix() {
    let mut leader = Leader::default();
    assert!((1..5000).any(|n| !leader.write(key(format!("service/{}/state", letters(n)), 200))));
    let write = KvWrite {
        value: vec![0; 2000].into(),
        flags: 0,
    };
    let key = "service/db/leader".into();
    let op = KvOp::Lock {
        write,
        session: Uuid::nil(),
    };
    assert!(leader.admit(&Command::Kv(KvCommand { key, op })).is_some());
}
