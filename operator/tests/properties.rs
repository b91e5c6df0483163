//! Properties of the planner: the safety rules hold from any state, and without further faults
//! every cluster becomes steady.

#![allow(clippy::unwrap_used)]

mod fake;

use fake::{Fake, desired};
use operator::observe::*;
use operator::plan::{Stall, Step, plan};
use proptest::prelude::*;
use uuid::Uuid;

/// Limit of rounds. Rebuilding a chain of five servers takes about 200.
const ROUNDS: usize = 2000;

fn name(number: usize) -> String {
    format!("demo-server-{number}")
}

fn configure(fake: &mut Fake, revision: &str) {
    fake.desired.revision = revision.to_owned();
    fake.desired.client_revision = revision.to_owned();
}

#[test]
fn the_manual_bootstrap_steps_are_taken_in_order() {
    let mut fake = Fake::new(desired(3, 2));
    assert!(fake.run(ROUNDS), "{:?}", fake.steps);
    let words: Vec<_> = fake
        .steps
        .iter()
        .map(|step| {
            format!("{step:?}")
                .split([' ', '('])
                .next()
                .unwrap()
                .to_owned()
        })
        .collect();
    let expected = [
        "Reserve",
        "StartFirst",
        "Record",
        "StartServers",
        "Join",
        "Join",
        "RestartFirstWithoutBootstrap",
        "StartAgain",
        "Join",
        "StartClients",
        "Join",
        "Join",
        "SetMinQuorum",
    ];
    assert_eq!(words, expected, "{:#?}", fake.steps);
    assert_eq!((fake.formed, fake.flagged(), fake.voters()), (1, 0, 3));
}

#[test]
fn a_single_server_ends_up_running_without_bootstrap() {
    let mut fake = Fake::new(desired(1, 0));
    assert!(fake.run(ROUNDS), "{:?}", fake.steps);
    assert_eq!((fake.formed, fake.flagged(), fake.voters()), (1, 0, 1));
}

#[test]
fn servers_are_added_and_removed_one_at_a_time() {
    let mut fake = Fake::new(desired(3, 0));
    assert!(fake.run(ROUNDS));
    for servers in [5, 7, 5, 3, 1, 3] {
        fake.desired.servers = servers;
        assert!(fake.run(ROUNDS), "{servers}: {:?}", fake.steps);
        assert_eq!(
            (fake.voters(), fake.formed, fake.flagged()),
            (servers, 1, 0),
            "{servers}"
        );
    }
}

#[test]
fn a_new_configuration_reaches_all_agents_and_the_leader_last() {
    let mut fake = Fake::new(desired(3, 1));
    assert!(fake.run(ROUNDS));
    fake.steps.clear();
    configure(&mut fake, "next");
    assert!(fake.run(ROUNDS), "{:?}", fake.steps);
    let stopped: Vec<_> = fake
        .steps
        .iter()
        .filter(|s| {
            matches!(
                s,
                Step::ReplaceServer { .. } | Step::TransferLeader { .. } | Step::StopClient { .. }
            )
        })
        .collect();
    let transfer = stopped
        .iter()
        .position(|s| matches!(s, Step::TransferLeader { .. }));
    assert_eq!((stopped.len(), transfer), (5, Some(2)), "{stopped:?}");
    assert_eq!(fake.voters(), 3);
}

#[test]
fn no_server_is_updated_before_the_image_check_but_dead_servers_restart() {
    let mut fake = Fake::new(desired(3, 1));
    assert!(fake.run(ROUNDS));
    fake.steps.clear();
    // Another setting has changed, too.
    configure(&mut fake, "next");
    let check = ImageCheck {
        image: "agent:2".into(),
        current: "agent:1".into(),
        subject: operator::observe::CheckSubject::Image,
        state: ImageCheckState::Due,
    };
    let refused = ImageCheck {
        state: ImageCheckState::Refused("no such image".into()),
        ..check.clone()
    };
    for (check, started) in [(check, 1), (refused, 0)] {
        fake.image_check = Some(check);
        fake.kill("demo-server-1");
        for _ in 0..50 {
            fake.step();
        }
        let stopped = |s: &&Step| matches!(s, Step::ReplaceServer { .. } | Step::StopClient { .. });
        assert_eq!(fake.steps.iter().find(stopped), None);
        let checks = fake.steps.iter();
        let checks = checks.filter(|s| matches!(s, Step::CheckImage { .. }));
        assert_eq!(checks.count(), started, "{:?}", fake.steps);
        let observed = fake.observe();
        assert!(observed.servers.values().all(|a| a.answers.is_some()));
        fake.steps.clear();
    }
    // The cluster can still be scaled while the new image is refused.
    fake.desired.servers = 5;
    for _ in 0..300 {
        fake.step();
    }
    assert_eq!(fake.voters(), 5);
    fake.image_check = None;
    assert!(fake.run(ROUNDS), "{:?}", fake.steps);
}

