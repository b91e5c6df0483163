use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::results::NoHeartbeat;
use super::{CatalogToken, Source, Table, TableSettings};
use crate::service_definition::{RawDefinition, ServiceDefinition};
use agent_state::{
    Answer, CONSUL_VIRTUAL, Check, CheckStatus, Command, Deregister, Node, Query, Stamped, Store,
    VirtualIpCommand,
};

mod exposed;

const MINUTE: Duration = Duration::from_secs(60);

fn service(value: Value) -> ServiceDefinition {
    let (raw, _) = RawDefinition::service(value).expect("an object");
    raw.to_service().expect("valid")
}

/// A table with its catalog and a clock.
struct TestTable {
    table: Table,
    store: Store,
    now: Instant,
}

impl TestTable {
    fn new() -> Self {
        let settings = TableSettings {
            node: "n".into(),
            output_max: 20,
            discard_output: false,
            update_interval: 5 * MINUTE,
            acl_enabled: false,
            expose_ports: Some((21500, 21502)),
        };
        let (table, store) = (Table::new(settings), Store::default());
        let now = Instant::now();
        Self { table, store, now }
    }

    fn own() -> Node {
        Node {
            id: Some(uuid::Uuid::from_u128(1)),
            node: "n".into(),
            address: "127.0.0.1".into(),
            ..Node::default()
        }
    }

    fn put(&mut self, value: Value) {
        self.table
            .put_service(&service(value), Source::Api, false, self.now);
    }

    fn check(&mut self, value: Value) {
        let definition = RawDefinition::check(value).expect("an object").0.to_check();
        let definition = Arc::new(definition.expect("valid"));
        self.table.put_check(definition, Source::Api, self.now);
    }

    fn apply(&mut self, command: Command) {
        let index = self.store.last_index() + 1;
        let outcome = self.store.apply(
            index,
            &Stamped {
                unix_ms: 0,
                command,
            },
        );
        assert_eq!(outcome, agent_state::Outcome::Done);
    }

    /// Writes all differences to the catalog. Returns the number of commands.
    fn push(&mut self) -> usize {
        for sent in 0..100 {
            let Some(push) = self.table.next_push(&Self::own(), usize::MAX) else {
                return sent;
            };
            self.apply(push.command.clone());
            self.table.confirm(&push);
        }
        panic!("the catalog never agrees with the agent");
    }

    /// Compares with the catalog, then writes the differences. Returns the number of commands.
    fn sync(&mut self) -> usize {
        self.compare();
        self.push()
    }

    fn compare(&mut self) {
        let node = || "n".to_owned();
        let Answer::NodeServices(found) = self.store.query(&Query::NodeServices { node: node() })
        else {
            panic!()
        };
        let checks = self.rows();
        let services = found.as_ref().map_or(&[][..], |found| &found.services);
        let row = found.as_ref().map(|found| &*found.node);
        self.table.compare(&Self::own(), row, services, &checks);
    }

    fn rows(&self) -> Vec<Arc<Check>> {
        let Answer::Checks(checks) = self.store.query(&Query::NodeChecks { node: "n".into() })
        else {
            panic!()
        };
        checks
    }

    fn status(&self, id: &str) -> (CheckStatus, String) {
        let row = &self.table.checks[id].row;
        (row.status, row.output.clone())
    }

    fn in_catalog(&self, id: &str) -> Option<(CheckStatus, String)> {
        let rows = self.rows();
        let row = rows.iter().find(|row| row.check_id == id)?;
        Some((row.status, row.output.clone()))
    }
}

use CheckStatus::{Critical, Passing, Warning};

#[test]
fn virtual_address_is_taken_from_the_catalog() {
    let mut test = TestTable::new();
    test.apply(Command::Virtual(VirtualIpCommand::Begin));
    test.sync();
    let sidecar = json!({"Name": "web-proxy", "Kind": "connect-proxy", "Port": 20000,
                         "Proxy": {"DestinationServiceName": "web"}});
    test.put(sidecar.clone());
    assert_eq!(test.push(), 1);
    assert_eq!((test.sync(), test.sync()), (0, 0));
    let row = &test.table.services["web-proxy"].row;
    assert_eq!(row.tagged_addresses[CONSUL_VIRTUAL].address, "240.0.0.1");
    test.put(sidecar);
    assert_eq!((test.push(), test.sync()), (0, 0), "unchanged definition");
}

