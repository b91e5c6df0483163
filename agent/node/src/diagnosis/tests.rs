use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::*;
use crate::{Cause, KnownAddress, Obstacle};
use agent_gossip::{Member, Status, Tags};
use agent_leader::autopilot::ClusterHealth;
use agent_raft::codec::WireLogId;
use agent_rpc::ServerStatus;
use agent_state::{CaRoot, Check, HistoryEntry, HistoryEvent, RunStage, SERF_HEALTH, ServerRun};
use agent_tls::expiry::CertificateFile;
use agent_types::alarm::{Alarm, AlarmKind};
use agent_types::diagnosis::{HealthCounts, Severity, print};
use agent_types::restart::{RESTART_TIME_MAX, STOPPED_TAG};

const OWN: Uuid = Uuid::from_u128(500);
const DAY: i64 = 86_400;
/// The current Unix time in these tests, in seconds.
const NOW: i64 = 1000 * DAY;

fn alarm_of(kind: AlarmKind) -> (Alarm, Cause) {
    let alarm = Alarm {
        kind,
        node: "s9".to_owned(),
        what: "It was found.".to_owned(),
        remedy: "Do this.".to_owned(),
    };
    (alarm, Cause::Unknown)
}

/// A cluster fixture into which tests inject faults.
struct Cluster {
    observed: ClusterObservations,
    servers: Vec<ServerHealth>,
}

fn member_of(n: u8, tags: &[(&str, &str)]) -> Member {
    let all = [("role", "consul"), ("port", "8300"), ("build", "1.19.0:")];
    Member {
        name: format!("s{n}"),
        id: Uuid::from_u128(n.into()),
        addr: ([127, 0, 0, n], 8301).into(),
        generation: 1,
        status: Status::Alive,
        tags: all.into_iter().chain(tags.iter().copied()).collect(),
    }
}

fn server(n: u8) -> ServerHealth {
    ServerHealth {
        id: Uuid::from_u128(n.into()),
        name: format!("s{n}"),
        address: ([127, 0, 0, n], 8300).into(),
        member_status: Some(Status::Alive),
        version: "1.19.0".to_owned(),
        leader: n == 1,
        last_contact: Some(Duration::from_micros(2500)),
        last_term: 2,
        last_index: 900,
        healthy: true,
        voter: true,
        stable_since_ms: 5,
    }
}

impl Cluster {
    /// Healthy servers `s1` to `sN`, all of them voters.
    fn of(count: u8) -> Self {
        let cluster = OWN.to_string();
        let members = (1..=count).map(|n| Arc::new(member_of(n, &[("cluster", &cluster)])));
        Self {
            observed: ClusterObservations {
                node: "s1".to_owned(),
                cluster_id: Some(OWN),
                health: Some(ClusterHealth {
                    servers: Vec::new(),
                    healthy: true,
                    failure_tolerance: usize::from(count - 1) / 2,
                }),
                members: members.collect(),
                ..ClusterObservations::default()
            },
            servers: (1..=count).map(server).collect(),
        }
    }

    fn member(&mut self, n: usize) -> &mut Member {
        Arc::make_mut(&mut self.observed.members[n - 1])
    }

    /// Makes server `n` unresponsive, with this gossip status.
    fn lose(&mut self, n: usize, status: Status) {
        self.member(n).status = status;
        self.servers[n - 1].member_status = Some(status);
        self.servers[n - 1].last_contact = Some(Duration::from_secs(9));
        self.servers[n - 1].healthy = false;
    }

    fn without_leader(&mut self) {
        self.observed.health = None;
    }

    /// Servers 1 to 3 of seven remain, and their logs end at these terms and indexes.
    fn with_survivors(ends: [(u64, u64); 3]) -> Self {
        let mut cluster = Self::of(7);
        cluster.without_leader();
        for n in 4..=7 {
            cluster.lose(n, Status::Failed);
            cluster.servers[n - 1].last_index = 0;
        }
        for (server, (last_term, last_index)) in cluster.servers.iter_mut().zip(ends) {
            server.last_term = last_term;
            server.last_index = last_index;
            cluster.observed.statuses.push(ServerStatus {
                id: server.id,
                last_term,
                last_index,
                ..ServerStatus::default()
            });
        }
        cluster
    }