#[test]
fn killing_all_agents_at_once_preserves_the_cluster() {
    for servers in [1, 3, 5] {
        let mut fake = Fake::new(desired(servers, 1));
        assert!(fake.run(ROUNDS));
        fake.kill_all();
        fake.forget_bootstrap();
        assert!(fake.run(ROUNDS), "{:?}", fake.steps);
        assert_eq!((fake.formed, fake.flagged()), (1, 0));
    }
}

#[test]
fn a_scale_down_while_all_servers_are_dead_regains_its_quorum() {
    let mut fake = Fake::new(desired(3, 0));
    assert!(fake.run(ROUNDS));
    fake.kill_all();
    fake.desired.servers = 1;
    assert!(fake.run(ROUNDS), "{:?}", fake.steps);
    assert_eq!((fake.voters(), fake.formed), (1, 1));
}

/// Runs `end`. If that stalls with `DataBeyondSpec`, raises the number of servers as the stall advises, and runs `end` again. The
/// operator does not start servers beyond the spec by itself, because they may have old data.
fn reaches(fake: &mut Fake, end: impl Fn(&mut Fake) -> bool) -> bool {
    if end(fake) {
        return true;
    }
    let Step::Stalled(Stall::DataBeyondSpec { count, .. }) = plan(&fake.desired, &fake.observe())
    else {
        return false;
    };
    fake.desired.servers = count;
    end(fake)
}

#[test]
fn servers_beyond_spec_servers_are_not_started_to_recover_lost_data() {
    let mut fake = Fake::new(desired(3, 0));
    assert!(fake.run(ROUNDS));
    fake.kill_all();
    fake.wipe("demo-server-0");
    fake.desired.servers = 1;
    assert!(!fake.run(100), "{:?}", fake.steps);
    assert_eq!(fake.running(), 0);
    assert!(
        reaches(&mut fake, |fake| fake.run(ROUNDS)),
        "{:?}",
        fake.steps
    );
    assert_eq!((fake.voters(), fake.formed), (3, 1));
}

#[test]
fn hibernation_stops_clients_first_and_spec_changes_wait_until_the_cluster_resumes() {
    let mut fake = Fake::new(desired(3, 1));
    assert!(fake.run(ROUNDS));
    fake.steps.clear();
    assert!(fake.hibernate(ROUNDS), "{:?}", fake.steps);
    let hibernate = Step::Hibernate { servers: 3 };
    assert_eq!(fake.steps, [Step::StopClients, hibernate]);
    fake.steps.clear();
    fake.desired.servers = 5;
    fake.desired.hibernate = false;
    assert!(fake.run(ROUNDS), "{:?}", fake.steps);
    let at = |wanted: fn(&Step) -> bool| fake.steps.iter().position(wanted);
    let back = at(|step| *step == Step::EndHibernation);
    let scaled = at(|step| matches!(step, Step::StartServers(_)));
    let clients = at(|step| matches!(step, Step::StartClients(_)));
    assert!(back.is_some() && back < scaled && back < clients);
    assert_eq!((fake.voters(), fake.formed), (5, 1));
}