#[test]
fn services_have_their_address_by_family() {
    let mut test = TestTable::new();
    let given = json!({"wan_ipv4": {"Address": "192.0.2.1", "Port": 81}});
    test.put(json!({"Name": "v4", "Address": "10.0.0.1", "Port": 80, "TaggedAddresses": given}));
    test.put(json!({"Name": "v6", "Address": "fd00::1"}));
    test.put(json!({"Name": "named", "Address": "web.example.com"}));
    test.put(json!({"Name": "none"}));
    for (id, wanted) in [
        ("v4", "lan_ipv4 10.0.0.1:80, wan_ipv4 192.0.2.1:81"),
        ("v6", "lan_ipv6 fd00::1:0, wan_ipv6 fd00::1:0"),
        ("named", ""),
        ("none", ""),
    ] {
        let addresses = test.table.services[id].row.tagged_addresses.iter();
        let shown = addresses.map(|(purpose, of)| format!("{purpose} {}:{}", of.address, of.port));
        assert_eq!(shown.collect::<Vec<_>>().join(", "), wanted, "{id}");
    }
}

#[test]
fn registration_is_written_exactly_once() {
    let mut test = TestTable::new();
    assert_eq!(test.sync(), 1, "the node itself");
    test.put(json!({"Name": "web", "Port": 80, "Tags": ["a"], "Check": {"TTL": "1m", "Status": "passing"}}));
    test.check(json!({"Name": "disk", "TTL": "1m"}));
    assert_eq!(test.push(), 1, "in one command");
    let index = test.store.last_index();
    assert_eq!((test.push(), test.sync(), test.sync()), (0, 0, 0));
    assert_eq!(test.store.last_index(), index);
    assert_eq!(
        test.in_catalog("service:web"),
        Some((Passing, String::new()))
    );
    // Registering the same definitions again changes nothing, and the checks keep their status.
    test.table
        .heartbeat("disk", Passing, "", test.now, 0)
        .expect("a TTL check");
    assert_eq!(test.push(), 1);
    test.put(json!({"Name": "web", "Port": 80, "Tags": ["a"], "Check": {"TTL": "1m"}}));
    test.check(json!({"Name": "disk", "TTL": "1m"}));
    for id in ["service:web", "disk"] {
        assert_eq!(test.status(id).0, Passing, "{id}");
    }
    assert_eq!(test.push(), 0);
    test.table.drop_service("web", test.now);
    assert_eq!(test.push(), 1);
    assert_eq!(test.in_catalog("service:web"), None);
    assert_eq!(test.sync(), 0);
}

#[test]
fn checks_show_the_present_tags_of_their_service() {
    let mut test = TestTable::new();
    let tags = |test: &TestTable| {
        let rows = test.rows();
        let row = rows.iter().find(|row| row.check_id == "sealed");
        row.expect("a check").service_tags.join(",")
    };
    let role = |role: &str| json!({"Name": "vault", "Tags": [role], "EnableTagOverride": true});
    let check = json!({"Name": "sealed", "ServiceID": "vault", "TTL": "1m"});
    test.put(role("active"));
    test.check(check.clone());
    test.push();
    assert_eq!(tags(&test), "active");
    // The check is registered apart from its service, and is the same as before.
    test.put(role("standby"));
    test.check(check);
    test.push();
    assert_eq!(tags(&test), "standby");
    // Another client sets the tags in the catalog.
    test.apply(Command::Register(Box::new(agent_state::Register {
        node: TestTable::own(),
        skip_node_update: true,
        services: vec![service(role("theirs")).service],
        checks: vec![],
    })));
    test.sync();
    assert_eq!(tags(&test), "theirs");
    assert_eq!(test.sync(), 0);
}