    fn survivor(&self) -> Option<String> {
        survivor(&self.observed, &self.servers).map(|survivor| survivor.name)
    }

    fn problems(&self) -> Vec<Problem> {
        problems(&self.observed, &self.servers, NOW as u64 * 1000)
    }
}

#[test]
fn diagnosis_on_a_server_without_data_lists_the_servers_that_have_raft_data() {
    let mut cluster = Cluster::with_survivors([(0, 0), (2, 900), (0, 0)]);
    cluster.servers.clear();
    let what = &cluster.problems()[0].what;
    assert!(what.ends_with("Servers with Raft data: s2."), "{what}");
}

#[test]
fn healthy_clusters_have_no_problems() {
    for count in [1, 3, 5] {
        assert_eq!(Cluster::of(count).problems(), [], "{count} servers");
    }
}

#[test]
fn live_non_voter_is_reported_unless_it_is_within_the_stabilization_time() {
    let mut cluster = Cluster::of(4);
    let reports = |cluster: &Cluster, part: &str| {
        let problem = &cluster.problems()[0];
        problem.kind == Kind::ServerNotVoting && problem.what.contains(part)
    };
    cluster.servers[3].voter = false;
    cluster.servers[3].stable_since_ms = (NOW as u64 - 60) * 1000;
    cluster.observed.stabilization_time = Some(Duration::ZERO);
    assert!(reports(&cluster, "has not promoted it"));
    cluster.observed.stabilization_time = Some(Duration::from_secs(60));
    assert_eq!(cluster.problems(), []);
    cluster.servers[3].healthy = false;
    assert!(reports(&cluster, "does not respond"));
    assert_eq!(cluster.problems().len(), 1);
    cluster.servers.pop();
    assert!(reports(&cluster, "has not added it"));
    cluster.member(4).status = Status::Leaving;
    assert_eq!(cluster.problems(), []);
}

#[test]
fn duplicate_raft_id_remedy_keeps_the_server_with_data() {
    let mut cluster = Cluster::of(3);
    cluster.member(1).tags.insert("raft_id", "7");
    for n in [2, 3] {
        *cluster.member(n.into()) = member_of(n, &[("raft_id", "7")]);
    }
    cluster.servers = vec![server(3)];
    let [problem] = &cluster.problems()[..] else {
        panic!("{:?}", cluster.problems());
    };
    assert!(problem.what.contains("s1, s2, s3 have the same Raft ID"));
    assert!(problem.steps[0].text.starts_with("On s2, s3, stop"));
}

#[test]
fn diagnosis_explains_why_servers_have_not_formed_a_cluster() {
    let three = ("expect", "3");
    for (third, part) in [
        (&[("expect", "5")][..], "but s3 has -bootstrap-expect=5"),
        (
            &[("port", "none")],
            "is 3, but the servers know only 2: s1, s2.",
        ),
        (&[], "are forming a cluster"),
        (&[three, ("raft_id", "7")], "s2, s3 have the same Raft ID"),
        (&[three], "are forming a cluster"),
    ] {
        let members = [
            member_of(1, &[three]),
            member_of(2, &[three, ("raft_id", "7")]),
            member_of(3, third),
        ];
        let observed = ClusterObservations {
            members: members.map(Arc::new).into(),
            ..ClusterObservations::default()
        };
        let what = &problems(&observed, &[], 0)[0].what;
        assert!(what.contains(part), "{what}");
    }
}