#[test]
fn a_new_image_is_checked_after_a_hibernation_and_not_before() {
    let mut fake = Fake::new(desired(3, 1));
    assert!(fake.run(ROUNDS));
    fake.steps.clear();
    // Another setting has changed, too. The servers try it before all of them stop.
    configure(&mut fake, "next");
    fake.image_check = Some(ImageCheck {
        image: "agent:2".into(),
        current: "agent:1".into(),
        subject: operator::observe::CheckSubject::Image,
        state: ImageCheckState::Due,
    });
    assert!(fake.hibernate(ROUNDS), "{:?}", fake.steps);
    let replaced = |s: &&Step| matches!(s, Step::ReplaceServer { .. });
    assert_eq!(fake.steps.iter().filter(replaced).count(), 3);
    let is_check = |s: &Step| matches!(s, Step::CheckImage { .. });
    assert!(!fake.steps.iter().any(is_check), "{:?}", fake.steps);
    fake.steps.clear();
    fake.desired.hibernate = false;
    for _ in 0..300 {
        fake.step();
    }
    let mut steps = fake.steps.iter();
    assert!(steps.any(|s| *s == Step::EndHibernation));
    assert!(steps.any(is_check), "{:?}", fake.steps);
}

/// The corrected setting is reloadable, so it does not change the servers' revision.
#[test]
fn correcting_a_setting_that_keeps_servers_from_resuming_ends_hibernation() {
    let mut desired = desired(3, 0);
    let stuck = Agent {
        process: Process::Running(Running {
            start: Default::default(),
            is_stale: false,
            ready_seconds: None,
            sidecar_problem: None,
            blocked_sidecar: None,
            gated_seconds: None,
            start_problem: "CrashLoopBackOff".into(),
            revision: "old".into(),
            ..Running::default()
        }),
        raft_data: RaftData::Present,
        ..Agent::default()
    };
    let observed = Observed {
        bootstrap: BootstrapState::Done(Uuid::from_u128(1)),
        servers: (0..3).map(|n| (name(n), stuck.clone())).collect(),
        hibernation: Some(Hibernation {
            servers: 3,
            woken_revision: Some(desired.full_revision()),
        }),
        ..Observed::default()
    };
    let step = plan(&desired, &observed);
    assert!(matches!(step, Step::Stalled(Stall::Stuck { .. })), "{step}");
    desired.live_settings = "corrected".into();
    assert_eq!(plan(&desired, &observed), Step::EndHibernation);
}

#[test]
fn cluster_created_with_hibernate_is_bootstrapped_only_when_it_wakes() {
    let mut fake = Fake::new(desired(3, 1));
    assert!(fake.hibernate(1));
    assert_eq!(
        (fake.bootstrap.clone(), fake.formed),
        (BootstrapState::Open, 0)
    );
    fake.desired.hibernate = false;
    assert!(fake.run(ROUNDS), "{:?}", fake.steps);
    assert_eq!((fake.voters(), fake.formed), (3, 1));
}

/// Faults while the operator is working.
#[derive(Debug, Clone)]
enum Fault {
    Kill(usize),
    KillAll,
    KillClient,
    Wipe(usize),
    SecondBootstrap(usize),
    ForgetBootstrap,
    Scale(i32),
    Configure(u8),
}

fn fault() -> impl Strategy<Value = Fault> {
    prop_oneof![
        4 => (0..7usize).prop_map(Fault::Kill),
        1 => Just(Fault::KillAll),
        1 => Just(Fault::KillClient),
        2 => (0..5usize).prop_map(Fault::Wipe),
        2 => (0..5usize).prop_map(Fault::SecondBootstrap),
        2 => Just(Fault::ForgetBootstrap),
        2 => (0..2i32).prop_map(|up| Fault::Scale(up * 4 - 2)),
        2 => any::<u8>().prop_map(Fault::Configure),
    ]
}

/// The faults and changes that may happen during a hibernation.
fn change_at_rest() -> impl Strategy<Value = Fault> {
    prop_oneof![
        (0..5usize).prop_map(Fault::Wipe),
        (0..2i32).prop_map(|up| Fault::Scale(up * 4 - 2)),
        any::<u8>().prop_map(Fault::Configure),
    ]
}