#[test]
fn services_are_written_in_batches() {
    let mut test = TestTable::new();
    for n in 0..200 {
        test.put(json!({"Name": format!("s{n}"), "Check": {"TTL": "1m"}}));
    }
    assert!(test.push() <= 5);
    assert_eq!(test.sync(), 0);
}

#[test]
fn foreign_changes_in_the_catalog_are_reverted() {
    let mut test = TestTable::new();
    test.put(json!({"Name": "web", "Check": {"TTL": "1m"}}));
    test.put(json!({"Name": "open", "EnableTagOverride": true}));
    test.sync();
    let foreign = |id: &str, tags: &[&str]| agent_state::Service {
        id: id.into(),
        service: id.into(),
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        enable_tag_override: id == "open",
        ..agent_state::Service::default()
    };
    let check = |id: &str| Check {
        check_id: id.into(),
        status: Passing,
        ..Check::default()
    };
    test.apply(Command::Register(Box::new(agent_state::Register {
        node: TestTable::own(),
        skip_node_update: true,
        services: vec![
            foreign("web", &["x"]),
            foreign("alien", &[]),
            foreign("consul", &[]),
            foreign("open", &["theirs"]),
        ],
        checks: vec![check("alien check"), check(agent_state::SERF_HEALTH)],
    })));
    assert!(test.sync() > 0);
    assert_eq!(test.sync(), 0);
    let Answer::NodeServices(Some(found)) =
        test.store.query(&Query::NodeServices { node: "n".into() })
    else {
        panic!()
    };
    let found: Vec<_> = found
        .services
        .iter()
        .map(|s| (s.id.as_str(), s.tags.join(",")))
        .collect();
    let wanted = [("consul", ""), ("open", "theirs"), ("web", "")];
    assert_eq!(found, wanted.map(|(id, tags)| (id, tags.to_owned())));
    assert_eq!(*test.table.services["open"].row.tags, ["theirs"]);
    assert!(test.in_catalog("alien check").is_none());
    assert!(test.in_catalog(agent_state::SERF_HEALTH).is_some());
    // Another client deregisters the node.
    test.apply(Command::Deregister(agent_state::Deregister::Node {
        node: "n".into(),
    }));
    assert_eq!(test.sync(), 1);
    assert!(test.in_catalog("service:web").is_some());
}

#[test]
fn with_acls_an_id_with_a_new_owner_is_removed_with_the_agents_token_first() {
    let mut test = TestTable::new();
    test.table.settings.acl_enabled = true;
    let up = json!({"CheckID": "up", "TTL": "1m"});
    test.put(json!({"Name": "web", "Token": "t1", "Check": up}));
    test.put(json!({"Name": "api", "Token": "t2"}));
    test.sync();
    let (node, id) = ("n".to_owned(), "up".to_owned());
    let moved_check = Deregister::Check { node, id };
    let (node, id) = ("n".to_owned(), "web".to_owned());
    let renamed_service = Deregister::Service { node, id };
    for (definition, removal) in [
        (
            json!({"Name": "api", "Token": "t2", "Check": up}),
            moved_check,
        ),
        (
            json!({"ID": "web", "Name": "shop", "Token": "t3", "Check": {"TTL": "1m"}}),
            renamed_service,
        ),
    ] {
        test.put(definition);
        assert!(test.table.compare_first);
        test.compare();
        let first = test.table.next_push(&TestTable::own(), usize::MAX);
        let first = first.expect("something to send");
        assert_eq!(first.command, Command::Deregister(removal));
        assert_eq!(first.token, CatalogToken::Agent);
        test.push();
        assert_eq!(test.sync(), 0);
    }
    let rows = test.rows();
    let rows: Vec<_> = rows
        .iter()
        .map(|row| (&*row.check_id, &*row.service_name))
        .collect();
    assert_eq!(rows, [("service:web", "shop"), ("up", "api")]);
}

