//! Writes that the servers refuse, and reads that ACLs filter.

use super::*;
use crate::{Cause, Refusal, Row};

const NODE_WRITE: &str = r#"node "n" { policy = "write" }"#;

impl TestTable {
    /// Creates a table with ACLs. The agent's token has only `node:write`. Every other token is named after the service that it
    /// may write.
    fn with_acls() -> Self {
        let mut test = Self::new();
        test.table.settings.acl_enabled = true;
        test.agent_rules = NODE_WRITE;
        test.sync();
        test
    }

    /// Creates a table whose catalog has the passing service `web`, and then deletes the token of that service.
    fn with_lost_token() -> Self {
        let mut test = Self::with_acls();
        test.put_passing("web");
        test.push();
        test.deleted.push("web");
        test
    }

    fn put_passing(&mut self, name: &str) {
        self.put(json!({"Name": name, "Token": name, "Check": {"CheckID": name, "TTL": "1h", "Status": "passing"}}));
    }

    fn report(&mut self, id: &str, status: CheckStatus) {
        self.table.heartbeat(id, status, "", self.now, 0).unwrap();
    }

    /// Writes to the catalog as another client.
    fn register(&mut self, services: Vec<agent_state::Service>, checks: Vec<Check>) {
        let node = Self::own();
        let skip_node_update = true;
        self.apply(Command::Register(Box::new(agent_state::Register {
            node,
            skip_node_update,
            services,
            checks,
        })));
    }

    fn unsynced(&self) -> Vec<(Row, Cause, bool)> {
        let rows = self.state.report(&self.table).rows.into_iter();
        rows.map(|unsynced| (unsynced.row, unsynced.refusal.cause, unsynced.is_bad_news))
            .collect()
    }

    fn passing(&self, name: &str) -> usize {
        let query = Query::ServiceHealth {
            service: name.into(),
            tags: Vec::new(),
            passing: true,
        };
        self.store.query(&query).rows()
    }

    /// Syncs, and checks after each command that the service has no passing instance.
    fn push_without_serving(&mut self, name: &str) {
        while let Some(write) = self.next_writes().pop() {
            self.send(vec![write]);
            assert_eq!(self.passing(name), 0);
        }
    }
}

#[test]
fn oversized_service_is_not_sent_and_does_not_block_other_services() {
    let mut test = TestTable::new();
    let checks = vec![json!({"TTL": "1h"}); 50];
    test.put(json!({"Name": "huge", "Tags": ["x".repeat(400_000)], "Checks": checks}));
    test.put_passing("web");
    test.sync();
    assert_eq!(test.passing("web"), 1);
    assert_eq!(
        test.unsynced(),
        [(Row::Service("huge".into()), Cause::Rejected, false)]
    );
}

#[test]
fn refused_service_is_retried_without_blocking_other_services() {
    let mut test = TestTable::new();
    test.refuse = |command| {
        format!("{command:?}")
            .contains("huge")
            .then_some(Error::RateExceeded)
    };
    for name in ["api", "huge", "web"] {
        test.put_passing(name);
    }
    test.sync();
    assert_eq!(
        ["api", "huge", "web"].map(|name| test.passing(name)),
        [1, 0, 1]
    );
    assert_eq!(
        test.unsynced(),
        [(Row::Service("huge".into()), Cause::Limit, false)]
    );
    test.report("web", Critical);
    assert_eq!((test.push(), test.passing("web")), (1, 0));
    test.refuse = |_| None;
    test.now += Duration::from_secs(5);
    assert_eq!((test.push(), test.unsynced()), (1, vec![]));
}

#[test]
fn failing_check_is_synced_before_a_new_service() {
    let mut test = TestTable::new();
    test.put_passing("web");
    test.sync();
    test.put_passing("api");
    test.report("web", Critical);
    let first = test.next_writes();
    test.send(first);
    assert_eq!((test.passing("web"), test.passing("api")), (0, 0));
}