fn strike(fake: &mut Fake, fault: &Fault) {
    match fault {
        Fault::Kill(number) => fake.kill(&name(*number)),
        Fault::KillAll => fake.kill_all(),
        Fault::KillClient => fake.kill("demo-client-0"),
        Fault::Wipe(number) => fake.wipe(&name(*number)),
        Fault::SecondBootstrap(number) => fake.second_bootstrap(&name(*number)),
        // The record may only be lost while a server has data, because the driver can derive it
        // from there.
        Fault::ForgetBootstrap if fake.state_anywhere() => fake.forget_bootstrap(),
        Fault::ForgetBootstrap => {}
        Fault::Scale(by) => {
            let servers = i32::try_from(fake.desired.servers).unwrap() + by;
            fake.desired.servers = usize::try_from(servers.clamp(1, 7)).unwrap();
        }
        Fault::Configure(revision) => configure(fake, &format!("r{revision}")),
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, max_shrink_iters: 2000, failure_persistence: None, ..ProptestConfig::default() })]

    /// The fake checks every step. This test checks that the result is one cluster without
    /// `-bootstrap`.
    #[test]
    fn after_faults_the_cluster_converges_as_one_cluster(
        servers in prop::sample::select(vec![1, 3, 5]),
        clients in 0..2i32,
        faults in prop::collection::vec((0..80usize, fault()), 0..6),
    ) {
        let mut fake = Fake::new(desired(servers, clients));
        for (rounds, fault) in &faults {
            for _ in 0..*rounds {
                fake.step();
            }
            strike(&mut fake, fault);
        }
        let ended = reaches(&mut fake, |fake| fake.run(ROUNDS));
        prop_assert!(ended, "next: {}\nsteps: {:#?}", plan(&fake.desired, &fake.observe()), fake.steps);
        prop_assert_eq!(fake.flagged(), 0);
        prop_assert_eq!(fake.voters(), fake.desired.servers);
        prop_assert_eq!(fake.clusters_alive().len(), 1);
    }

    /// From any state, a cluster hibernates, and it wakes with the same id and all committed
    /// entries, whatever is changed meanwhile.
    #[test]
    fn after_faults_the_cluster_hibernates_and_wakes_with_the_same_id(
        servers in prop::sample::select(vec![1, 3, 5]),
        clients in 0..2i32,
        faults in prop::collection::vec((0..80usize, fault()), 0..4),
        changes in prop::collection::vec(change_at_rest(), 0..3),
        early in prop::option::of(0..20usize),
    ) {
        let mut fake = Fake::new(desired(servers, clients));
        for (rounds, fault) in &faults {
            for _ in 0..*rounds {
                fake.step();
            }
            strike(&mut fake, fault);
        }
        let rests = reaches(&mut fake, |fake| fake.hibernate(ROUNDS));
        prop_assert!(rests, "next: {}\nsteps: {:#?}", plan(&fake.desired, &fake.observe()), fake.steps);
        let before = fake.bootstrap.clone();
        // There is no hibernation record if all agents were already dead.
        let recorded = fake.hibernation.is_some();
        let changes = if recorded { changes } else { Vec::new() };
        for change in &changes {
            strike(&mut fake, change);
        }
        fake.desired.hibernate = false;
        if let Some(rounds) = early {
            // Hibernate again before the cluster has fully resumed.
            for _ in 0..rounds {
                fake.step();
            }
            prop_assert!(fake.hibernate(ROUNDS), "{:#?}", fake.steps);
            fake.desired.hibernate = false;
        }
        let ended = reaches(&mut fake, |fake| fake.run(ROUNDS));
        prop_assert!(ended, "next: {}\nsteps: {:#?}", plan(&fake.desired, &fake.observe()), fake.steps);
        if let BootstrapState::Done(_) = before {
            prop_assert_eq!(&fake.bootstrap, &before);
        }
        prop_assert_eq!(fake.voters(), fake.desired.servers);
        prop_assert!(fake.lost().is_empty(), "an acknowledged write was lost");
    }

    /// The operator restarts after each step. The planner has no memory, so only the record can be
    /// stale.
    #[test]
    fn an_operator_restart_in_any_round_causes_no_second_bootstrap(servers in prop::sample::select(vec![1, 3, 5]), round in 0..60usize) {
        let mut fake = Fake::new(desired(servers, 1));
        for _ in 0..round {
            fake.step();
        }
        strike(&mut fake, &Fault::ForgetBootstrap);
        prop_assert!(fake.run(ROUNDS));
        prop_assert_eq!(fake.formed, 1);
        prop_assert_eq!(fake.steps.iter().filter(|s| matches!(s, Step::StartFirst(_))).count(), 1);
    }
}