#[test]
fn rebuild_is_advised_only_while_no_lost_server_responds() {
    let mut cluster = Cluster::of(3);
    cluster.without_leader();
    cluster.lose(2, Status::Failed);
    cluster.lose(3, Status::Left);
    *cluster.member(1) = member_of(1, &[("expect", "3")]);
    cluster.servers.clear();
    let commands = |cluster: &Cluster| {
        let steps = cluster.problems().remove(0).steps.into_iter();
        let commands = steps.map(|step| step.command);
        commands.filter(|line| !line.is_empty()).collect::<Vec<_>>()
    };
    assert_eq!(
        commands(&cluster),
        ["agent force-leave -prune s2", "agent force-leave -prune s3"]
    );

    cluster.observed.statuses.push(ServerStatus {
        id: Uuid::from_u128(2),
        last_index: 900,
        ..ServerStatus::default()
    });
    assert!(commands(&cluster).is_empty());
}

/// The change to a healthy cluster of three, the severity, and parts of the problem and of its remedy.
type Row = (fn(&mut Cluster), Severity, &'static str, &'static str);

#[test]
fn each_fault_is_reported_with_the_expected_severity_and_remedy() {
    use Severity::{Critical, Warning};
    #[rustfmt::skip]
    let rows: [Row; 24] = [
        (|c| c.without_leader(), Critical, "an election is under way, with 3 of 3 voters alive, 2 needed.", "Wait a few seconds"),
        (|c| { c.without_leader(); c.lose(2, Status::Failed); c.lose(3, Status::Left); }, Critical, "No cluster leader: 1 of 3 voters alive, 2 needed.", "`agent join 127.0.0.3:8301`"),
        (|c| { c.without_leader(); c.servers.clear(); c.observed.members.clear(); }, Critical, "this agent knows no server", "`agent join`"),
        (|c| c.observed.shortage = Some(Shortage::DiskSpace.caused(&"4096 bytes left")), Critical, "s1 is full, so it accepts no writes and cannot lead: 4096 bytes left.", "free up disk space"),
        (|c| c.observed.alarms.push(alarm_of(AlarmKind::DivergedHistory)), Critical, "It was found.", "Do this."),
        (|c| c.observed.alarms.push(alarm_of(AlarmKind::ForeignCluster)), Warning, "It was found.", "Do this."),
        (|c| { c.without_leader(); c.observed.obstacle = Some(Obstacle::Blocked(vec!["s4".to_owned()])); }, Critical, "on s1. Servers that cannot connect to this one: s4.", "Open the server port"),
        (|c| c.lose(2, Status::Failed), Warning, "Server s2 has failed", "`agent force-leave s2`"),
        (|c| { c.lose(2, Status::Failed); c.servers[1].last_contact = Some(Duration::ZERO); }, Warning, "gossip does not reach it", "`serf/remote.keyring`"),
        (|c| { c.lose(2, Status::Failed); c.member(2).status = Status::Alive; }, Warning, "Server s2 is not healthy", "`agent status`"),
        (|c| c.lose(2, Status::Left), Warning, "Server s2 is in the Raft configuration, but not in the gossip pool.", "remove-peer -id=00000000-0000-0000-0000-000000000002`"),
        (|c| { c.servers[2].healthy = false; c.servers[2].last_index = 500; }, Warning, "Server s3 is not healthy: it last answered the leader 2ms ago, and is 400 log entries behind.", "`agent status`"),
        (|c| { c.member(1).tags.insert("bootstrap", "1"); c.lose(2, Status::Failed); }, Warning, "runs with `-bootstrap`", "Repair the unhealthy servers first: s2."),
        (|c| if let Some(health) = &mut c.observed.health { health.failure_tolerance = 0 }, Warning, "The failure tolerance is 0", "Start one more server"),
        (|c| { c.lose(2, Status::Failed); c.servers[2].healthy = false; if let Some(health) = &mut c.observed.health { health.failure_tolerance = 0 } }, Critical, "Writes fail or are slow: 1 of 3 voters healthy, 2 needed.", "first: s2, s3."),
        (|c| *c = Cluster::of(4), Warning, "4 voters tolerate no more failures than 3.", "on s4: `agent leave -node=s4`"),
        (|c| c.member(1).tags.insert("bootstrap", "1"), Warning, "Server s1 runs with `-bootstrap`, although the cluster has 3 servers.", r#"`retry_join = ["127.0.0.2:8301", "127.0.0.3:8301"]`"#),
        (|c| { c.member(1).tags.insert("release", "0.9.0"); c.member(2).tags.insert("release", "0.10.0"); c.member(3).tags.insert("release", "0.9.1"); }, Warning, "0.9.0 on s1; 0.9.1 on s3; 0.10.0 on s2.", "Install 0.10.0 on s1, s3,"),
        (|c| c.observed.certificates = certificate(NOW + 29 * DAY), Warning, "The TLS certificate /etc/a.pem of s1 expires at 1972-10-26T00:00:00Z.", "`agent reload`"),
        (|c| c.observed.certificates = certificate(NOW - DAY), Critical, "The TLS certificate /etc/a.pem of s1 expired at 1972-09-26T00:00:00Z.", "`agent reload`"),
        (|c| c.observed.certificates = certificate(NOW - DAY), Critical, "expired at", "send SIGHUP"),
        (|c| { c.lose(3, Status::Failed); c.servers.pop(); }, Warning, "Member s3 has failed.", "On s3, run `agent operator raft set-aside -data-dir=DIR` first"),
        (|c| c.observed.roots = roots(NOW + DAY), Warning, "The root certificate of the service mesh expires at", "`agent connect ca rotate`"),
        (|c| { c.observed.owner = Some("ns/demo".to_owned()); c.lose(2, Status::Failed); }, Warning, "Server s2 has failed", "`kubectl consulcluster status demo --namespace ns`"),
    ];
    for (damage, severity, what, remedy) in rows {
        let mut cluster = Cluster::of(3);
        damage(&mut cluster);
        let found = cluster.problems();
        let is_wanted = |problem: &&Problem| problem.what.contains(what);
        let problem = found.iter().find(is_wanted);
        let problem = problem.unwrap_or_else(|| panic!("no {what:?} in {found:?}"));
        assert_eq!(problem.severity, severity, "{problem:?}");
        assert!(problem.remedy.contains(remedy), "{problem:?}");
        assert!(
            found.is_sorted_by_key(|problem| problem.severity),
            "{found:?}"
        );
    }
}

#[test]
fn voter_failed_in_gossip_counts_for_the_quorum_only_if_caught_up() {
    for (behind, severity) in [(0, Severity::Warning), (1, Severity::Critical)] {
        let mut cluster = Cluster::of(3);
        cluster.lose(2, Status::Failed);
        cluster.lose(3, Status::Failed);
        cluster.servers[1].last_contact = Some(Duration::ZERO);
        cluster.servers[1].last_index = cluster.servers[0].last_index - behind;
        cluster.observed.health.as_mut().unwrap().failure_tolerance = 0;
        let problems = cluster.problems();
        assert_eq!(problems[0].severity, severity, "{problems:?}");
    }
}

#[test]
fn stalled_disk_or_stuck_agent_is_the_only_reported_cause_of_a_missing_leader() {
    let stall = agent_env::PendingCall {
        operation: "sync",
        directory: std::path::Path::new("/data/raft").into(),
        age: std::time::Duration::from_secs(7),
    };
    let stuck = "no progress in Raft".to_owned();
    for (disk_stall, stuck, what) in [
        (
            Some(stall),
            None,
            "sync in /data/raft has not returned for 7 s",
        ),
        (None, Some(stuck), "s1 is stuck: no progress in Raft."),
    ] {
        let mut cluster = Cluster::with_survivors([(2, 900); 3]);
        cluster.observed.disk_stall = disk_stall;
        cluster.observed.stuck = stuck;
        let [problem] = &cluster.problems()[..] else {
            panic!("{:?}", cluster.problems());
        };
        assert!(problem.what.contains(what), "{problem:?}");
        assert_eq!(problem.severity, Severity::Critical);
    }
}

#[test]
fn recovery_picks_the_server_with_the_most_recent_log_and_breaks_ties_by_name() {
    for (ends, wanted) in [
        ([(2, 900), (3, 10), (2, 950)], "s2"),
        ([(2, 900), (2, 10), (2, 950)], "s3"),
        ([(0, 0), (2, 900), (2, 900)], "s2"),
    ] {
        let cluster = Cluster::with_survivors(ends);
        assert_eq!(cluster.survivor().as_deref(), Some(wanted));
        let [problem] = &cluster.problems()[..] else {
            panic!("{:?}", cluster.problems());
        };
        let commands = problem.steps.iter().filter(|step| !step.command.is_empty());
        let commands: Vec<_> = commands.map(|step| (&*step.node, &*step.command)).collect();
        assert_eq!(commands, [(wanted, "agent operator raft recover")]);
    }
}

#[test]
fn recovery_is_offered_if_all_remaining_voters_lack_committed_entries() {
    let mut cluster = Cluster::with_survivors([(2, 900); 3]);
    cluster.servers.truncate(5);
    assert_eq!(cluster.survivor(), None);
    cluster.observed.obstacle = Some(Obstacle::Behind(WireLogId {
        term: 2,
        index: 901,
    }));
    assert_eq!(cluster.survivor().as_deref(), Some("s1"));
    assert!(cluster.problems()[0].what.ends_with("up to index 901."));

    // The others can elect a voter that has the entries.
    cluster.observed.statuses[1].last_index = 901;
    assert_eq!(cluster.survivor(), None);
}

#[test]
fn a_joint_configuration_is_recovered_only_if_one_of_its_sets_lacks_a_majority() {
    let ids = |numbers: &[u128]| numbers.iter().copied().map(Uuid::from_u128).collect();
    let mut cluster = Cluster::with_survivors([(2, 900); 3]);
    cluster.observed.joint_voters = Some([ids(&[1, 2, 3]), ids(&[1, 2, 3, 4])]);
    assert_eq!(cluster.survivor(), None);

    cluster.observed.joint_voters = Some([ids(&[1, 2, 4]), ids(&[1, 2, 4, 5])]);
    assert_eq!(cluster.survivor().as_deref(), Some("s1"));
    let what = &cluster.problems()[0].what;
    assert!(what.contains("2 of 4 voters alive, 3 needed"), "{what}");
}

/// Server 1 of three has left and restarted: it knows no other member, but remembers the gossip address of server 2.
fn after_leave() -> Cluster {
    let mut cluster = Cluster::with_survivors([(2, 900); 3]);
    cluster.servers.truncate(3);
    cluster.observed.members.truncate(1);
    cluster.observed.statuses.truncate(1);
    for server in &mut cluster.servers[1..] {
        server.member_status = None;
        server.healthy = false;
    }
    let remembered = (cluster.servers[1].id, ([127, 0, 0, 2], 9301).into());
    cluster.observed.remembered_addresses = [remembered].into();
    cluster
}

fn address_of(server: &ServerHealth) -> KnownAddress {
    KnownAddress {
        id: server.id,
        name: server.name.clone(),
        address: server.address,
    }
}

#[test]
fn server_that_has_left_is_advised_to_rejoin_instead_of_recovering() {
    let mut cluster = after_leave();
    cluster.observed.unjoined = cluster.servers[1..].iter().map(address_of).collect();
    assert_eq!(cluster.survivor(), None);
    let [problem] = &cluster.problems()[..] else {
        panic!("{:?}", cluster.problems());
    };
    assert_eq!(
        problem.steps[0].command,
        "agent join 127.0.0.2:9301 127.0.0.3"
    );
    assert!(!problem.remedy.contains("raft recover"), "{problem:?}");
}

#[test]
fn diagnosis_advises_joining_voters_of_unknown_state_before_it_advises_a_recovery() {
    let cluster = after_leave();
    assert_eq!(cluster.survivor().as_deref(), Some("s1"));
    let problem = &cluster.problems()[0];
    assert!(
        problem.what.contains("The state of s2, s3 is unknown"),
        "{problem:?}"
    );
    assert_eq!(problem.steps[0].command, "agent join 127.0.0.2:9301");
}

#[test]
fn recovery_can_pick_a_server_that_is_not_in_the_raft_configuration() {
    let mut cluster = Cluster::with_survivors([(2, 900), (2, 900), (3, 950)]);
    cluster.servers.remove(2);
    assert_eq!(cluster.survivor().as_deref(), Some("s3"));
    cluster.observed.statuses.pop();
    assert_eq!(cluster.survivor(), None);
}

#[test]
fn diverged_server_is_advised_to_discard_its_data_only_if_the_others_have_a_leader() {
    let mut cluster = Cluster::with_survivors([(2, 900); 3]);
    let (alarm, _) = alarm_of(AlarmKind::DivergedHistory);
    cluster
        .observed
        .alarms
        .push((alarm, Cause::DataOf("s1".to_owned())));
    assert_eq!(cluster.problems()[0].remedy, "Do this.");
    cluster.observed.statuses[1].has_leader = true;
    assert!(cluster.problems()[0].remedy.contains("set-aside -node=s1"));
}

#[test]
fn no_recovery_is_offered_if_it_risks_more_data_loss_or_split_brain() {
    let changes: [fn(&mut Cluster); 8] = [
        |c| c.observed.owner = Some("ns/demo".to_owned()),
        // A server is alive, and its log is unknown.
        |c| c.observed.statuses.truncate(2),
        |c| c.observed.statuses[2].has_leader = true,
        // A server responds although gossip lists it as failed.
        |c| {
            let id = c.servers[3].id;
            c.observed.statuses.push(ServerStatus {
                id,
                ..c.observed.statuses[0]
            });
        },
        |c| c.observed.alarms.push(alarm_of(AlarmKind::DivergedHistory)),
        |c| c.observed.obstacle = Some(Obstacle::Blocked(vec!["s2".to_owned()])),
        |c| c.observed.obstacle = Some(Obstacle::Superseded("s2".to_owned())),
        // A single server outside the gossip pool is not a majority, but it may have a newer configuration.
        |c| c.observed.unjoined.push(address_of(&c.servers[3])),
    ];
    for (at, change) in changes.into_iter().enumerate() {
        let mut cluster = Cluster::with_survivors([(2, 900); 3]);
        change(&mut cluster);
        assert_eq!(cluster.survivor(), None, "change {at}");
        let found = format!("{:?}", cluster.problems());
        assert!(!found.contains("raft recover"), "change {at}: {found}");
    }
}

fn certificate(ends: i64) -> Vec<CertificateFile> {
    let validity = Validity { begins: 0, ends };
    let path = "/etc/a.pem".into();
    vec![CertificateFile {
        path,
        validity,
        is_ca: false,
    }]
}

fn roots(ends: i64) -> Vec<Arc<CaRoot>> {
    let key = rcgen::KeyPair::generate().unwrap();
    let cert = rcgen::CertificateParams::default().self_signed(&key);
    vec![Arc::new(CaRoot {
        root_cert: cert.unwrap().pem(),
        not_after_ms: ends as u64 * 1000,
        active: true,
        ..CaRoot::default()
    })]
}

#[test]
fn harmless_states_such_as_a_leaving_server_are_not_reported_as_problems() {
    let none: [fn(&mut Cluster); 5] = [
        // A server restarts or leaves.
        |c| c.lose(2, Status::Leaving),
        // The first server of a new cluster.
        |c| {
            *c = Cluster::of(1);
            c.member(1).tags.insert("bootstrap", "1");
        },
        |c| c.observed.certificates = certificate(NOW + 31 * DAY),
        // A client of another release.
        |c| {
            let mut client = member_of(9, &[]);
            client.tags = Tags::from([("role", "node"), ("build", "1.18.0:")]);
            c.observed.members.push(Arc::new(client));
        },
        // A healthy learner, while the stabilization time is unknown.
        |c| {
            *c = Cluster::of(5);
            c.servers[4].voter = false;
        },
    ];
    for (at, change) in none.into_iter().enumerate() {
        let mut cluster = Cluster::of(3);
        change(&mut cluster);
        assert_eq!(cluster.problems(), [], "change {at}");
    }
}

#[test]
fn many_failed_members_are_reported_as_one_problem() {
    let mut cluster = Cluster::of(3);
    for n in 10..20 {
        cluster.observed.members.push(Arc::new(Member {
            status: Status::Failed,
            ..member_of(n, &[])
        }));
    }
    let found = cluster.problems();
    assert_eq!(found.len(), 1);
    let wanted = "10 members have failed: s10, s11, s12, s13, s14 and 5 more.";
    assert_eq!(found[0].what, wanted);
}

#[test]
fn an_expired_intermediate_certificate_is_a_problem() {
    let expired = || {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(1970, 1, 1);
        params.not_after = rcgen::date_time_ymd(1970, 1, 2);
        let key = rcgen::KeyPair::generate().unwrap();
        params.self_signed(&key).unwrap().pem()
    };
    let mut cluster = Cluster::of(3);
    cluster.observed.roots = roots(NOW + 365 * DAY);
    let root = Arc::make_mut(&mut cluster.observed.roots[0]);
    root.root_cert = expired();
    root.intermediate_certs = vec![expired()];
    let found = cluster.problems();
    assert!(
        found[0].what.starts_with("The intermediate certificate"),
        "{found:?}"
    );
}

#[test]
fn configured_mesh_root_outside_its_validity_period_is_reported() {
    for (begins, count) in [(NOW - 3 * DAY, 1), (NOW - DAY, 0), (NOW + DAY, 1)] {
        let mut cluster = Cluster::of(3);
        let ends = begins + 2 * DAY;
        cluster.observed.pending_root = Some(Validity { begins, ends });
        assert_eq!(cluster.problems().len(), count, "{begins}");
    }
}

#[test]
fn a_stored_root_with_malformed_pem_is_a_problem() {
    let mut cluster = Cluster::of(3);
    cluster.observed.roots = roots(NOW + 365 * DAY);
    let root = Arc::make_mut(&mut cluster.observed.roots[0]);
    root.root_cert
        .push_str("-----BEGIN CERTIFICATE-----\nMIIB\n");
    let found = cluster.problems();
    assert!(found[0].what.starts_with("Proxies cannot use"), "{found:?}");
}

/// Three servers. The second has failed in gossip, and is critical in the catalog.
fn without_second_server() -> Cluster {
    let mut cluster = Cluster::of(3);
    cluster.lose(2, Status::Failed);
    cluster.observed.health.as_mut().unwrap().failure_tolerance = 0;
    let counts = HealthCounts {
        total: 3,
        passing: 2,
        warning: 0,
        critical: 1,
    };
    cluster.observed.catalog = Some(CatalogHealth {
        services: counts,
        nodes: counts,
        ..CatalogHealth::default()
    });
    cluster.observed.critical_checks = vec![check("s2", SERF_HEALTH, "")];
    cluster
}

fn check(node: &str, id: &str, service: &str) -> Arc<Check> {
    Arc::new(Check {
        node: node.into(),
        check_id: id.into(),
        service_id: service.into(),
        ..Check::default()
    })
}

fn entry(event: HistoryEvent, age_seconds: u64, evidence: String) -> Arc<HistoryEntry> {
    Arc::new(HistoryEntry {
        unix_ms: (NOW as u64 - age_seconds) * 1000,
        event,
        raft_id: 2,
        node: "s2".to_owned(),
        text: String::new(),
        evidence,
        index: 0,
    })
}

impl Cluster {
    /// The kinds of the root-cause problems, which are the ones shown to users.
    fn causes(&self) -> Vec<Kind> {
        let problems = self.problems().into_iter();
        let causes = problems.filter(|problem| problem.caused_by.is_none());
        causes.map(|problem| problem.kind).collect()
    }

    fn announce_stop(&mut self, n: usize, age_seconds: i64) {
        let stopped_ms = (NOW - age_seconds) * 1000;
        let tags = &mut self.member(n).tags;
        tags.insert(STOPPED_TAG, stopped_ms.to_string());
    }
}

#[test]
fn dead_server_is_reported_as_the_root_cause_followed_by_its_consequences() {
    let cluster = without_second_server();
    assert_eq!(cluster.causes(), [Kind::ServerDown]);

    let problems = cluster.problems();
    assert!(problems[0].what.contains("The failure tolerance is 0"));
    let kinds: Vec<_> = problems[1..].iter().map(|problem| problem.kind).collect();
    let consequences = [
        Kind::NoFailureTolerance,
        Kind::CriticalNodes,
        Kind::CriticalServices,
    ];
    assert_eq!(kinds, consequences);
}

#[test]
fn a_dead_server_does_not_hide_unrelated_problems() {
    let mut cluster = without_second_server();
    let checks = &mut cluster.observed.critical_checks;
    checks.push(check("s1", "http", "web"));
    assert_eq!(cluster.causes(), [Kind::ServerDown, Kind::CriticalServices]);

    cluster.observed.critical_checks[1] = check("s1", "disk", "");
    assert!(cluster.causes().contains(&Kind::CriticalNodes));

    cluster.lose(3, Status::Failed);
    assert_eq!(cluster.causes()[0], Kind::NoFailureTolerance);
}

#[test]
fn gracefully_stopped_server_is_reported_as_restarting_for_a_limited_time() {
    let mut cluster = without_second_server();
    let time_max = RESTART_TIME_MAX.as_secs() as i64;
    cluster.announce_stop(2, time_max - 1);
    assert_eq!(
        print(&cluster.problems()),
        "\nRESTARTING: Server s2 has stopped gracefully, and is expected back. \
         The failure tolerance is 0: if one more voter fails, the cluster loses its quorum.\n"
    );
    assert!(!format!("{:?}", cluster.problems()).contains("Repair"));

    // The negative age simulates a clock that is far ahead.
    for age in [time_max, -time_max] {
        cluster.announce_stop(2, age);
        assert_eq!(cluster.causes(), [Kind::ServerDown]);
    }
}

#[test]
fn unhealthy_server_counts_as_restarting_only_shortly_after_a_graceful_restart() {
    let run = |stage, age_seconds| {
        let run = ServerRun {
            generation: 1,
            stage,
            release: String::new(),
        };
        entry(HistoryEvent::Voter, age_seconds, run.evidence())
    };
    for (before, age_seconds, status, kind) in [
        (RunStage::Stopped, 1, Status::Alive, Kind::ServerRestarting),
        (RunStage::Stopped, 30, Status::Alive, Kind::ServerUnhealthy),
        (RunStage::Stopped, 1, Status::Failed, Kind::ServerDown),
        (RunStage::Failed, 1, Status::Alive, Kind::ServerUnhealthy),
    ] {
        let mut cluster = without_second_server();
        cluster.lose(2, status);
        cluster.observed.history = vec![run(before, 40), run(RunStage::Running, age_seconds)];
        assert_eq!(cluster.causes(), [kind], "{before:?} {age_seconds}");
    }
}

#[test]
fn bootstrap_server_that_left_is_not_reported_if_three_voters_remain() {
    let mut cluster = Cluster::of(4);
    cluster.lose(2, Status::Left);
    cluster.servers.remove(1);
    cluster.member(2).tags.insert("bootstrap", "1");
    cluster.observed.history = vec![entry(HistoryEvent::Left, 5, String::new())];
    assert_eq!(cluster.causes(), []);
}

#[test]
fn server_that_left_is_reported_as_restarting_only_if_it_had_the_bootstrap_flag() {
    let mut cluster = Cluster::of(3);
    cluster.lose(2, Status::Left);
    cluster.servers.remove(1);
    cluster.observed.health.as_mut().unwrap().failure_tolerance = 0;
    cluster.observed.history = vec![entry(HistoryEvent::Left, 5, String::new())];
    assert_eq!(cluster.causes(), [Kind::NoFailureTolerance]);

    cluster.member(2).tags.insert("bootstrap", "1");
    assert_eq!(cluster.causes(), [Kind::ServerRestarting]);

    cluster.observed.history = vec![entry(HistoryEvent::Left, 500, String::new())];
    assert_eq!(cluster.causes(), [Kind::NoFailureTolerance]);
}
