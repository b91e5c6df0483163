use std::sync::Arc;
use std::time::Duration;

use uuid::Uuid;

use super::*;
use crate::leader::autopilot::ClusterHealth;
use crate::node::Obstacle;
use crate::tls::expiry::CertificateFile;
use agent_gossip::{Member, Tags};
use agent_state::CaRoot;
use agent_types::alarm::AlarmKind;

const OWN: Uuid = Uuid::from_u128(500);
const DAY: i64 = 86_400;
/// Today.
const NOW: i64 = 1000 * DAY;

fn alarm_of(kind: AlarmKind) -> Alarm {
    Alarm {
        kind,
        node: "s9".to_owned(),
        what: "It was found.".to_owned(),
        remedy: "Do this.".to_owned(),
    }
}

/// A cluster that tests damage.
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
        member_status: "alive".to_owned(),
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

    /// The server does not answer, and gossip has this to say about it.
    fn lose(&mut self, n: usize, status: Status) {
        self.member(n).status = status;
        self.servers[n - 1].member_status = status.to_string();
        self.servers[n - 1].healthy = false;
    }

    fn without_leader(&mut self) {
        self.observed.health = None;
    }

    fn problems(&self) -> Vec<Problem> {
        problems(&self.observed, &self.servers, NOW as u64 * 1000)
    }
}

#[test]
fn healthy_clusters_have_no_problems() {
    for count in [1, 3, 5] {
        assert_eq!(Cluster::of(count).problems(), [], "{count} servers");
    }
}

/// The change to a healthy cluster of three, the severity, and parts of the problem and of its remedy.
type Row = (fn(&mut Cluster), Severity, &'static str, &'static str);

#[test]
fn each_problem_has_a_remedy() {
    use Severity::{Critical, Warning};
    #[rustfmt::skip]
    let rows: [Row; 19] = [
        (|c| c.without_leader(), Critical, "No cluster leader, although 3 of 3 voters are alive.", "by itself in about a second"),
        (|c| { c.without_leader(); c.lose(2, Status::Failed); c.lose(3, Status::Failed); }, Critical, "No cluster leader: 1 of 3 voters alive, 2 needed.", "`raft/peers.json`"),
        (|c| { c.without_leader(); c.servers.clear(); }, Critical, "reaches no server that belongs to a cluster", "`agent join ADDRESS`"),
        (|c| c.observed.disk_full = Some("4096 bytes left".to_owned()), Critical, "is full, so it takes no writes and does not lead: 4096 bytes left.", "Free space"),
        (|c| c.observed.alarms.push(alarm_of(AlarmKind::DivergedHistory)), Critical, "It was found.", "Do this."),
        (|c| c.observed.alarms.push(alarm_of(AlarmKind::ForeignCluster)), Warning, "It was found.", "Do this."),
        (|c| { c.without_leader(); c.observed.obstacle = Some(Obstacle { what: "s4 is missing.".to_owned(), remedy: "Start it." }); }, Critical, "are alive. s4 is missing.", "Start it."),
        (|c| c.lose(2, Status::Failed), Warning, "Server s2 has failed", "`agent force-leave s2`"),
        (|c| c.lose(2, Status::Left), Warning, "Server s2 is in the Raft configuration, but not in the gossip pool.", "remove-peer -address=127.0.0.2:8300`"),
        (|c| { c.servers[2].healthy = false; c.servers[2].last_index = 500; }, Warning, "Server s3 is not healthy: it last answered the leader 2ms ago, and is 400 log entries behind.", "`refused a snapshot`"),
        (|c| { c.servers[2].healthy = false; c.servers[2].last_contact = None; }, Warning, "it has not answered the leader yet", "`last_log_index`"),
        (|c| if let Some(health) = &mut c.observed.health { health.failure_tolerance = 0 }, Warning, "If one more voter fails", "`agent -server -retry-join ADDRESS`"),
        (|c| *c = Cluster::of(4), Warning, "4 voters tolerate no more failures than 3.", "`agent leave`"),
        (|c| c.member(1).tags.insert("bootstrap", "1"), Warning, "Server s1 runs with `-bootstrap`, although the cluster has 3 servers.", "without `-bootstrap`"),
        (|c| c.member(2).tags.insert("ft_new", "1"), Warning, "there is another one on s2 than on s1, s3.", "`agent version`"),
        (|c| c.observed.certificates = certificate(NOW + 29 * DAY), Warning, "The TLS certificate /etc/a.pem expires at 1972-10-26T00:00:00Z.", "`agent reload`"),
        (|c| c.observed.certificates = certificate(NOW - DAY), Critical, "The TLS certificate /etc/a.pem expired at 1972-09-26T00:00:00Z.", "`agent reload`"),
        (|c| c.observed.roots = roots(NOW + DAY), Warning, "The root certificate of the service mesh expires at", "`agent connect ca set-config`"),
        (|c| c.observed.members.push(Arc::new(Member { status: Status::Failed, ..member_of(9, &[]) })), Warning, "Member s9 has failed.", "`agent force-leave NAME`"),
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

fn certificate(ends: i64) -> Vec<CertificateFile> {
    let validity = Validity { begins: 0, ends };
    let path = "/etc/a.pem".into();
    vec![CertificateFile { path, validity }]
}

fn roots(ends: i64) -> Vec<Arc<CaRoot>> {
    vec![Arc::new(CaRoot {
        not_after_ms: ends as u64 * 1000,
        active: true,
        ..CaRoot::default()
    })]
}

#[test]
fn what_is_meant_to_be_is_no_problem() {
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
        // A server that is not in a cluster yet waits to be joined.
        |c| c.observed.members.push(Arc::new(member_of(9, &[]))),
    ];
    for (at, change) in none.into_iter().enumerate() {
        let mut cluster = Cluster::of(3);
        change(&mut cluster);
        assert_eq!(cluster.problems(), [], "change {at}");
    }
}

#[test]
fn many_failed_members_are_one_problem() {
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