// Arbitrary observations, including those that cannot occur.

fn cluster_id() -> impl Strategy<Value = Option<Uuid>> {
    prop::option::of((1..4u128).prop_map(Uuid::from_u128))
}

fn bootstrap() -> impl Strategy<Value = BootstrapState> {
    prop_oneof![
        Just(BootstrapState::Open),
        (0..8usize).prop_map(|n| BootstrapState::Reserved(name(n))),
        (1..4u128).prop_map(|id| BootstrapState::Done(Uuid::from_u128(id))),
    ]
}

fn process() -> impl Strategy<Value = Process> {
    let running = (
        any::<bool>(),
        0..3u8,
        0.0..60.0f64,
        prop::bool::weighted(0.1),
        prop::bool::weighted(0.2),
        prop::option::weighted(0.2, any::<bool>()),
    )
        .prop_map(
            |(bootstrap, revision, uptime_seconds, stopping, start_problem, resize)| {
                Process::Running(Running {
                    start: Default::default(),
                    is_stale: false,
                    ready_seconds: None,
                    sidecar_problem: None,
                    blocked_sidecar: None,
                    gated_seconds: None,
                    lost: String::new(),
                    bootstrap,
                    revision: ["", "old", "new"][usize::from(revision)].into(),
                    uptime_seconds,
                    stopping,
                    unready: false,
                    start_problem: if start_problem {
                        "ErrImagePull".into()
                    } else {
                        String::new()
                    },
                    resize: resize.map(|is_due| {
                        if is_due {
                            Resize::Due
                        } else {
                            Resize::Pending("Deferred".into())
                        }
                    }),
                })
            },
        );
    prop_oneof![
        1 => Just(Process::Absent),
        1 => (0..5u32).prop_map(|failed_starts| Process::Exited(Exited { revision: String::new(), failed_starts, error: String::new() })),
        4 => running,
    ]
}

fn status() -> impl Strategy<Value = GossipStatus> {
    prop_oneof![6 => Just(GossipStatus::Alive), 1 => Just(GossipStatus::Leaving), 1 => Just(GossipStatus::Left), 1 => Just(GossipStatus::Failed)]
}

fn answers() -> impl Strategy<Value = Answers> {
    let raft = (0..3u8, 0..4u64, 0..4u64, 0..3000u64).prop_map(
        |(role, term, num_peers, last_log_index)| Raft {
            role: [RaftRole::Leader, RaftRole::Follower, RaftRole::Candidate][usize::from(role)],
            term,
            num_peers,
            raft_id: "7".into(),
            last_log_index,
            ..Raft::default()
        },
    );
    let members = prop::collection::vec((0..7usize, status(), any::<bool>(), cluster_id()), 0..8);
    let peers = prop::collection::btree_map(0..8usize, any::<bool>(), 0..8);
    (
        cluster_id(),
        prop::option::weighted(0.9, raft),
        members,
        peers,
    )
        .prop_map(|(cluster, raft, members, peers)| Answers {
            cluster,
            raft,
            members: members
                .into_iter()
                .map(|(n, status, bootstrap, cluster)| GossipMember {
                    name: name(n),
                    status,
                    server: true,
                    bootstrap,
                    cluster,
                    address: String::new(),
                })
                .collect(),
            peers: peers
                .into_iter()
                .map(|(n, voter)| Peer {
                    name: name(n),
                    voter,
                    ..Peer::default()
                })
                .collect(),
            ..Answers::default()
        })
}

fn agent() -> impl Strategy<Value = Agent> {
    let data = prop::sample::select(vec![RaftData::Absent, RaftData::Blank, RaftData::Present]);
    (process(), data, prop::option::of(answers())).prop_map(|(process, raft_data, answers)| {
        // Only running agents respond.
        let is_running = matches!(process, Process::Running(_));
        let answers = if is_running { answers } else { None };
        Agent {
            process,
            raft_data,
            answers,
            ..Agent::default()
        }
    })
}

