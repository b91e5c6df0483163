use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::results::NoHeartbeat;
use super::{CatalogToken, Table, TableSettings};
use crate::definitions::Definitions;
use crate::sync::{Inventory, Pacing, SyncState, Write};
use agent_acl::{DefaultPolicy, Permissions, ResolvedToken, TokenRules};
use agent_config::service_definition::{RawDefinition, ServiceDefinition};
use agent_rpc::Error;
use agent_state::{
    Answer, CONSUL_VIRTUAL, Check, CheckStatus, Command, Node, Outcome, Query, Stamped, Store,
    VirtualIpCommand,
};

mod exposed;
mod refusals;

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
    state: SyncState,
    /// With ACLs: the rules of the agent's token, and the tokens that no longer exist.
    agent_rules: &'static str,
    deleted: Vec<&'static str>,
    refuse: fn(&Command) -> Option<Error>,
}

impl TestTable {
    fn new() -> Self {
        let settings = TableSettings {
            sidecar_ports: None,
            output_max: 20,
            discard_output: false,
            update_interval: 5 * MINUTE,
            acl_enabled: false,
            expose_ports: Some((21500, 21502)),
        };
        Self {
            table: Table::new(settings, Self::own()),
            store: Store::default(),
            now: Instant::now(),
            state: SyncState::default(),
            agent_rules: "",
            deleted: Vec::new(),
            refuse: |_| None,
        }
    }

    fn own() -> Node {
        Node {
            id: Some(uuid::Uuid::from_u128(1)),
            node: "n".into(),
            address: "127.0.0.1".into(),
            ..Node::default()
        }
    }

    fn definitions(&self, service: Value) -> Definitions {
        let mut all = Definitions::default();
        let raw = RawDefinition::service(service).unwrap().0;
        all.add_service(&raw, &self.table).unwrap();
        all
    }

    fn put(&mut self, value: Value) {
        self.table.put(self.definitions(value), false, self.now);
    }

    fn check(&mut self, value: Value) {
        let mut all = Definitions::default();
        all.add_check(&RawDefinition::check(value).unwrap().0)
            .unwrap();
        self.table.put(all, false, self.now);
    }

    fn reload(&mut self, service: Option<Value>) {
        let files = service.map(|value| RawDefinition::service(value).unwrap().0);
        let files = Definitions::from_files(files.as_slice(), &[], &self.table).unwrap();
        self.table.replace_files(files, self.now);
    }

    fn apply(&mut self, command: Command) {
        assert_eq!(self.try_apply(command), Outcome::Done);
    }

    fn try_apply(&mut self, command: Command) -> Outcome {
        let index = self.store.last_index() + 1;
        let unix_ms = 0;
        self.store.apply(index, &Stamped { unix_ms, command })
    }

    fn holder(&self, token: &CatalogToken) -> ResolvedToken {
        let rules = match token {
            CatalogToken::Agent => self.agent_rules.to_owned(),
            CatalogToken::Explicit(name) if !self.deleted.contains(&&*name.0) => {
                format!("service {:?} {{ policy = \"write\" }}", name.0)
            }
            _ => String::new(),
        };
        let rules = TokenRules {
            accessor: uuid::Uuid::nil(),
            rules: vec![rules],
            expires_ms: None,
        };
        let default = if self.table.settings.acl_enabled {
            DefaultPolicy::Deny
        } else {
            DefaultPolicy::Allow
        };
        ResolvedToken::new(&rules, default, false).unwrap()
    }

    fn next_writes(&mut self) -> Vec<Write> {
        self.state.plan(&self.table, 0, self.now).writes
    }

    /// Returns whether the catalog must be read again.
    fn send(&mut self, writes: Vec<Write>) -> bool {
        let round = writes.into_iter().map(|write| {
            let mut command = match write.command(&self.table.node) {
                Ok(command) => command,
                Err(error) => return (write, Err(error)),
            };
            let denied = Permissions::Token(self.holder(&write.token).into())
                .authorize(&self.store, &mut command)
                .err();
            let error = (self.refuse)(&command).or(denied.map(Error::from));
            (
                write,
                error.map_or_else(|| Ok(self.try_apply(command)), Err),
            )
        });
        let round = round.collect();
        self.record(round)
    }