#[test]
fn row_that_changes_during_a_write_is_written_again() {
    let mut test = TestTable::new();
    test.put(json!({"Name": "web", "Check": {"TTL": "1m"}}));
    let push = test
        .table
        .next_push(&TestTable::own(), usize::MAX)
        .expect("something to send");
    test.table
        .heartbeat("service:web", Passing, "ok", test.now, 0)
        .expect("a TTL check");
    test.table.confirm(&push);
    test.apply(push.command);
    assert_eq!(test.push(), 1);
    assert_eq!(test.in_catalog("service:web"), Some((Passing, "ok".into())));
}

#[test]
fn changed_output_is_delayed_and_changed_status_is_not() {
    let mut test = TestTable::new();
    test.check(json!({"Name": "c", "TTL": "1h", "Status": "passing"}));
    test.sync();
    let report = |test: &mut TestTable, status, output| {
        let now = test.now;
        test.table
            .heartbeat("c", status, output, now, 0)
            .expect("a TTL check");
    };
    report(&mut test, Passing, "one");
    assert_eq!((test.push(), test.sync()), (0, 0));
    test.now += 3 * MINUTE;
    assert!(test.table.tick(test.now), "the output is due");
    assert_eq!(test.push(), 1);
    assert_eq!(test.in_catalog("c"), Some((Passing, "one".into())));
    report(&mut test, Warning, "two");
    assert_eq!(test.push(), 1);
    report(&mut test, Warning, &"long ".repeat(5));
    let (_, output) = test.status("c");
    assert_eq!(output, "long long long long  ... (captured 20 of 25 bytes)");
}

#[test]
fn missed_ttl_makes_a_check_critical() {
    let mut test = TestTable::new();
    test.check(json!({"Name": "c", "TTL": "10s"}));
    test.table
        .heartbeat("c", Passing, "fine", test.now, 0)
        .expect("a TTL check");
    let end = test.now + Duration::from_secs(10);
    assert_eq!(test.table.next_deadline(), Some(end));
    assert!(!test.table.tick(end - Duration::from_millis(1)));
    assert!(test.table.tick(end));
    let expired = "TTL expired (last output before timeout follows): fine";
    assert!(expired.starts_with(&test.status("c").1[..20]));
    assert_eq!(test.status("c").0, Critical);
    assert_eq!(
        test.table.heartbeat("zz", Passing, "", end, 0),
        Err(NoHeartbeat::NoCheck)
    );
    test.check(json!({"Name": "t", "TCP": "h:1", "Interval": "1s"}));
    assert_eq!(
        test.table.heartbeat("t", Passing, "", end, 0),
        Err(NoHeartbeat::NoTtl)
    );
}

#[test]
fn thresholds_count_consecutive_results() {
    let mut test = TestTable::new();
    test.check(json!({"Name": "c", "TCP": "h:1", "Interval": "1s", "SuccessBeforePassing": 2, "FailuresBeforeWarning": 2, "FailuresBeforeCritical": 3}));
    let mut after = Vec::new();
    for result in [
        Passing, Critical, Passing, Passing, Critical, Critical, Critical, Passing, Passing,
    ] {
        test.table.report("c", result, "", test.now, 0);
        after.push(test.status("c").0);
    }
    // The first result counts at once.
    assert_eq!(
        after,
        [
            Passing, Passing, Passing, Passing, Passing, Warning, Critical, Critical, Passing
        ]
    );
    test.check(json!({"Name": "d", "TCP": "h:1", "Interval": "1s", "Status": "passing", "FailuresBeforeCritical": 3}));
    test.table.report("d", Critical, "", test.now, 0);
    assert_eq!(test.status("d").0, Critical);
}