fn observed() -> impl Strategy<Value = Observed> {
    let servers = prop::collection::btree_map((0..7usize).prop_map(name), agent(), 0..7);
    let clients = prop::collection::btree_map(
        (0..3usize).prop_map(|n| format!("demo-client-{n}")),
        agent(),
        0..3,
    );
    let hibernation = (1..8usize, prop::option::of(Just("old".to_owned())));
    let hibernation = hibernation.prop_map(|(servers, woken_revision)| Hibernation {
        servers,
        woken_revision,
    });
    let hibernation = prop::option::weighted(0.2, hibernation);
    let backup = prop::option::weighted(0.1, Just("ConsulSnapshot a".to_owned()));
    let copy = prop::sample::select(vec![
        CopyState::Due,
        CopyState::Running(String::new()),
        CopyState::Failed("no such host".into()),
        CopyState::Done,
    ]);
    let all = (
        bootstrap(),
        servers,
        clients,
        image_check(),
        hibernation,
        backup,
        copy,
    );
    all.prop_map(
        |(bootstrap, servers, clients, image_check, hibernation, backup, copy)| Observed {
            now: Default::default(),
            rollout: Default::default(),
            resize_refused: false,
            transfer_refused: false,
            expired: Vec::new(),
            deleted_claims: Default::default(),
            lost_nodes: Default::default(),
            placement: Default::default(),
            are_nodes_unreadable: false,
            are_nodes_forbidden: false,
            foreign_volumes: None,
            unsupported_object: None,
            safety_snapshot: None,
            clients_refused: false,
            owes_restore: false,
            federation: operator::observe::Federation::default(),
            addresses: operator::observe::Addresses::default(),
            bootstrap,
            servers,
            clients,
            image_check: if hibernation.is_none() {
                image_check
            } else {
                None
            },
            hibernation,
            backup,
            copy,
        },
    )
}

fn image_check() -> impl Strategy<Value = Option<ImageCheck>> {
    let states = vec![
        ImageCheckState::Due,
        ImageCheckState::Running,
        ImageCheckState::Refused("no such image".into()),
    ];
    let check = prop::sample::select(states).prop_map(|state| ImageCheck {
        image: "agent:2".into(),
        current: "agent:1".into(),
        subject: operator::observe::CheckSubject::Image,
        state,
    });
    prop::option::weighted(0.2, check)
}