#[test]
fn check_status_is_synced_after_the_registration_token_is_deleted() {
    let mut test = TestTable::with_lost_token();
    for restarts in [false, true] {
        for status in [Warning, Critical, Warning, Passing, Critical, Passing] {
            test.report("web", status);
            if restarts {
                test.state = SyncState::default();
                test.compare();
            }
            test.push();
            assert_eq!(test.in_catalog("web").unwrap().0, status);
            assert_eq!(test.unsynced(), []);
        }
    }
    test.table.drop_service("web", test.now);
    test.push();
    assert_eq!((test.in_catalog("web"), test.unsynced()), (None, vec![]));
}

#[test]
fn denied_check_status_is_synced_once_the_agent_token_gets_node_write() {
    let mut test = TestTable::with_lost_token();
    for status in [Critical, Passing] {
        test.report("web", status);
        for rules in ["", "", NODE_WRITE] {
            test.agent_rules = rules;
            test.now += MINUTE;
            test.push();
            let unsynced = test.state.report(&test.table).rows;
            let needs_agent_token = unsynced.iter().any(|row| row.needs_agent_token);
            assert_eq!(needs_agent_token, rules.is_empty(), "{status:?}");
        }
        assert_eq!(test.in_catalog("web").unwrap().0, status);
    }
}

#[test]
fn update_to_passing_waits_for_the_rate_limit_of_the_service_token() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.report("web", Critical);
    test.push();
    test.report("web", Passing);
    let write = test.next_writes().remove(0);
    test.record(vec![(write, Err(Error::RateExceeded))]);
    assert_eq!((test.push(), test.passing("web")), (0, 0));
    test.now += MINUTE;
    assert_eq!((test.push(), test.passing("web")), (1, 1));
}

#[test]
fn change_to_a_failing_check_is_written_despite_the_rate_limit_of_its_token() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.report("web", Critical);
    test.push();
    test.check(json!({"Name": "web", "ServiceID": "web", "TTL": "1h", "Notes": "new"}));
    let write = test.next_writes().remove(0);
    test.record(vec![(write, Err(Error::RateExceeded))]);
    assert_eq!((test.push(), test.unsynced()), (1, vec![]));
}

#[test]
fn token_of_a_ttl_update_is_used_to_sync_the_check_but_not_its_service() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.push();
    test.agent_rules = "";
    test.put(json!({"Name": "web", "Token": "other", "Tags": ["new"]}));
    let secret = agent_types::Secret("web".into());
    for (status, is_new) in [(Critical, true), (Passing, false)] {
        test.report("web", status);
        assert_eq!(test.table.lend_token("web", &secret), is_new);
        test.sync();
        assert_eq!(test.in_catalog("web").unwrap().0, status);
    }
    assert!(
        test.unsynced()
            .contains(&(Row::Service("web".into()), Cause::Acl, false))
    );
}

#[test]
fn denied_update_of_a_failing_node_check_does_not_block_the_sync_of_services() {
    let mut test = TestTable::with_acls();
    test.agent_rules = "";
    test.check(json!({"Name": "disk", "TTL": "1h"}));
    test.put_passing("web");
    test.sync();
    assert_eq!(test.passing("web"), 1);
    assert!(
        test.unsynced()
            .contains(&(Row::Check("disk".into()), Cause::Acl, true))
    );
    test.agent_rules = NODE_WRITE;
    test.now += MINUTE;
    test.push();
    assert_eq!(test.passing("web"), 0);
}

#[test]
fn failing_check_is_reported_as_unsynced_if_no_token_may_write_it() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.push();
    test.agent_rules = "";
    test.deleted = vec!["web"];
    test.report("web", Critical);
    test.push();
    assert!(
        test.unsynced()
            .contains(&(Row::Check("web".into()), Cause::Acl, true))
    );
    test.agent_rules = NODE_WRITE;
    test.state.retry(|_| true);
    test.push();
    assert_eq!(
        (test.in_catalog("web").unwrap().0, test.unsynced()),
        (Critical, vec![])
    );
}

