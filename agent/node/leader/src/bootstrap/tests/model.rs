//! Explores every order in which a few servers can form a cluster, for every distribution of `-bootstrap-expect`.
//!
//! At each step, a server may know any subset of the others, with or without their cluster tags. The state is only what
//! servers keep on disk, so a restart changes nothing. The simulation covers the code that executes the decisions.

use std::collections::BTreeSet;

use super::*;

/// What a server has stored. A cluster is named after the server that forms it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Disk {
    Empty,
    Promised(usize),
    Member(usize),
}

type State = Vec<Disk>;

/// The members that a server knows.
type View = Vec<Arc<Member>>;

struct Model {
    modes: Vec<Bootstrap>,
}

impl Model {
    /// Every way to give `servers` servers one of these modes.
    fn all(servers: usize, choices: &[Bootstrap]) -> Vec<Self> {
        let mut all = vec![Vec::new()];
        for _ in 0..servers {
            let extend = |modes: &Vec<Bootstrap>| -> Vec<_> {
                let with = |mode: &Bootstrap| [&modes[..], &[*mode]].concat();
                choices.iter().map(with).collect()
            };
            all = all.iter().flat_map(extend).collect();
        }
        all.into_iter().map(|modes| Self { modes }).collect()
    }

    fn has_flag(&self) -> bool {
        self.modes.iter().any(|mode| *mode != Bootstrap::Never)
    }

    fn member(&self, server: usize, disk: Disk) -> Arc<Member> {
        let mut member = member(server as u128, &[]);
        let tags = &mut Arc::make_mut(&mut member).tags;
        if let Bootstrap::Expect(expected) = self.modes[server] {
            tags.insert("expect", expected.to_string());
        }
        if let Disk::Member(cluster) = disk {
            tags.insert(CLUSTER, Uuid::from_u128(cluster as u128).to_string());
        }
        member
    }

    fn current_view(&self, state: &State) -> View {
        let member = |server| self.member(server, state[server]);
        (0..state.len()).map(member).collect()
    }

    /// Every possible view without cluster tags. Views with tags need no exploring, because a tag only keeps a server from
    /// acting.
    fn stale_views(&self, own: usize) -> Vec<View> {
        let servers = self.modes.len();
        let view = |subset: usize| {
            let known = (0..servers).filter(|server| subset & (1 << server) != 0);
            known
                .map(|server| self.member(server, Disk::Empty))
                .collect()
        };
        let subsets = (0..1_usize << servers).filter(|subset| subset & (1 << own) != 0);
        subsets.map(view).collect()
    }