#[test]
fn service_that_is_critical_for_too_long_is_deregistered() {
    let mut test = TestTable::new();
    test.put(
        json!({"Name": "web", "Check": {"TTL": "1h", "DeregisterCriticalServiceAfter": "90s"}}),
    );
    let report = |test: &mut TestTable, status| {
        let now = test.now;
        test.table
            .heartbeat("service:web", status, "", now, 0)
            .expect("a TTL check");
    };
    report(&mut test, Critical);
    let deadline = test.now + Duration::from_secs(90);
    // A repeated result does not restart the time.
    test.now += MINUTE;
    report(&mut test, Critical);
    assert_eq!(
        test.table
            .service_to_deregister(deadline - Duration::from_millis(1)),
        None
    );
    assert_eq!(
        test.table.service_to_deregister(deadline),
        Some("web".into())
    );
    report(&mut test, Passing);
    assert_eq!(test.table.service_to_deregister(deadline), None);
}

#[test]
fn only_time_in_critical_leads_to_deregistration() {
    let mut test = TestTable::new();
    let limit = "DeregisterCriticalServiceAfter";
    let web = json!({"Name": "web", "Check": {"TTL": "1h", limit: "1m"}});
    let side = json!({"Name": "side", "Check": {"AliasService": "web", limit: "1m"}});
    for _ in 0..2 {
        test.put(web.clone());
        test.table
            .heartbeat("service:web", Passing, "", test.now, 0)
            .expect("a TTL check");
        test.put(web.clone());
        test.put(side.clone());
        test.now += 10 * MINUTE;
        assert_eq!(test.table.service_to_deregister(test.now), None);
    }
    // Without a result, the status is critical, but nothing is known to be wrong until the TTL expires.
    let other = json!({"Name": "other", "Check": {"TTL": "5m", limit: "1m"}});
    test.put(other);
    let expires = test.now + 5 * MINUTE;
    assert_eq!(test.table.service_to_deregister(expires), None);
    assert!(test.table.tick(expires));
    assert_eq!(
        test.table.service_to_deregister(expires + MINUTE),
        Some("other".into())
    );
}