#[test]
fn denied_checks_are_written_with_the_new_token_of_their_service() {
    let mut test = TestTable::with_acls();
    let web = |token: &str| json!({"Name": "web", "Token": token, "Check": {"TTL": "1h"}});
    test.put(web("other"));
    test.check(json!({"Name": "added later", "ServiceID": "web", "TTL": "1h"}));
    test.push();
    assert_eq!(test.rows().len(), 0);
    test.put(web("web"));
    assert_eq!((test.push(), test.rows().len()), (1, 2));
}

#[test]
fn service_id_can_be_reused_with_a_token_that_cannot_write_the_previous_service() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.put(json!({"Name": "api", "Token": "api"}));
    test.push();
    test.deleted.push("web");
    test.put(json!({"Name": "api", "Token": "api", "Check": {"CheckID": "web", "TTL": "1m"}}));
    test.push();
    test.put(json!({"ID": "web", "Name": "shop", "Token": "shop", "Check": {"TTL": "1m"}}));
    test.push();
    let rows = test.rows();
    let rows: Vec<_> = rows
        .iter()
        .map(|row| (&*row.check_id, &*row.service_name))
        .collect();
    let renamed = ("_renamed:web:web", "shop");
    assert_eq!(rows, [renamed, ("service:web", "shop"), ("web", "api")]);
    assert_eq!(test.unsynced(), []);
}

#[test]
fn failed_instance_never_passes_while_another_service_takes_the_id_of_its_check() {
    let mut test = TestTable::new();
    let with_check = |name: &str, port: u16, id: &str| json!({"Name": name, "Port": port, "Check": {"CheckID": id, "TTL": "1h"}});
    test.put(with_check("web", 1, "up"));
    test.put(with_check("api", 1, "other"));
    test.sync();

    test.put(with_check("api", 2, "up"));
    let writes = test.next_writes();
    test.send(writes);
    let rows = test.rows();
    let of_web = rows.iter().filter(|row| row.service_id == "web");
    assert!(
        of_web
            .map(|row| &*row.check_id)
            .eq(["_renamed:web:up", "up"])
    );

    test.push();
    assert_eq!((test.passing("web"), test.rows().len()), (0, 3));
}

#[test]
fn deregistered_service_that_acls_hide_is_removed_from_the_catalog_after_a_restart() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.push();
    test.table.drop_service("web", test.now);
    test.state = SyncState::default();
    assert_eq!((test.sync(), test.passing("web")), (1, 0));
}

#[test]
fn service_is_deregistered_even_if_acls_hide_it_from_the_agent() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.push();
    test.agent_rules = "";
    test.table.drop_service("web", test.now);
    test.sync();
    assert_eq!(test.passing("web"), 0);
}

#[test]
fn catalog_never_shows_a_critical_instance_as_passing_during_a_sync() {
    let mut test = TestTable::new();
    let checks = vec![json!({"TTL": "1h"}); 3];
    for n in 0..70 {
        test.put(json!({"Name": "web", "ID": n.to_string(), "Checks": checks}));
    }
    test.push_without_serving("web");
    let replaced = test.definitions(json!({"Name": "web", "ID": "0", "Check": {"TTL": "1h"}}));
    test.table.put(replaced, true, test.now);
    test.push_without_serving("web");
    test.put_passing("api");
    test.check(json!({"Name": "of the node", "TTL": "1h"}));
    test.push_without_serving("api");
    assert_eq!(test.rows().len(), 210);
}

#[test]
fn service_is_deregistered_even_if_the_outcome_of_its_registration_is_unknown() {
    let mut test = TestTable::new();
    test.sync();
    test.put_passing("web");
    let write = test.next_writes().remove(0);
    test.apply(write.command(&TestTable::own()).unwrap());
    test.record(vec![(write, Err(Error::TIMEOUT))]);
    test.table.drop_service("web", test.now);
    assert_eq!((test.push(), test.passing("web")), (1, 0));
}

#[test]
fn rows_of_another_node_with_the_same_name_are_not_changed() {
    let mut test = TestTable::new();
    test.put_passing("web");
    test.sync();
    test.table.drop_service("web", test.now);
    Arc::make_mut(&mut test.table.node).id = Some(uuid::Uuid::from_u128(2));
    test.sync();
    assert_eq!(
        (test.passing("web"), test.unsynced()),
        (1, vec![(Row::Node, Cause::Rejected, false)])
    );
}

