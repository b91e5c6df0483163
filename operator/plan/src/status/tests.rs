use uuid::Uuid;

use super::*;
use crate::observe::{
    Agent, Answers, GossipMember, Hibernation, Peer, Process, Raft, RaftData, Running,
};
use crate::plan::plan;
use crate::problem::{Blocks, Problem};
use operator_api::crd;
use operator_api::k8s::types::Condition;

const OURS: Uuid = Uuid::from_u128(10);
const START: Timestamp = Timestamp::UNIX_EPOCH;

fn resource() -> ConsulCluster {
    let text = "apiVersion: consulcluster.dev/v1alpha1\nkind: ConsulCluster\nmetadata: {name: d, generation: 4}\nspec: {}";
    crd::read(text).unwrap()
}

fn desired() -> Desired {
    Desired::new(&resource(), |_, number| format!("127.0.0.{}", number + 1))
}

fn server(role: RaftRole) -> Agent {
    let names = ["d-server-0", "d-server-1", "d-server-2"].map(str::to_owned);
    let raft = Raft {
        role,
        term: 2,
        num_peers: 2,
        last_log_index: 9,
        commit_index: 9,
        ..Raft::default()
    };
    let seen = |name: &String| GossipMember {
        name: name.clone(),
        server: true,
        cluster: Some(OURS),
        ..GossipMember::default()
    };
    let peer = |name: &String| Peer {
        name: name.clone(),
        voter: true,
        ..Peer::default()
    };
    let answers = Answers {
        version: "1.19.0".into(),
        cluster: Some(OURS),
        raft: Some(raft),
        members: names.iter().map(seen).collect(),
        peers: names.iter().map(peer).collect(),
        ..Answers::default()
    };
    Agent {
        process: Process::Running(Running::default()),
        raft_data: RaftData::Present,
        answers: Some(answers),
        ..Agent::default()
    }
}

fn healthy() -> Observed {
    let roles = [RaftRole::Leader, RaftRole::Follower, RaftRole::Follower];
    let servers = roles
        .into_iter()
        .enumerate()
        .map(|(n, role)| (format!("d-server-{n}"), server(role)));
    Observed {
        bootstrap: BootstrapState::Done(OURS),
        servers: servers.collect(),
        ..Observed::default()
    }
}

fn of(observed: &Observed) -> ConsulClusterStatus {
    planned(&desired(), observed)
}

fn planned(desired: &Desired, observed: &Observed) -> ConsulClusterStatus {
    let step = plan(desired, observed);
    status(&resource(), desired, observed, &step, START)
}

fn find<'a>(status: &'a ConsulClusterStatus, name: &str) -> &'a Condition {
    status.conditions.iter().find(|c| c.type_ == name).unwrap()
}

fn said<'a>(status: &'a ConsulClusterStatus, name: &str) -> (&'a str, &'a str) {
    let condition = find(status, name);
    (&condition.status, &condition.reason)
}

#[test]
fn a_healthy_cluster_is_ready_and_reports_its_voters_and_leader() {
    let status = of(&healthy());
    assert_eq!(said(&status, "Ready"), ("True", "UpToDate"));
    assert_eq!(said(&status, "Reconciling"), ("False", "UpToDate"));
    assert_eq!(said(&status, "Bootstrapped"), ("True", "BootstrapComplete"));
    assert_eq!(
        (status.voters, status.ready.as_deref(), status.servers),
        (3, Some("3/3"), 3)
    );
    assert_eq!(status.phase, Some(Phase::Running));
    assert_eq!(status.leader.as_deref(), Some("d-server-0"));
    assert_eq!(status.cluster_id, Some(OURS.to_string()));
    let roles: Vec<_> = status.members.iter().map(|m| m.role).collect();
    let expected = [MemberRole::Leader, MemberRole::Voter, MemberRole::Voter];
    assert_eq!(roles, expected.map(Some));
    assert_eq!(
        (status.observed_generation, status.version.as_deref()),
        (Some(4), Some("1.19.0"))
    );
}

#[test]
fn the_phase_is_not_healing_while_the_first_server_restarts() {
    let mut observed = healthy();
    observed.servers.get_mut("d-server-2").unwrap().answers = None;
    let step = Step::Wait(Waiting::Answer("d-server-2".to_owned()));
    let phase_after = |before| {
        let mut cluster = resource();
        cluster.status.get_or_insert_default().phase = Some(before);
        status(&cluster, &desired(), &observed, &step, START).phase
    };

    assert_eq!(phase_after(Phase::Rotating), Some(Phase::Rotating));
    assert_eq!(phase_after(Phase::Running), Some(Phase::Healing));
}

