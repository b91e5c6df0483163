use super::*;
use std::sync::Arc;

mod model;

fn member(n: u128, tags: &[(&str, &str)]) -> Arc<Member> {
    let all = [("role", "consul"), ("dc", "dc1")];
    let all = all.into_iter().chain(tags.iter().copied()).collect();
    Arc::new(Member {
        name: format!("s{n}"),
        id: Uuid::from_u128(n),
        addr: ([127, 0, 0, n as u8], 8301).into(),
        generation: 1,
        status: Status::Alive,
        tags: all,
    })
}

fn expects(servers: u32) -> Bootstrap {
    Bootstrap::Expect(servers.try_into().unwrap())
}

fn situation(mode: Bootstrap, members: &[Arc<Member>]) -> Situation<'_> {
    Situation {
        own: Uuid::from_u128(1),
        datacenter: "dc1",
        has_state: false,
        mode,
        members,
        everybody_was_asked: true,
    }
}

#[test]
fn a_server_with_bootstrap_forms_a_cluster_only_after_trying_all_join_addresses() {
    let members = [member(1, &[("bootstrap", "1")])];
    let mut s = situation(Bootstrap::Alone, &members);
    assert_eq!(decide(&s), Decision::FormAlone);
    s.everybody_was_asked = false;
    assert_eq!(decide(&s), Decision::Wait(Reason::Answers));
}

#[test]
fn expected_servers_form_a_cluster_only_after_trying_all_join_addresses() {
    let members = [member(1, &[("expect", "2")]), member(2, &[("expect", "2")])];
    let mut s = situation(expects(2), &members);
    assert_eq!(decide(&s), Decision::FormWith(vec![Uuid::from_u128(2)]));
    s.everybody_was_asked = false;
    assert_eq!(decide(&s), Decision::Wait(Reason::Answers));
}

#[test]
fn server_with_raft_state_ignores_bootstrap_and_bootstrap_expect() {
    let members = [member(1, &[])];
    for mode in [Bootstrap::Never, Bootstrap::Alone, expects(3)] {
        let s = Situation {
            has_state: true,
            ..situation(mode, &members)
        };
        assert_eq!(decide(&s), Decision::HasState);
    }
}

#[test]
fn no_second_cluster_is_formed_if_any_member_belongs_to_one() {
    let cluster = Uuid::from_u128(77).to_string();
    let mut other = (*member(2, &[("cluster", &cluster)])).clone();
    for status in [Status::Alive, Status::Failed, Status::Left, Status::Leaving] {
        other.status = status;
        let members = [
            member(1, &[]),
            Arc::new(other.clone()),
            member(3, &[("expect", "3")]),
        ];
        for mode in [Bootstrap::Alone, expects(2)] {
            let decision = decide(&situation(mode, &members));
            assert!(
                matches!(decision, Decision::ClusterExists { .. }),
                "{mode:?} {status}: {decision:?}"
            );
        }
    }
}

#[test]
fn the_server_with_the_lowest_id_forms_the_expected_cluster() {
    let members = [
        member(1, &[("expect", "3")]),
        member(2, &[("expect", "3")]),
        member(3, &[("expect", "3")]),
    ];
    assert_eq!(
        decide(&situation(expects(3), &members)),
        Decision::FormWith(vec![Uuid::from_u128(2), Uuid::from_u128(3)])
    );
    let s = Situation {
        own: Uuid::from_u128(2),
        ..situation(expects(3), &members)
    };
    assert_eq!(decide(&s), Decision::Wait(Reason::Initiator("s1".into())));
}

#[test]
fn live_servers_that_share_a_raft_id_form_no_cluster() {
    let server = |n, id| member(n, &[("expect", "3"), ("raft_id", id)]);
    let mut members = vec![server(1, "7"), server(2, "8"), server(3, "8")];
    assert_eq!(
        decide(&situation(expects(3), &members)),
        Decision::Wait(Reason::SharedRaftId(vec!["s2".into(), "s3".into()]))
    );

    Arc::make_mut(&mut members[2]).status = Status::Failed;
    members.push(server(4, "9"));
    assert_eq!(
        decide(&situation(expects(3), &members)),
        Decision::FormWith(vec![Uuid::from_u128(2), Uuid::from_u128(4)])
    );
}

#[test]
fn no_cluster_is_formed_with_too_few_servers_or_conflicting_flags() {
    let two = [member(1, &[("expect", "3")]), member(2, &[])];
    assert_eq!(
        decide(&situation(expects(3), &two)),
        Decision::Wait(Reason::Servers {
            known: 2,
            expected: 3
        })
    );
    for odd in [("expect", "5"), ("bootstrap", "1")] {
        let members = [
            member(1, &[("expect", "3")]),
            member(2, &[("expect", "3")]),
            member(3, &[odd]),
        ];
        let decision = decide(&situation(expects(3), &members));
        assert!(
            matches!(&decision, Decision::Wait(Reason::Conflict { member, .. }) if member == "s3"),
            "{decision:?}"
        );
    }
}

#[test]
fn servers_with_bootstrap_expect_are_preferred_as_founding_voters() {
    let flag = [("expect", "3")];
    let members = [
        member(1, &[]),
        member(2, &[]),
        member(3, &flag),
        member(4, &flag),
    ];
    let decision = |own, mode| {
        let own = Uuid::from_u128(own);
        decide(&Situation {
            own,
            ..situation(mode, &members)
        })
    };
    assert_eq!(
        decision(3, expects(3)),
        Decision::FormWith(vec![Uuid::from_u128(4), Uuid::from_u128(1)])
    );
    assert_eq!(
        decision(4, expects(3)),
        Decision::Wait(Reason::Initiator("s3".into()))
    );
    assert_eq!(
        decision(1, Bootstrap::Never),
        Decision::Wait(Reason::ToBeAdded)
    );
}

#[test]
fn server_with_a_conflicting_flag_or_raft_data_refuses_to_join_a_new_cluster() {
    let members = [member(1, &[])];
    assert_eq!(check_promise(&situation(expects(3), &members), 3), Ok(()));
    for mode in [Bootstrap::Alone, expects(5)] {
        let checked = check_promise(&situation(mode, &members), 3);
        assert_eq!(checked, Err(Refusal::OtherFlag(3)));
    }
    for mode in [Bootstrap::Never, expects(3)] {
        let with_data = Situation {
            has_state: true,
            ..situation(mode, &members)
        };
        assert_eq!(check_promise(&with_data, 3), Err(Refusal::HasState));
    }
}

#[test]
fn server_without_bootstrap_expect_joins_a_new_cluster_only_if_it_found_no_other() {
    let cluster = Uuid::from_u128(77);
    let members = [
        member(1, &[]),
        member(2, &[("expect", "3")]),
        member(3, &[("cluster", &cluster.to_string())]),
    ];
    let mut situation = situation(Bootstrap::Never, &members[..2]);
    assert_eq!(check_promise(&situation, 3), Ok(()));

    situation.everybody_was_asked = false;
    assert_eq!(check_promise(&situation, 3), Err(Refusal::Joining));

    situation.everybody_was_asked = true;
    situation.members = &members;
    let checked = check_promise(&situation, 3);
    assert_eq!(checked, Err(Refusal::ClusterExists(cluster)));
}