#[test]
fn stream_of_deregistrations_does_not_starve_other_changes() {
    let mut test = TestTable::new();
    (0..6).for_each(|n| test.put_passing(&n.to_string()));
    test.sync();
    test.report("0", Critical);
    test.put_passing("new");
    let mut attempted = 0;
    for version in 1..6 {
        test.table.drop_service(&version.to_string(), test.now);
        let plan = test.state.plan(&test.table, version, test.now);
        attempted = plan.attempted;
        assert!(attempted == 0 || (test.passing("0"), test.passing("new")) == (0, 1));
        test.send(plan.writes);
    }
    assert!(attempted > 0);
}

#[test]
fn denied_catalog_read_is_retried_as_soon_as_the_agent_may_write_again() {
    for (cause, is_repeated) in [(Cause::Acl, true), (Cause::Limit, false)] {
        let mut test = TestTable::with_acls();
        // A write that does not change the node needs no permission.
        test.store = Store::default();
        let text = String::new();
        test.state.unread = Some(Refusal { cause, text });
        let mut write_node = |rules| {
            test.agent_rules = rules;
            test.now += MINUTE;
            test.state.observe(&mut test.table, Err(cause));
            let writes = test.next_writes();
            assert_eq!(writes.len(), 1);
            test.send(writes)
        };
        assert!(!write_node(""));
        assert_eq!(write_node(NODE_WRITE), is_repeated, "{cause:?}");
        assert!(!write_node(NODE_WRITE), "reads and writes would never end");
    }
}

#[test]
fn service_that_acls_hide_from_the_agent_token_is_still_reconciled_with_the_catalog() {
    let mut test = TestTable::with_acls();
    let web = |port: u16, tag: &str| json!({"Name": "web", "Token": "web", "Port": port, "Tags": [tag], "EnableTagOverride": true, "Check": {"TTL": "1h", "Status": "passing"}});
    test.put(web(1, "own"));
    test.push();
    test.register(vec![service(web(1, "theirs")).service], vec![]);
    test.sync();
    assert_eq!(*test.table.services["web"].row.tags, ["theirs"]);
    test.deleted.push("web");
    test.state = SyncState::default();
    assert_eq!((test.sync(), test.passing("web")), (0, 1));
    test.put(web(2, "own"));
    test.state = SyncState::default();
    test.sync();
    assert_eq!(test.passing("web"), 0, "the old port is not served");
}

#[test]
fn last_check_of_a_service_stays_in_the_catalog_until_its_replacement_is_written() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.push();
    test.deleted.push("web");
    test.check(json!({"Name": "new", "ServiceID": "web", "TTL": "1h", "Status": "passing"}));
    test.table.drop_check("web", test.now);
    test.push();
    assert!(test.in_catalog("web").is_some());
}

#[test]
fn instance_stays_critical_in_the_catalog_while_a_new_failing_check_cannot_be_synced() {
    let mut test = TestTable::new();
    test.put_passing("web");
    test.report("web", Critical);
    test.sync();
    test.refuse = |command| {
        format!("{command:?}")
            .contains("second")
            .then_some(Error::RateExceeded)
    };
    test.check(json!({"Name": "second", "ServiceID": "web", "TTL": "1h"}));
    test.report("web", Passing);
    test.push_without_serving("web");
}

#[test]
fn catalog_is_read_before_registering_an_instance_on_a_failing_node() {
    let mut test = TestTable::new();
    test.check(json!({"Name": "of the node", "TTL": "1h"}));
    test.sync();
    test.put_passing("web");
    assert!(test.state.plan(&test.table, 0, test.now).needs_read);
}