    fn record(&mut self, round: Vec<(Write, Result<Outcome, Error>)>) -> bool {
        let random = &agent_env::SeededRandom::new(0);
        self.state.record(
            &self.table,
            round,
            &Pacing {
                now: self.now,
                factor: 1,
                random,
            },
        )
    }

    /// Writes all differences to the catalog. Returns the number of commands.
    fn push(&mut self) -> usize {
        let mut sent = 0;
        while sent < 100 {
            let writes = self.next_writes();
            if writes.is_empty() {
                return sent;
            }
            sent += writes.len();
            self.send(writes);
        }
        panic!("the catalog never agrees with the agent");
    }

    /// Compares with the catalog, then writes the differences. Returns the number of commands.
    fn sync(&mut self) -> usize {
        self.compare();
        self.push()
    }

    fn compare(&mut self) {
        let query = Query::NodeInventory { node: "n".into() };
        let mut answer = self.store.query(&query);
        let is_filtered = self.table.settings.acl_enabled
            && self
                .holder(&CatalogToken::Agent)
                .filter(&query, &mut answer);
        let Answer::NodeInfos(mut found) = answer else {
            panic!()
        };
        self.state.observe(
            &mut self.table,
            Ok(Inventory {
                found: found.pop(),
                is_complete: !is_filtered,
            }),
        );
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
fn services_get_tagged_addresses_for_their_ip_family() {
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
    assert_eq!(
        test.push(),
        2,
        "the node's check, then the service with its check"
    );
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
fn checks_show_the_current_tags_of_their_service() {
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

    // The check is registered separately from its service, and is unchanged.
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
fn external_changes_to_the_catalog_are_reverted() {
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
            agent_state::Service {
                meta: [("raft_version".to_owned(), "3".to_owned())].into(),
                ..foreign("consul", &[])
            },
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
    assert_eq!(test.sync(), 2, "the node, then its services");
    assert!(test.in_catalog("service:web").is_some());
}

#[test]
fn node_or_check_that_changes_during_its_catalog_write_is_written_again() {
    let mut test = TestTable::new();
    let in_flight = test.next_writes();
    Arc::make_mut(&mut test.table.node)
        .meta
        .insert("v".into(), "2".into());
    test.send(in_flight);
    assert_eq!((test.push(), test.sync()), (1, 0));

    test.put(json!({"Name": "web", "Check": {"TTL": "1m"}}));
    let in_flight = test.next_writes();
    test.table
        .heartbeat("service:web", Passing, "ok", test.now, 0)
        .expect("a TTL check");
    test.send(in_flight);
    assert_eq!(test.push(), 1);
    assert_eq!(test.in_catalog("service:web"), Some((Passing, "ok".into())));
}

#[test]
fn changed_check_status_is_synced_at_once_but_changed_output_after_a_delay() {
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
fn first_output_of_a_failing_check_is_not_delayed() {
    let mut test = TestTable::new();
    test.check(json!({"Name": "c", "TTL": "1h"}));
    test.sync();

    for output in ["first", "second"] {
        test.table
            .heartbeat("c", Critical, output, test.now, 0)
            .expect("a TTL check");
        test.push();
        assert_eq!(test.in_catalog("c"), Some((Critical, "first".into())));
    }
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
fn status_changes_only_after_the_configured_number_of_consecutive_results() {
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
fn failed_run_does_not_turn_a_critical_check_into_a_warning() {
    let mut test = TestTable::new();
    test.check(json!({"Name": "c", "TCP": "h:1", "Interval": "1s", "SuccessBeforePassing": 2, "FailuresBeforeWarning": 1, "FailuresBeforeCritical": 3}));
    for result in [Critical, Passing, Critical] {
        test.table.report("c", result, "", test.now, 0);
        assert_eq!(test.status("c").0, Critical);
    }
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
    // A repeated critical result does not restart the deregistration timer.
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
fn only_time_in_critical_status_counts_towards_deregistration() {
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
fn chained_alias_follows_the_service_at_the_end_of_the_chain() {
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

    // Two services that alias each other have no real checks, so they pass.
    test.put(json!({"Name": "a", "Check": alias("b")}));
    test.put(json!({"Name": "b", "Check": alias("a")}));
    assert_eq!(test.status("service:a").0, Passing);
}

#[test]
fn reload_applies_only_changed_definitions() {
    let mut test = TestTable::new();
    let web = |port: u16, ttl: &str| json!({"Name": "web", "Address": "10.0.0.5", "Port": port, "Check": {"TTL": ttl}});
    test.reload(Some(web(1, "2m")));
    test.put(json!({"Name": "api", "Check": {"TTL": "1h"}}));
    test.sync();
    test.now += MINUTE;
    for (port, ttl, writes, left) in [(1, "2m", 0, 1), (2, "2m", 1, 1), (2, "3m", 0, 3)] {
        test.reload(Some(web(port, ttl)));
        assert_eq!(
            (test.push(), test.table.next_deadline()),
            (writes, Some(test.now + left * MINUTE))
        );
    }
    test.reload(None);
    assert_eq!(
        test.table.checks.keys().collect::<Vec<_>>(),
        ["service:api"]
    );
    let left: Vec<_> = test.table.services.keys().cloned().collect();
    assert_eq!(left, ["api"]);
}

#[test]
fn reload_keeps_tags_overridden_in_the_catalog() {
    let mut test = TestTable::new();
    let open = |port: u16, tag: &str| json!({"Name": "open", "Port": port, "Tags": [tag], "EnableTagOverride": true});
    // Returns whether the catalog has the definition already.
    let reload = |test: &mut TestTable, definition: &Value| {
        test.reload(Some(definition.clone()));
        test.next_writes().is_empty()
    };
    let set_in_catalog = |test: &mut TestTable, port: u16, tag: &str| {
        let service = service(open(port, tag)).service;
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

    // A port change is written together with the tags that were set in the catalog in the meantime.
    set_in_catalog(&mut test, 1, "newer");
    assert!(!reload(&mut test, &open(2, "file")));
    assert!(test.state.plan(&test.table, 0, test.now).needs_read);
    assert_eq!(test.sync(), 1);
    let row = |test: &TestTable| {
        let row = &test.table.services["open"].row;
        (row.port, row.tags.join(","))
    };
    assert_eq!(row(&test), (2, "newer".into()));

    // New tags in the file take effect, even if their first write was refused.
    assert!(!reload(&mut test, &open(2, "second")));
    let refused = test.next_writes().remove(0);
    test.record(vec![(refused, Err(Error::RateExceeded))]);
    test.now += MINUTE;
    assert_eq!((test.sync(), row(&test)), (1, (2, "second".into())));
    set_in_catalog(&mut test, 2, "last");
    assert_eq!((test.sync(), row(&test)), (0, (2, "last".into())));
}

#[test]
fn an_edited_check_keeps_passing_unless_its_instance_has_moved() {
    let http = |url| json!({"HTTP": url, "Interval": "1h"});
    let optimistic = json!({"HTTP": "http://h:2", "Interval": "1h", "Status": Passing});
    for (port, check, before, after) in [
        (1, http("http://h:1/ready"), Passing, Passing),
        (2, http("http://h:1"), Passing, Passing),
        (2, http("http://h:2"), Passing, Critical),
        (1, json!({"TTL": "1h"}), Passing, Passing),
        (2, optimistic.clone(), Passing, Passing),
        (2, optimistic, Critical, Critical),
    ] {
        let mut test = TestTable::new();
        test.put(json!({"Name": "web", "Port": 1, "Check": http("http://h:1")}));
        test.table.report("service:web", before, "", test.now, 0);
        test.put(json!({"Name": "web", "Port": port, "Check": check}));
        assert_eq!(
            test.status("service:web").0,
            after,
            "{port} {check} {before}"
        );
    }
}