#[test]
fn conditions_are_unknown_while_no_server_responds() {
    let mut observed = healthy();
    observed
        .servers
        .values_mut()
        .for_each(|agent| agent.answers = None);
    let status = of(&observed);
    for name in ["Ready", "Available", "SingleCluster", "Bootstrapped"] {
        assert_eq!(said(&status, name), ("Unknown", "NoAnswer"), "{name}");
    }
    // Agents that deny the operator's requests look the same.
    let mut desired = desired();
    desired.lacks_token = true;
    let status = planned(&desired, &observed);
    let message = &status.conditions[0].message;
    assert!(message.contains("enable ACLs with spec.acl"), "{message}");
}

#[test]
fn a_hibernated_cluster_is_neither_ready_nor_stalled() {
    let mut observed = healthy();
    for agent in observed.servers.values_mut() {
        agent.process = Process::Absent;
        agent.answers = None;
    }
    let mut desired = desired();
    desired.hibernate = true;
    let asleep = planned(&desired, &observed);
    assert_eq!(asleep.phase, Some(Phase::Hibernated));
    for name in ["Ready", "Available"] {
        assert_eq!(said(&asleep, name), ("False", "Hibernated"), "{name}");
    }
    for name in ["Reconciling", "Stalled"] {
        assert_eq!(said(&asleep, name).0, "False", "{name}");
    }
    assert!(asleep.is_hibernated());
    desired.paused = true;
    assert!(
        planned(&desired, &observed).is_hibernated(),
        "still hibernated"
    );
    // Resume the cluster.
    desired.paused = false;
    desired.hibernate = false;
    observed.hibernation = Some(Hibernation {
        servers: 3,
        woken_revision: None,
    });
    let waking = planned(&desired, &observed);
    assert_eq!(waking.phase, Some(Phase::Waking));
    assert!(!waking.is_hibernated());
}

#[test]
fn ready_is_false_if_a_server_belongs_to_a_second_cluster() {
    let mut observed = healthy();
    let other = Uuid::from_u128(11);
    answers(&mut observed, 2).cluster = Some(other);
    let status = of(&observed);
    assert_eq!(said(&status, "SingleCluster"), ("False", "SecondCluster"));
    assert_eq!(said(&status, "Ready"), ("False", "SecondCluster"));
    assert_eq!(status.members[2].role, Some(MemberRole::Foreign));
}

#[test]
fn a_foreign_server_in_gossip_is_reported() {
    let mut observed = healthy();
    let foreign_server = GossipMember {
        name: "x".into(),
        address: "127.0.0.9:8301".into(),
        server: true,
        cluster: Some(Uuid::from_u128(12)),
        ..GossipMember::default()
    };
    answers(&mut observed, 0).members.push(foreign_server);
    let status = of(&observed);
    assert_eq!(said(&status, "SingleCluster"), ("False", "ForeignServers"));
    assert_eq!(status.foreign.len(), 1);
    assert_eq!(status.foreign[0].name, "x");
    assert_eq!(plan(&desired(), &observed), Step::Steady);
}

#[test]
fn stalled_cluster_is_neither_ready_nor_reconciling() {
    let mut observed = healthy();
    observed.servers.clear();
    let status = of(&observed);
    assert_eq!(said(&status, "Stalled"), ("True", "BootstrapDataLost"));
    assert_eq!(said(&status, "Reconciling"), ("False", "Stalled"));
    assert_eq!(
        (said(&status, "Ready").0, status.phase),
        ("False", Some(Phase::Stalled))
    );
}

#[test]
fn refused_object_makes_ready_false_but_a_volume_that_cannot_shrink_does_not() {
    let refuse = |object: &str| Problem::refused(object.into(), "no", Blocks::Nothing);
    let with = |before: Option<&ConsulClusterStatus>, problems: Option<&[Problem]>| {
        let mut status = of(&healthy());
        add_problems(&mut status, before, problems, START);
        status
    };
    let fine = with(None, Some(&[]));
    assert_eq!(said(&fine, "ObjectsApplied"), ("True", "AllApplied"));
    assert_eq!(fine.message, Some(Step::Steady.to_string()));
    let two = [refuse("Service a"), refuse("Service b")];
    let status = with(Some(&fine), Some(&two));
    assert_eq!(said(&status, "ObjectsApplied"), ("False", "Refused"));
    assert_eq!(said(&status, "Ready"), ("False", "Refused"));
    assert_eq!(said(&status, "Stalled").0, "False");
    assert!(
        status
            .message
            .as_ref()
            .unwrap()
            .contains("except as reported")
    );
    let condition = status.conditions.last().unwrap();
    assert_eq!(condition.message, format!("{}\n{}", two[0], two[1]));
    // The problems are unknown, for example because the operator is paused.
    let later = with(Some(&status), None);
    assert_eq!(later.conditions.last(), Some(condition));
    assert_eq!(with(None, None).conditions.len(), 7);
    let shrunk = Problem::volumes_cannot_shrink("c", "2Gi", "1Gi");
    let harmless = with(None, Some(std::slice::from_ref(&shrunk)));
    assert_eq!(said(&harmless, "Ready"), ("True", "UpToDate"));
    let mixed = with(None, Some(&[refuse("Service a"), shrunk]));
    assert_eq!(said(&mixed, "ObjectsApplied").1, "SeveralProblems");
}