#[test]
fn instance_with_a_deleted_token_gets_its_real_check_status_after_a_restart() {
    for (result, passing) in [(Passing, 1), (Critical, 0)] {
        let mut test = TestTable::with_acls();
        let checks =
            json!([{"CheckID": "up", "TCP": "h:1", "Interval": "1s"}, {"AliasService": "web"}]);
        let web = json!({"Name": "web", "Token": "web", "Checks": checks});
        test.put(web.clone());
        test.table.report("up", Passing, "", test.now, 0);
        test.push();
        test.deleted.push("web");
        test.table.drop_service("web", test.now);
        test.put(web);
        test.state = SyncState::default();
        test.sync();
        assert!(test.table.report("up", result, "", test.now, 0));
        test.push();
        assert_eq!(test.passing("web"), passing);
    }
}

#[test]
fn restart_changes_no_status_in_a_catalog_that_acls_hide() {
    for (listed, result) in [(Passing, Critical), (Critical, Passing)] {
        let mut test = TestTable::with_acls();
        let web = json!({"Name": "web", "Token": "web", "Check": {"CheckID": "up", "TCP": "h:1", "Interval": "1s"}});
        test.put(web.clone());
        test.table.report("up", listed, "", test.now, 0);
        test.push();

        test.table.drop_service("web", test.now);
        test.put(web);
        let stored = crate::table::LastResult {
            status: Passing,
            ..Default::default()
        };
        test.table
            .restore(&[("up".to_owned(), stored)].into(), test.now);
        test.state = SyncState::default();
        test.sync();
        assert_eq!(test.in_catalog("up").unwrap().0, listed);

        test.table.report("up", result, "", test.now, 0);
        test.push();
        assert_eq!(test.in_catalog("up").unwrap().0, result);
    }
}

#[test]
fn refused_read_does_not_reset_overridden_tags() {
    let mut test = TestTable::new();
    let web = |tag: &str| json!({"Name": "web", "Tags": [tag], "EnableTagOverride": true});
    test.put(web("replica"));
    test.sync();
    test.register(vec![service(web("primary")).service], vec![]);
    test.state.observe(&mut test.table, Err(Cause::Acl));
    test.push();
    test.state = SyncState::default();
    test.state.observe(&mut test.table, Err(Cause::Limit));
    test.push();
    test.sync();
    assert_eq!(*test.table.services["web"].row.tags, ["primary"]);
}

#[test]
fn node_check_without_a_token_does_not_make_healthy_instances_critical() {
    for (agent_rules, result) in [(NODE_WRITE, Some(Passing)), ("", None)] {
        let mut test = TestTable::with_acls();
        test.agent_rules = agent_rules;
        let disk = RawDefinition::check(json!({"Name": "disk", "TCP": "h:1", "Interval": "1h"}));
        let files = Definitions::from_files(&[], &[disk.unwrap().0], &test.table);
        test.table.replace_files(files.unwrap(), test.now);
        test.put_passing("web");
        test.push();
        if let Some(result) = result {
            test.table.report("disk", result, "", test.now, 0);
            test.push();
        }
        assert_eq!(test.passing("web"), 1);
    }
}

#[test]
fn moving_a_failing_check_to_a_service_never_shows_the_instance_as_passing() {
    let mut test = TestTable::with_acls();
    test.put(json!({"Name": "web", "Token": "web"}));
    test.check(json!({"Name": "moved", "TTL": "1h"}));
    test.push();
    let checks = json!([{"TTL": "1h"}, {"CheckID": "moved", "TTL": "1h"}]);
    test.put(json!({"Name": "web", "Token": "web", "Tags": ["new"], "Checks": checks}));
    test.push_without_serving("web");
    assert_eq!((test.rows().len(), test.unsynced()), (2, vec![]));
}

#[test]
fn check_with_its_own_token_is_synced_although_the_token_of_its_service_is_denied() {
    let mut test = TestTable::with_acls();
    test.put_passing("web");
    test.push();
    test.put(json!({"Name": "web", "Token": "other"}));
    test.check(json!({"Name": "new", "ServiceID": "web", "Token": "web", "TTL": "1h", "Status": "passing"}));
    test.push();
    assert_eq!(test.in_catalog("new").unwrap().0, Passing);
}