    fn situation<'a>(&self, state: &State, own: usize, view: &'a View) -> Situation<'a> {
        Situation {
            own: Uuid::from_u128(own as u128),
            has_state: matches!(state[own], Disk::Member(_)),
            ..situation(self.modes[own], view)
        }
    }

    /// The states after each step that the server `own` can take with this view.
    fn steps(&self, state: &State, own: usize, view: &View) -> Vec<State> {
        let with = |server: usize, disk| {
            let mut next = state.clone();
            next[server] = disk;
            next
        };
        let promised = Disk::Promised(own);
        match (state[own], decide(&self.situation(state, own, view))) {
            (Disk::Member(cluster), _) => {
                let may_join = |server: &usize| {
                    [Disk::Empty, Disk::Promised(cluster)].contains(&state[*server])
                };
                let joining = (0..state.len()).filter(may_join);
                joining.map(|server| with(server, state[own])).collect()
            }
            (Disk::Empty, Decision::FormWith(_)) => vec![with(own, promised)],
            (Disk::Empty, _) => Vec::new(),
            (Disk::Promised(initiator), _) if initiator != own => {
                let holds = [state[own], Disk::Member(initiator)].contains(&state[initiator]);
                Vec::from_iter((!holds).then(|| with(own, Disk::Empty)))
            }
            (Disk::Promised(_), Decision::FormWith(others)) => {
                let expected = others.len() as u32 + 1;
                let others = others.iter().map(|id| id.as_u128() as usize);
                let missing: Vec<_> = others.filter(|other| state[*other] != promised).collect();
                if missing.is_empty() {
                    return vec![with(own, Disk::Member(own))];
                }
                let promises = |other: &usize| {
                    let checked = check_promise(&self.situation(state, *other, view), expected);
                    state[*other] == Disk::Empty && checked.is_ok()
                };
                let promising = missing.into_iter().filter(promises);
                promising.map(|other| with(other, promised)).collect()
            }
            (Disk::Promised(_), _) => vec![with(own, Disk::Empty)],
        }
    }

    /// Every state that the servers can reach from `first`.
    fn explore(&self, first: State) -> BTreeSet<State> {
        let stale: Vec<_> = (0..first.len()).map(|own| self.stale_views(own)).collect();
        let mut seen = BTreeSet::from([first.clone()]);
        let mut pending = vec![first];
        while let Some(state) = pending.pop() {
            let current = self.current_view(&state);
            for (own, stale) in stale.iter().enumerate() {
                let views = stale.iter().chain([&current]);
                let steps = views.flat_map(|view| self.steps(&state, own, view));
                pending.extend(steps.filter(|next| seen.insert(next.clone())));
            }
        }
        seen
    }

    /// The final state that the servers reach once each knows all others.
    fn settle(&self, mut state: State) -> State {
        for _ in 0..100 {
            let view = self.current_view(&state);
            let step = (0..state.len()).find_map(|own| self.steps(&state, own, &view).pop());
            match step {
                Some(next) => state = next,
                None => return state,
            }
        }
        panic!("{:?} never come to rest: {state:?}", self.modes);
    }
}

fn count_clusters(state: &State) -> usize {
    let members = state.iter().filter(|disk| matches!(disk, Disk::Member(_)));
    members.collect::<BTreeSet<_>>().len()
}

#[test]
fn servers_form_one_cluster_if_any_of_them_has_bootstrap_expect() {
    for (servers, expected) in [(3, 2), (3, 3), (4, 3)] {
        for model in Model::all(servers, &[Bootstrap::Never, expects(expected)]) {
            let clusters = usize::from(model.has_flag());
            for state in model.explore(vec![Disk::Empty; servers]) {
                let last = model.settle(state.clone());
                let is_united = last.iter().all(|disk| *disk == last[0]);
                assert!(
                    is_united && count_clusters(&last) == clusters,
                    "{:?}: {state:?} ends as {last:?}",
                    model.modes
                );
            }
        }
    }
}

#[test]
fn three_servers_with_different_bootstrap_expect_never_form_two_clusters() {
    for model in Model::all(3, &[Bootstrap::Never, expects(2), expects(3)]) {
        for state in model.explore(vec![Disk::Empty; 3]) {
            assert!(count_clusters(&state) <= 1, "{:?}: {state:?}", model.modes);
        }
    }
}

#[test]
fn empty_servers_join_a_surviving_server_instead_of_forming_a_new_cluster() {
    for model in Model::all(3, &[Bootstrap::Never, expects(3)]) {
        for survivor in 0..3 {
            let mut first = vec![Disk::Empty; 3];
            first[survivor] = Disk::Member(survivor);
            for state in model.explore(first) {
                let last = model.settle(state);
                assert_eq!(last, [Disk::Member(survivor); 3], "{:?}", model.modes);
            }
        }
    }
}

/// This is a known limitation of `-bootstrap-expect`, in Consul too. The test also shows that the search can find a second
/// cluster.
#[test]
fn twice_as_many_servers_as_bootstrap_expect_can_form_two_clusters() {
    let modes = [expects(2), Bootstrap::Never].repeat(2);
    let states = Model { modes }.explore(vec![Disk::Empty; 4]);
    assert!(states.iter().any(|state| count_clusters(state) == 2));
}
