//! Generates the plan of a seed. The set of IDs is small, so that definitions collide, checks move between services, and services
//! change their names. This module does no I/O.

use std::time::Duration;

use agent_env::{Random as _, SeededRandom};
use agent_state::CheckStatus::{Critical, Passing, Warning};

use super::definitions::{
    Check, Edit, Files, Id, Kind, LARGE, LONG_TTL, NAMES, SHORT_TTL, Service, TCP_INTERVAL,
};
use super::model::Model;
use super::obstacles::{Limit, Quota, Token};
use super::plan::{Action, CLIENT, Call, NEIGHBOUR, SERVER, Setup, Step, Stop, Then};

const STEPS: u16 = 24;

const CHECK_IDS: [Id; 5] = ["c1", "c2", "c3", "c4", "c5"];

struct Draw {
    random: SeededRandom,
    setup: Setup,
    tokens: Vec<Token>,
    kinds: Vec<Kind>,
    service_ids: Vec<Id>,
    stops: Vec<Stop>,
    has_files: bool,
    /// The approximate state of each agent, so that most steps refer to something that exists.
    agents: [(Model, Files); SERVER as usize + 1],
    /// The host of the current step.
    host: u8,
    version: u16,
}

pub(super) fn plan(seed: u64) -> (Setup, Vec<Step>) {
    let mut draw = Draw::new(seed);
    let mut faults = draw.faults();
    let mut steps = Vec::new();
    for version in 1..=STEPS {
        draw.version = version;
        draw.host = draw.pick(&[CLIENT, CLIENT, CLIENT, CLIENT, draw.setup.agents]);
        if draw.kinds.contains(&Kind::RemoteAlias("")) && draw.one_in(4) {
            draw.host = NEIGHBOUR;
        }
        let action = if version > 4 && !faults.is_empty() && draw.one_in(3) {
            let index = draw.random.below(faults.len() as u64) as usize;
            faults[index].rotate_right(1);
            faults[index][0].clone()
        } else {
            draw.action()
        };
        let then = match draw.random.below(10) {
            0 => Then::Audit,
            1..5 => Then::Hurry,
            _ => Then::Settle,
        };
        steps.push(Step { action, then });
    }

    if let Some(agent_token) = draw.setup.agent_token {
        let toggles = steps
            .iter()
            .filter(|step| matches!(step.action, Action::TogglePort(CLIENT)));
        let open_port = toggles
            .count()
            .is_multiple_of(2)
            .then_some(Action::TogglePort(CLIENT));
        let actions = [Action::ReturnServers]
            .into_iter()
            .chain(open_port)
            .chain(draw.failure_and_recovery(agent_token));
        let then = Then::Settle;
        steps.extend(actions.map(|action| Step { action, then }));
    }
    (draw.setup, steps)
}

fn lose(token: Token) -> Action {
    match token {
        Token::Expiring => Action::ExpireToken,
        _ => Action::DeleteToken(token),
    }
}

/// Selects each of the items with a probability of 1 in `n`.
fn some<T>(random: &SeededRandom, n: u64, items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut selected = Vec::new();
    for item in items {
        if random.below(n) == 0 {
            selected.push(item);
        }
    }
    selected
}

impl Draw {
    fn new(seed: u64) -> Self {
        let random = SeededRandom::new(seed.rotate_left(17));
        let one_in = |n| random.below(n) == 0;
        let agent_tokens = [Token::Root, Token::NodeIdentity, Token::NodeWrite];
        let setup = Setup {
            servers: if one_in(16) { 3 } else { 1 },
            agents: if one_in(6) { SERVER } else { NEIGHBOUR },
            agent_token: agent_tokens.get(random.below(5) as usize).copied(),
            token_ttl: if one_in(3) { "1s" } else { "1h" },
        };
        let tokens = if setup.agent_token.is_some() {
            vec![Token::Person, Token::Expiring, Token::Web, Token::Db]
        } else {
            Vec::new()
        };
        let alias = Kind::Alias("");
        let remote = Kind::RemoteAlias("");
        let kinds = [Kind::Ttl(SHORT_TTL), Kind::Tcp, alias, remote];
        let stops = [Stop::Terminate, Stop::Leave, Stop::Kill, Stop::PowerLoss];
        Self {
            setup,
            tokens: [vec![Token::Root], some(&random, 2, tokens)].concat(),
            kinds: [vec![Kind::Ttl(LONG_TTL); 2], some(&random, 3, kinds)].concat(),
            service_ids: vec!["a", "b", if one_in(10) { "consul" } else { "c" }],
            stops: some(&random, 3, stops),
            has_files: !one_in(3),
            agents: Default::default(),
            host: CLIENT,
            version: 0,
            random,
        }
    }

