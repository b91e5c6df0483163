//! Patroni elects a PostgreSQL primary with a session and a lock, and registers the members as a service.

mod member;

use serde_json::Value;
use tests::eventually;

use self::member::Member;
use crate::page::Section;
use crate::secure::{Secure, text};
use crate::{equal, installed};

/// Waits until `member` is the only passing instance with the tag `role`.
#[track_caller]
fn wait_for_role(secure: &Secure, role: &str, member: &Member) {
    eventually(&format!("{} is the {role}", member.address), || {
        let found = secure.get(&format!("/v1/health/service/postgres?passing&tag={role}"))?;
        let found = found.as_array().expect("a list").iter();
        let addresses: Vec<_> = found
            .map(|entry| text(&entry["Service"]["Address"]))
            .collect();
        equal(addresses, [member.address.to_string()])
    });
}

fn lock_session(secure: &Secure) -> Value {
    let key = eventually("a leader key", || {
        secure.get("/v1/kv/service/postgres/leader")
    });
    key[0]["Session"].clone()
}

/// Starts a single member, and waits until it is the primary.
pub(crate) fn start_primary(secure: &Secure) -> Member {
    let section = Section::of("Patroni");
    let config = section.config("yaml", secure, &section.token(secure));
    let member = Member::start(secure, &installed("patroni"), &config, 11);
    wait_for_role(secure, "primary", &member);
    member
}

/// Asserts that a member keeps renewing its lock and was never demoted.
#[track_caller]
pub(crate) fn assert_stays_primary(member: &Member) {
    let renewed = "the leader with the lock";
    let before = member.count(renewed);
    // Wait for two renewals, because the first may have begun under the old Raft leader.
    eventually("the primary renews its lock twice", || {
        equal(member.count(renewed) >= before + 2, true)
    });
    assert_eq!(member.count("demot"), 0);
}

#[test]
#[ignore = "make test-all"]
fn patroni_keeps_its_primary_through_a_consul_leader_change_and_can_still_fail_over() {
    let environment = installed("patroni");
    let mut secure = Secure::start();
    let section = Section::of("Patroni");
    let config = section.config("yaml", &secure, &section.token(&secure));
    let start = |secure: &Secure, host| Member::start(secure, &environment, &config, host);

    let first = start(&secure, 11);
    wait_for_role(&secure, "primary", &first);
    let second = start(&secure, 12);
    wait_for_role(&secure, "replica", &second);
    first.sql("CREATE TABLE rows AS SELECT 1 AS n").success();
    let session = lock_session(&secure);
    assert!(session.is_string(), "{session}");

    secure.kill_leader();
    assert_stays_primary(&first);
    assert_eq!(lock_session(&secure), session);
    first.sql("INSERT INTO rows VALUES (2)").success();

    // A clean shutdown sends the rest of the WAL to the replica, and releases the lock.
    eventually("the replica streams", || {
        equal(
            first.sql("SELECT state FROM pg_stat_replication").stdout,
            "streaming\n",
        )
    });
    drop(first);
    wait_for_role(&secure, "primary", &second);
    eventually("the new primary accepts a write", || {
        equal(second.sql("INSERT INTO rows VALUES (3)").stderr, "")
    });
    assert_eq!(second.sql("SELECT sum(n) FROM rows").success(), "6\n");
}