#[test]
fn status_update_keeps_the_cluster_id_and_the_times_of_unchanged_conditions() {
    let first = of(&healthy());
    let later = Timestamp::from_second(100).unwrap();
    let cluster = ConsulCluster {
        status: Some(first.clone()),
        ..resource()
    };
    let desired = desired();
    let mut observed = healthy();
    observed.servers.get_mut("d-server-2").unwrap().process = Process::Absent;
    observed.servers.get_mut("d-server-2").unwrap().answers = None;
    observed.bootstrap = BootstrapState::Open;
    let step = plan(&desired, &observed);
    let second = status(&cluster, &desired, &observed, &step, later);
    let time = |name| find(&second, name).last_transition_time.0;
    assert_eq!(time("Available"), START, "still available");
    assert_eq!(time("Ready"), later, "not ready any more");
    assert_eq!(
        second.cluster_id, first.cluster_id,
        "cannot change once it is set"
    );
}

/// Mutable access to the answers of a server.
fn answers(observed: &mut Observed, number: usize) -> &mut Answers {
    let agent = observed.servers.get_mut(&format!("d-server-{number}"));
    agent.unwrap().answers.as_mut().unwrap()
}

#[test]
fn only_servers_that_can_write_count_as_ready_and_available() {
    let mut observed = healthy();
    let full = "no room on the disk: 0 bytes";
    answers(&mut observed, 2).not_ready = Some(full.to_owned().into());
    let status = of(&observed);
    assert_eq!(status.ready.as_deref(), Some("2/3"));
    assert_eq!(said(&status, "Ready"), ("False", "Progressing"));
    assert_eq!(said(&status, "Available"), ("True", "Quorum"));
    answers(&mut observed, 1).not_ready = Some("leaving".to_owned().into());
    assert_eq!(said(&of(&observed), "Available"), ("True", "Quorum"));
    answers(&mut observed, 0).unhealthy = vec!["d-server-1".into()];
    assert_eq!(said(&of(&observed), "Available"), ("False", "NoQuorum"));

    let mut observed = healthy();
    answers(&mut observed, 0).not_ready = Some(full.to_owned().into());
    let status = of(&observed);
    assert_eq!(said(&status, "Available"), ("False", "NoQuorum"));
    assert!(
        find(&status, "Available")
            .message
            .contains("grow the volumes")
    );
}