    /// The faults of this seed. Each fault is a cycle of actions that are executed from the end of the list to its start.
    fn faults(&self) -> Vec<Vec<Action>> {
        let mut tokens = self.tokens.clone();
        if let Some(agent_token) = self.setup.agent_token
            && self.one_in(2)
        {
            tokens.push(agent_token);
        }
        tokens.retain(|token| *token != Token::Root);

        let mut limits = vec![Limit::Host(CLIENT)];
        limits.extend(tokens.iter().copied().map(Limit::Token));
        let limit = Action::SetLimit(Some(self.pick(&limits)));
        let large = Service {
            id: LARGE,
            name: LARGE,
            version: 1,
            token: Token::Root,
            checks: Vec::new(),
        };
        let outage = self.pick(&[Action::KillServers, Action::CutOffServers]);
        let pause = || Action::Wait(self.time_below(1000));

        let cycles = [
            vec![Action::SetLimit(None), pause(), limit],
            vec![
                Action::SetQuota(Quota::Free),
                Action::Call(CLIENT, Call::Deregister(LARGE)),
                Action::Call(CLIENT, Call::Register(large)),
                Action::SetQuota(Quota::Full),
            ],
            vec![Action::FreeDisk, Action::FillDisk],
            vec![Action::ReturnServers, outage],
            vec![Action::Restore, Action::Save],
        ];
        let losses = tokens
            .into_iter()
            .map(|token| vec![Action::FollowRemedies, lose(token)]);
        [some(&self.random, 4, cycles), some(&self.random, 2, losses)].concat()
    }

    /// Actions in which an instance fails and recovers, and loses its token before the failure or before the recovery. Random
    /// steps rarely produce this sequence.
    fn failure_and_recovery(&self, agent_token: Token) -> Vec<Action> {
        const ID: Id = "d";
        let call = |call| Action::Call(CLIENT, call);
        let probe = vec![
            Action::TogglePort(CLIENT),
            Action::Wait(TCP_INTERVAL * 3 / 2),
        ];
        let (kind, failure, recovery) = match self.random.below(4) {
            0 => (
                Kind::Tcp,
                vec![call(Call::BeginMaintenance(ID, Token::Root))],
                vec![call(Call::EndMaintenance(ID))],
            ),
            1 => (
                Kind::Ttl(LONG_TTL),
                vec![call(Call::Report(ID, self.pick(&[Warning, Critical])))],
                vec![call(Call::Report(ID, Passing))],
            ),
            _ => (Kind::Tcp, probe.clone(), probe),
        };

        let token = self.pick(&[Token::Person, Token::Expiring, Token::Web, Token::Db]);
        let service = Service {
            id: ID,
            name: if token == Token::Db { "db" } else { "web" },
            version: self.version,
            token,
            checks: vec![Check {
                kind,
                initial: Passing,
                ..self.check(ID, ID)
            }],
        };

        let mut losses = vec![lose(token)];
        if agent_token != Token::Root && self.one_in(4) {
            losses.push(lose(agent_token));
        }
        let [first, second] = if self.one_in(4) {
            [failure, losses]
        } else {
            [losses, failure]
        };

        let stop = self.pick(&[Stop::Terminate, Stop::Kill, Stop::PowerLoss]);
        let restart = Action::Restart(CLIENT, stop, Duration::ZERO, Vec::new());
        let restart = some(&self.random, 3, [restart]);
        [
            vec![call(Call::Register(service))],
            first,
            second,
            restart,
            recovery,
        ]
        .concat()
    }