#[test]
fn alias_follows_the_status_of_its_service() {
    let mut test = TestTable::new();
    test.put(json!({"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}));
    test.put(json!({"Name": "side", "Check": {"AliasService": "web"}}));
    assert_eq!(
        test.status("service:side"),
        (Passing, "All checks passing.".into())
    );
    test.table
        .heartbeat("service:web", Critical, "down", test.now, 0)
        .expect("a TTL check");
    let (status, output) = test.status("service:side");
    assert_eq!(status, Critical);
    assert_eq!(
        output,
        "Aliased check \"Service 'web' check\" failing: down"
    );
    test.table.drop_service("web", test.now);
    assert_eq!(
        test.status("service:side"),
        (
            Critical,
            "Service web could not be found on node n".to_owned()
        )
    );
    test.check(json!({"Name": "node alias", "AliasNode": "n"}));
    assert_eq!(
        test.status("node alias"),
        (Passing, "No checks found.".into())
    );
}

#[test]
fn alias_of_an_alias_follows_the_last_service() {
    let mut test = TestTable::new();
    let alias = |of: &str| json!({"AliasService": of});
    test.put(json!({"Name": "db", "Check": {"TTL": "1h", "Status": "passing"}}));
    test.put(json!({"Name": "web", "Check": alias("db")}));
    test.put(json!({"Name": "side", "Check": alias("web")}));
    assert_eq!(test.status("service:side").0, Passing);
    test.table
        .heartbeat("service:db", Critical, "down", test.now, 0)
        .expect("a TTL check");
    let wanted = (
        Critical,
        "Aliased check \"Service 'db' check\" failing: down".to_owned(),
    );
    for id in ["service:web", "service:side"] {
        assert_eq!(test.status(id), wanted, "{id}");
    }
    // Services that refer to each other have no checks of their own.
    test.put(json!({"Name": "a", "Check": alias("b")}));
    test.put(json!({"Name": "b", "Check": alias("a")}));
    assert_eq!(test.status("service:a").0, Passing);
}

#[test]
fn reload_changes_only_changed_definitions() {
    let mut test = TestTable::new();
    let old = service(json!({"Name": "web", "Address": "10.0.0.5", "Check": {"TTL": "1m"}}));
    test.table.put_service(&old, Source::File, false, test.now);
    test.put(json!({"Name": "api", "Check": {"TTL": "1m"}}));
    assert!(test.table.has_service(&old));
    assert!(!test.table.has_service(&service(
        json!({"Name": "web", "Address": "10.0.0.5", "Check": {"TTL": "2m"}})
    )));
    assert_eq!(
        test.table
            .drop_missing_from_files(|_| false, |_| false, test.now),
        ["service:web"]
    );
    let left: Vec<_> = test.table.services.keys().cloned().collect();
    assert_eq!(left, ["api"]);
}

#[test]
fn reload_keeps_tags_that_the_catalog_has() {
    let mut test = TestTable::new();
    let open = |port: u16, tag: &str| {
        service(json!({"Name": "open", "Port": port, "Tags": [tag], "EnableTagOverride": true}))
    };
    let reload = |test: &mut TestTable, definition: &ServiceDefinition| {
        let known = test.table.has_service(definition);
        if !known {
            let now = test.now;
            test.table.put_service(definition, Source::File, false, now);
        }
        known
    };
    let set_in_catalog = |test: &mut TestTable, port: u16, tag: &str| {
        let service = open(port, tag).service;
        test.apply(Command::Register(Box::new(agent_state::Register {
            node: TestTable::own(),
            skip_node_update: true,
            services: vec![service],
            checks: vec![],
        })));
    };
    reload(&mut test, &open(1, "file"));
    test.sync();
    set_in_catalog(&mut test, 1, "theirs");
    test.sync();
    assert!(reload(&mut test, &open(1, "file")), "unchanged");
    // Another port is written with the tags that were set in the meantime.
    set_in_catalog(&mut test, 1, "newer");
    assert!(!reload(&mut test, &open(2, "file")));
    assert!(test.table.compare_first);
    assert_eq!((test.sync(), test.table.compare_first), (1, false));
    let row = |test: &TestTable| {
        let row = &test.table.services["open"].row;
        (row.port, row.tags.join(","))
    };
    assert_eq!(row(&test), (2, "newer".into()));
    // New tags in the file count, also after their first write was refused.
    assert!(!reload(&mut test, &open(2, "second")));
    let push = test.table.next_push(&TestTable::own(), usize::MAX).unwrap();
    test.table.set_aside(&push);
    assert_eq!((test.sync(), row(&test)), (1, (2, "second".into())));
    set_in_catalog(&mut test, 2, "last");
    assert_eq!((test.sync(), row(&test)), (0, (2, "last".into())));
}

#[test]
fn denied_checks_are_written_with_the_new_token_of_their_service() {
    let mut test = TestTable::new();
    test.table.settings.acl_enabled = true;
    test.sync();
    let web = |token: &str| json!({"Name": "web", "Token": token, "Check": {"TTL": "1h"}});
    let next_push = |test: &TestTable| test.table.next_push(&TestTable::own(), usize::MAX);
    test.put(web("deleted since"));
    test.check(json!({"Name": "added later", "ServiceID": "web", "TTL": "1h"}));
    let denied = next_push(&test).unwrap();
    test.table.set_aside(&denied);
    test.put(web("valid"));
    // Without them, a critical instance would count as healthy.
    assert_eq!(next_push(&test).unwrap().command, denied.command);
}

#[test]
fn denied_deregistration_is_repeated_with_the_token_of_the_agent() {
    let mut test = TestTable::new();
    test.table.settings.acl_enabled = true;
    test.put(json!({"Name": "web", "Token": "deleted since"}));
    test.sync();
    test.table.drop_service("web", test.now);
    let next = |test: &TestTable| test.table.next_push(&TestTable::own(), usize::MAX);
    let denied = next(&test).expect("a deregistration");
    assert!(matches!(denied.token, CatalogToken::Explicit(_)));
    assert!(test.table.deregister_as_agent(&denied));
    let again = next(&test).expect("the same one");
    assert_eq!(again.token, CatalogToken::Agent);
    assert_eq!(again.command, denied.command);
    assert!(!test.table.deregister_as_agent(&again), "no other token");
}