#[test]
fn move_aside_is_offered_only_for_the_server_that_diverged_from_the_leader() {
    let mut observed = healthy();
    for (by, about) in [(0, 2), (1, 2), (2, 0), (2, 1)] {
        let key = format!("diverged_history.d-server-{about}");
        answers(&mut observed, by)
            .alarms
            .insert(key, "Text.".into());
    }
    answers(&mut observed, 2).not_ready = Some("no leader is known".to_owned().into());
    let status = of(&observed);
    assert_eq!(said(&status, "Consistent"), ("False", "DivergedHistory"));
    assert_eq!(said(&status, "Ready"), ("False", "DivergedHistory"));
    let line = &find(&status, "Consistent").message;
    assert_eq!(line.lines().count(), 1, "{line}");
    assert!(
        line.contains(r#""moveAside":{"server":"d-server-2""#),
        "{line}"
    );
    let ([alarm], [remedy]) = (status.alarms.as_slice(), status.remedies.as_slice()) else {
        panic!("{status:?}")
    };
    assert_eq!(alarm.to_string(), *line);
    assert_eq!(
        (&*alarm.reason, &*alarm.node),
        ("DivergedHistory", "d-server-2")
    );
    assert_eq!(remedy.reason, "DivergedHistory");
    assert_eq!(remedy.move_aside.as_deref(), Some("d-server-2"));
}

#[test]
fn alarms_are_truncated_to_the_crd_limits_with_the_most_severe_first() {
    use kube_core::CustomResourceExt as _;
    let mut observed = healthy();
    let alarms = &mut answers(&mut observed, 1).alarms;
    for number in 0..100 {
        let key = format!("foreign_cluster.{number}{}", "ä".repeat(300));
        alarms.insert(key, "ä".repeat(40_000));
    }
    alarms.insert("state_mismatch.d-server-2".into(), "Text.".into());
    let status = of(&observed);
    let crd = serde_json::to_value(ConsulCluster::crd()).unwrap();
    let path = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/alarms";
    let schema = crd.pointer(path).unwrap();
    assert_eq!(schema["maxItems"], status.alarms.len());
    assert_eq!(status.alarms[0].reason, "StateMismatch");
    let fields = &schema["items"]["properties"];
    let long = &status.alarms[1];
    assert_eq!(fields["node"]["maxLength"], long.node.chars().count());
    assert_eq!(fields["message"]["maxLength"], long.message.chars().count());
}

/// Scripts read the tokens in these messages.
#[test]
fn recovery_token_appears_in_both_the_remedy_and_the_stall_message() {
    use crate::plan::{RecoveryOffer, Stall};
    let offer = RecoveryOffer {
        survivor: "a".into(),
        last_log_index: 9,
        code: "c0de".into(),
        expected: Some("b".into()),
    };
    let quorum = |offer| Stall::QuorumLost {
        voters: 3,
        alive: 1,
        needed: 2,
        offer,
        lost: Vec::new(),
    };
    let volumes = |voter| Stall::ForeignVolumes {
        from: "n/c".into(),
        voter,
        clone_code: "clone-1".into(),
        move_code: "move-1".into(),
    };
    for (stall, token, text) in [
        (
            quorum(Some(offer)),
            Some("c0de"),
            r#"1 of 3 voters still have their data and 2 are needed: restore the data of the other voters; if that data is lost, recover with a, which has the longest log (up to index 9), by setting {"spec":{"recovery":{"token":"c0de"}}}; the recovery loses all writes that the surviving server has not received; spec.recovery.survivor is b: remove the field, or restore the data of b"#,
        ),
        (
            quorum(None),
            None,
            "1 of 3 voters still have their data and 2 are needed: restore the data of the other voters",
        ),
        (
            volumes(Some("a".into())),
            Some("clone-1"),
            r#"the volumes have the data of ConsulCluster n/c, so no agent starts: if the volumes are a copy, start a separate cluster with the data of a by setting {"spec":{"recovery":{"token":"clone-1"}}}; if n/c is permanently gone and this resource replaces it, set that token to "move-1""#,
        ),
        (
            volumes(None),
            None,
            r#"the volumes have the data of ConsulCluster n/c, so no agent starts: for a clone, spec.servers and spec.recovery.survivor must include a server that has one of these volumes; if n/c is permanently gone and this resource replaces it, set that token to "move-1""#,
        ),
    ] {
        let step = Step::Stalled(stall);
        let status = status(&resource(), &desired(), &healthy(), &step, START);
        assert_eq!(find(&status, "Stalled").message, text);
        let remedy = status.remedies.first();
        assert_eq!(remedy.and_then(|remedy| remedy.token.as_deref()), token);
        assert!(remedy.is_none_or(|remedy| remedy.reason == said(&status, "Stalled").1));
    }
}

#[test]
fn a_foreign_cluster_alarm_warns_once_and_keeps_the_cluster_ready() {
    use crate::events::status_changes;
    let with = |text: &str| {
        let mut observed = healthy();
        let alarms = &mut answers(&mut observed, 1).alarms;
        alarms.insert("foreign_cluster.other".into(), text.into());
        alarms.insert("of_a_later_release.other".into(), text.into());
        of(&observed)
    };
    let calm = of(&healthy());
    let first = with("Once.");
    let later = with("Twice.");
    assert_eq!(said(&calm, "Consistent"), ("True", "NoAlarm"));
    assert_eq!(said(&first, "Consistent"), ("True", "ForeignCluster"));
    assert_eq!(said(&first, "Ready").0, "True");
    let events = status_changes(Some(&calm), &first);
    let events: Vec<_> = events
        .iter()
        .map(|e| (e.reason, &*e.note, e.warning))
        .collect();
    assert_eq!(events, [("ForeignCluster", "other: Once.", true)]);
    assert_eq!(status_changes(Some(&first), &later), []);
}

#[test]
fn a_repair_is_reported_as_an_event_for_one_hour() {
    use agent_types::repair::{Repair, RepairKind};
    let mut observed = healthy();
    answers(&mut observed, 1).last_repair = Some(Repair {
        kind: RepairKind::Rejoined,
        unix_ms: 0,
        damage: "corrupt log".to_owned(),
    });

    for (minutes, expected) in [(59, &["DataRepaired"][..]), (60, &[])] {
        observed.now = Timestamp::from_second(minutes * 60).unwrap();
        let events = crate::events::repairs(&observed);
        let reasons: Vec<_> = events.iter().map(|event| event.reason).collect();
        assert_eq!(reasons, expected);
    }
}