    fn action(&mut self) -> Action {
        let host = self.host;
        match self.random.below(24) {
            0..5 if self.has_files => Action::Reload(host, self.edits()),
            5..7 if !self.stops.is_empty() => {
                let pause = self.time_below(self.pick(&[50, 50, 2500]));
                Action::Restart(host, self.pick(&self.stops), pause, self.edits())
            }
            7 if self.stops.contains(&Stop::PowerLoss) && host != SERVER => {
                Action::TornCall(host, self.call(), self.random.below(12))
            }
            8..10 if self.kinds.contains(&Kind::Tcp) => Action::TogglePort(host),
            10 => Action::Wait(self.time_below(3000)),
            _ => Action::Call(host, self.call()),
        }
    }

    fn call(&mut self) -> Call {
        loop {
            let status = self.pick(&[Passing, Passing, Warning, Critical, Critical]);
            let call = match self.random.below(24) {
                0..3 => Call::Register(self.service()),
                3 => Call::Replace(self.service()),
                4..6 => Call::Deregister(self.service_id()),
                6..9 => Call::RegisterCheck(self.own_check()),
                9..11 => Call::DeregisterCheck(self.pick(&CHECK_IDS)),
                11..13 => Call::BeginMaintenance(self.owner(), self.pick(&self.tokens)),
                13..16 => Call::EndMaintenance(self.owner()),
                _ => Call::Report(self.pick(&CHECK_IDS), status),
            };
            let model = &mut self.agents[usize::from(self.host)].0;
            let checks = model.checks.len();
            let has_effect = model.call(&call, &Default::default()) == 200
                && !(matches!(call, Call::EndMaintenance(_)) && model.checks.len() == checks);
            if has_effect || self.one_in(30) {
                return call;
            }
        }
    }

    fn edits(&mut self) -> Vec<Edit> {
        let mut edits = Vec::new();
        if self.has_files {
            let put = self.pick(&[
                Edit::Put(self.service()),
                Edit::Put(self.service()),
                Edit::PutCheck(self.own_check()),
            ]);
            let others = [
                Edit::Remove(self.service_id()),
                Edit::RemoveCheck(self.pick(&CHECK_IDS)),
                Edit::NodeMeta(self.version),
            ];
            edits = [some(&self.random, 3, others), some(&self.random, 2, [put])].concat();
        }
        let (model, files) = &mut self.agents[usize::from(self.host)];
        edits.iter().for_each(|edit| files.edit(edit));
        model.reload(files, &Default::default());
        edits
    }

    fn service(&self) -> Service {
        let id = self.service_id();
        let token = self.pick(&self.tokens);
        let checks = some(&self.random, 4, CHECK_IDS).into_iter();
        Service {
            id,
            name: match token {
                Token::Web if !self.one_in(6) => "web",
                Token::Db if !self.one_in(6) => "db",
                _ => self.pick(&NAMES),
            },
            version: self.version,
            token,
            checks: checks.map(|check| self.check(check, id)).collect(),
        }
    }

    fn own_check(&self) -> Check {
        Check {
            token: Some(self.pick(&self.tokens)),
            ..self.check(self.pick(&CHECK_IDS), self.owner())
        }
    }

    fn check(&self, id: Id, service: Id) -> Check {
        Check {
            id: id.to_owned(),
            service,
            version: self.version,
            kind: match self.pick(&self.kinds) {
                Kind::Alias(_) => Kind::Alias(self.service_id()),
                Kind::RemoteAlias(_) if self.host == NEIGHBOUR => Kind::Ttl(LONG_TTL),
                Kind::RemoteAlias(_) => Kind::RemoteAlias(self.owner()),
                kind => kind,
            },
            initial: self.pick(&[Passing, Critical]),
            token: None,
        }
    }

    /// Picks the owner of a check: a service ID, or the empty ID for the node.
    fn owner(&self) -> Id {
        if self.one_in(6) {
            ""
        } else {
            self.service_id()
        }
    }

    fn service_id(&self) -> Id {
        match self.pick(&self.service_ids) {
            // On a server, the leader manages the service with this ID.
            "consul" if self.host == SERVER => "c",
            id => id,
        }
    }

    fn time_below(&self, milliseconds: u64) -> Duration {
        Duration::from_millis(self.random.below(milliseconds))
    }

    fn one_in(&self, n: u64) -> bool {
        self.random.below(n) == 0
    }

    fn pick<T: Clone>(&self, items: &[T]) -> T {
        items[self.random.below(items.len() as u64) as usize].clone()
    }
}