/// The number of voters in the leader's configuration, whether `stopped` is one of them, and how
/// many of the others are available.
fn counted(observed: &Observed, stopped: &str, max_lag: u64) -> (usize, bool, usize) {
    let id = observed.bootstrap.clone();
    let leads = |a: &&Answers| {
        a.raft.as_ref().is_some_and(|r| r.role == RaftRole::Leader)
            && !matches!(id, BootstrapState::Done(id) if a.cluster != Some(id))
    };
    let best = observed
        .servers
        .values()
        .filter_map(|a| a.answers.as_ref())
        .filter(leads)
        .max_by_key(|a| a.raft.as_ref().map(|r| r.term));
    let Some(leader) = best else {
        return (0, true, 0);
    };
    let voters: Vec<_> = leader.peers.iter().filter(|p| p.voter).collect();
    let index = leader.raft.as_ref().map_or(0, |r| r.last_log_index);
    let good = voters.iter().filter(|p| p.name != stopped).filter(|p| {
        let Some(answers) = observed
            .servers
            .get(&p.name)
            .and_then(|a| a.answers.as_ref())
        else {
            return false;
        };
        answers.cluster == leader.cluster
            && answers
                .raft
                .as_ref()
                .is_some_and(|r| r.last_log_index + max_lag >= index)
    });
    (
        voters.len(),
        voters.iter().any(|p| p.name == stopped),
        good.count(),
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 20_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn the_safety_rules_hold_for_any_observation(
        servers in prop::sample::select(vec![1usize, 3, 5, 7]),
        hibernate in prop::bool::weighted(0.3),
        copies in prop::bool::weighted(0.3),
        observed in observed(),
    ) {
        let mut desired = desired(3, 1);
        desired.hibernate = hibernate;
        desired.copies_from = copies.then(|| "http://old:8500".to_owned());
        desired.servers = servers;
        desired.revision = "new".into();
        let step = plan(&desired, &observed);
        let agent = |name: &str| observed.servers.get(name).cloned().unwrap_or_default();
        match &step {
            Step::StartFirst(launch) => {
                prop_assert!(observed.servers.values().all(|a| !a.has_state()), "rule 2");
                prop_assert!(observed.servers.values().all(|a| !a.flagged()), "rule 1");
                prop_assert_eq!(&observed.bootstrap, &BootstrapState::Reserved(launch.name.clone()));
            }
            Step::StartServers(launches) | Step::StartClients(launches) => prop_assert!(launches.iter().all(|l| !l.bootstrap)),
            Step::StartAgain(launch) | Step::RestartDead(launch) => prop_assert!(!launch.bootstrap),
            Step::Join { agent: joiner, to, .. } => {
                if let (Some(a), Some(b)) = (agent(joiner).cluster(), agent(to).cluster()) {
                    prop_assert_eq!(a, b, "rule 3");
                }
            }
            Step::RestartFirstWithoutBootstrap { server, .. } | Step::RemoveServer { server } | Step::ReplaceServer { server } => {
                let (voters, votes, good) = counted(&observed, server, desired.update_policy.max_lag());
                let leaves = usize::from(!matches!(step, Step::ReplaceServer { .. }));
                let alone = voters == 1 && servers == 1;
                // A server that does not start is already down; only its pod is replaced.
                let process = agent(server).running().cloned().unwrap_or_default();
                let down = !process.start_problem.is_empty() && agent(server).answers.is_none();
                let down = down && matches!(step, Step::ReplaceServer { .. });
                let updated = matches!(step, Step::ReplaceServer { .. }) && agent(server).answers.is_some();
                prop_assert!(!updated || hibernate || observed.image_check.is_none(), "the image is not checked: {step}");
                prop_assert!(!updated || process.resize.is_none(), "restarted although a resize is possible: {step}");
                prop_assert!(down || !votes || alone || good > (voters - leaves) / 2, "rule 4: {step}, {good} of {voters}");
            }
            Step::Resize { server } => {
                let process = agent(server).running().cloned().unwrap_or_default();
                prop_assert_eq!((process.revision.as_str(), process.resize), ("old", Some(Resize::Due)));
            }
            Step::RepairSecondBootstrap { server, cluster } => {
                prop_assert_eq!(agent(server).cluster(), Some(*cluster));
                prop_assert_ne!(&observed.bootstrap, &BootstrapState::Done(*cluster));
                prop_assert_eq!(agent(server).raft().map_or(0, |r| r.num_peers), 0);
            }
            Step::CheckImage { .. } => {
                let stuck = |a: &Agent| a.answers.is_none() && a.running().is_some_and(|r| !r.start_problem.is_empty());
                prop_assert!(!hibernate || observed.servers.values().any(stuck), "checked before a hibernation");
            }
            Step::StopClients | Step::Hibernate { .. } => {
                prop_assert!(hibernate, "stopped although spec.hibernate is false");
                let whole = (0..servers).all(|n| agent(&name(n)).answers.is_some());
                let begun = observed.hibernation.is_some();
                prop_assert!(begun || (whole && observed.backup.is_none()), "hibernates although a server is down or a backup is running");
                let clients = observed.clients.values().any(|a| a.running().is_some());
                prop_assert_eq!(clients, step == Step::StopClients, "clients stop first");
            }
            Step::StartCopy { .. } => {
                prop_assert_eq!(&observed.copy, &CopyState::Due);
                desired.copies_from = None;
                prop_assert_eq!(plan(&desired, &observed), Step::Steady, "copies although the cluster is not steady");
            }
            Step::Steady => {
                prop_assert!(!copies || observed.copy == CopyState::Done, "steady before the data was copied");
                prop_assert!(!hibernate && observed.hibernation.is_none(), "awake");
                let running = (0..7).filter(|n| agent(&name(*n)).running().is_some()).count();
                prop_assert_eq!(running, servers, "steady");
                prop_assert_eq!(&observed.image_check, &None);
                prop_assert!(observed.servers.values().all(|a| !a.flagged()), "steady while a server has -bootstrap");
            }
            _ => {}
        }
    }
}
