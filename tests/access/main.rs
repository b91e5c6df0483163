//! Checks on real processes that one team can neither see nor change the objects of another.
//!
//! The first team's objects (`objects.txt`) contain unique marker values. The second team sends requests to every route
//! (`requests.txt`), and `model.rs` defines which markers each of its tokens may see. None of those tokens may change a row of
//! the first team.
//!
//! The test runs `SEEDS` seeds (default 1), starting at `FIRST_SEED`. `SEED=N` runs a single seed. A seed fixes settings, tokens
//! and requests, but not their timing. `AGENT=PATH` checks another binary.

mod checker;
mod fields;
mod model;
mod table;
mod wire;
mod world;

use std::collections::{BTreeMap, BTreeSet};
use std::thread;
use std::time::Duration;

use tests::{DEADLINE, Signal, eventually};

use checker::{Checker, SHORT_WAIT, Set};
use model::{FIRST_TEAM, SECOND_TEAM, Token};
use table::{Line, OBJECTS, REQUESTS};
use world::{CLIENT, FOLLOWER, LAX_CLIENTS, LEADER, MANAGEMENT, OWNER, REMOTE, RUNNING};

/// No request of the second team names these objects, so a response cannot contain their names by echoing the request.
const UNNAMED: Set = first_team(0, CLIENT);
const ON_CLIENT: Set = first_team(1, CLIENT);
const IN_DC2: Set = first_team(2, REMOTE);
/// These objects are created while the second team sends requests for them.
const CONTESTED: Set = first_team(3, LEADER);
const TARGETS: [Set; 3] = [ON_CLIENT, IN_DC2, CONTESTED];

/// How long a contested write stays uncommitted. A request that arrives later is still checked.
const RACE_WINDOW: Duration = Duration::from_millis(100);

const DRAWN_REQUESTS: usize = 250;

const fn first_team(number: u8, home: &'static str) -> Set {
    Set {
        team: FIRST_TEAM,
        number,
        home,
    }
}

#[test]
fn one_team_can_neither_read_nor_change_the_objects_of_another() {
    let number = |name: &str| Some(std::env::var(name).ok()?.parse::<u64>().expect("a number"));
    let (first, count) = match number("SEED") {
        Some(seed) => (seed, 1),
        None => (
            number("FIRST_SEED").unwrap_or(0),
            number("SEEDS").unwrap_or(1),
        ),
    };
    let fails = |seed: &u64| {
        !std::panic::catch_unwind(|| run(*seed)).is_ok_and(|violations| violations == 0)
    };
    let failed: Vec<u64> = (first..first + count).filter(fails).collect();
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

/// Prints the violations of a seed, and returns their number.
fn run(seed: u64) -> usize {
    println!("seed {seed}: run it again with SEED={seed}");
    let mut checker = Checker::start(seed);
    checker.create(UNNAMED);
    checker.owner_sees_every_marker();
    for set in [ON_CLIENT, IN_DC2]
        .into_iter()
        .chain(TARGETS.map(Set::neighbour))
    {
        checker.create(set);
    }
    checker.create_contested();
    checker.record_rows();

    checker.send_every_request();
    checker.compare_rows();
    checker.send_drawn_requests();
    // Skip this after a violation, because a faulty client may never deliver the writes that `settle` waits for.
    if checker.violations.is_empty() {
        checker.world.settle(&RUNNING);
    }
    checker.compare_rows();

    checker.proxies_deny_by_default();
    checker.owner_makes_every_change();
    checker.violations.len()
}

fn objects(set: Set) -> impl Iterator<Item = &'static Line> {
    let lines = OBJECTS
        .iter()
        .filter(move |line| line.option != "once" || set == UNNAMED);
    lines.filter(move |line| set.team == FIRST_TEAM || line.option == "both")
}

impl Checker {
    fn token(&self, name: &str) -> Token {
        self.tokens
            .iter()
            .find(|token| token.name == name)
            .expect("a token")
            .clone()
    }

    /// Picks a random token, preferring those of the second team, whose requests pass the most checks.
    fn draw_token(&mut self) -> Token {
        let token = self.random.pick(&self.tokens);
        if token.is_of_team() {
            token
        } else {
            self.random.pick(&self.tokens)
        }
        .clone()
    }

    fn create(&mut self, set: Set) {
        let secret = if set.team == FIRST_TEAM {
            OWNER.to_owned()
        } else {
            self.token("team").secret
        };
        for line in objects(set) {
            let response = self.creation(line, set).send(&secret);
            self.created(line, set, &response);
        }
    }

    /// Holds each write in the leader's log by freezing the follower, and meanwhile sends the requests that name its object.
    fn create_contested(&mut self) {
        let token = self.token("team");
        let mut existing = BTreeSet::new();
        let mut waiting: Vec<_> = REQUESTS
            .iter()
            .filter(|line| line.names().next().is_some())
            .collect();
        for object in objects(CONTESTED) {
            let creation = self.creation(object, CONTESTED);
            existing.extend(object.names());
            self.world.restore_leader();
            let index = self.world.last_log_index();
            let mut rivals = Vec::new();
            for line in
                waiting.extract_if(.., |line| line.names().all(|name| existing.contains(&name)))
            {
                let mut request = self.request(
                    &line.with_parameter(&format!("index={index}&wait=100ms")),
                    CONTESTED,
                    LEADER,
                );
                request.xds_wait = SHORT_WAIT;
                rivals.push((line, request));
            }

            thread::scope(|scope| {
                self.world.agents[FOLLOWER].signal(Signal::STOP);
                let owner = scope.spawn(|| creation.send(OWNER));
                // Send the owner's write first, because any token may take an ID that is still free.
                eventually("the write is in the log", || {
                    (rivals.is_empty()
                        || owner.is_finished()
                        || self.world.last_log_index() != index)
                        .then_some(())
                        .ok_or(&creation.text)
                });
                let sent: Vec<_> = rivals
                    .iter()
                    .map(|(_, request)| scope.spawn(|| request.send(&token.secret)))
                    .collect();
                if !sent.is_empty() {
                    thread::sleep(RACE_WINDOW);
                }
                self.world.agents[FOLLOWER].signal(Signal::CONT);

                let mut response = owner.join().expect("a response");
                if response.status >= 500 && response.body.to_lowercase().contains("leader") {
                    response = self.world.manage(LEADER, &creation.method, &creation.text);
                }
                self.created(object, CONTESTED, &response);
                for ((line, request), response) in rivals.iter().zip(sent) {
                    self.inspect(line, request, &token, &response.join().expect("a response"));
                }
            });
        }
    }

    /// Records the first team's rows. They must contain all its markers, and nothing that the second team has sent.
    fn record_rows(&mut self) {
        self.world.settle(&[LEADER, REMOTE, CLIENT]);
        self.world.wait_for(
            REMOTE,
            "/v1/config/terminating-gateway",
            &self.names[&(CONTESTED, "gateway".to_owned())],
        );
        self.world.wait_for(
            REMOTE,
            "/v1/acl/tokens",
            &self.names[&(CONTESTED, "accessoruuid".to_owned())],
        );

        self.rows = self.world.rows();
        let mut found = BTreeMap::new();
        for row in self.rows.clone() {
            found.extend(self.markers.find(&row.1));
            // Skip ACL rows, because policies and tokens legitimately name the second team.
            if !row.0.contains("acl/")
                && (row.1.contains(SECOND_TEAM) || row.1.contains(&FIRST_TEAM.to_uppercase()))
            {
                self.report_row("contested row", &row);
            }
        }
        self.expect_all_markers("no row has", &found);
        for field in fields::unmarked(&self.rows, &self.markers) {
            self.report(
                "control",
                &field,
                &format!("{field} needs a marker in objects.txt, or a reason in unmarked.txt"),
            );
        }
    }

    fn expect_all_markers(&mut self, problem: &str, found: &BTreeMap<String, usize>) {
        let missing: Vec<_> = self
            .markers
            .all
            .keys()
            .filter(|value| !found.contains_key(*value))
            .collect();
        if !missing.is_empty() {
            self.report("control", problem, &format!("{problem} {missing:?}"));
        }
    }

    /// Control case: sends a request with an authorized token, to prove that the request is well-formed.
    fn control(&mut self, line: &Line, set: Set, secret: &str) -> String {
        let mut request = self.request(line, set, set.agent_for(line));
        request.xds_wait = DEADLINE;
        let response = request.send(secret);
        let is_right = match line.option.strip_prefix('=').unwrap_or("200") {
            "any" => line.permission == "-" || !response.is_refusal(),
            status => status == response.status.to_string(),
        };
        if !is_right {
            self.report(
                "control",
                &line.template,
                &format!(
                    "{} {} got {} {:.300}",
                    line.method, request.text, response.status, response.body
                ),
            );
        }
        response.body
    }

    fn owner_sees_every_marker(&mut self) {
        self.world.settle(&[CLIENT]);
        self.world.wait_for(
            CLIENT,
            "/v1/coordinate/nodes",
            &self.names[&(UNNAMED, "spare".to_owned())],
        );

        let mut found = BTreeMap::new();
        for line in REQUESTS
            .iter()
            .filter(|line| line.is_read() && !line.template.contains('^'))
        {
            let body = self.control(line, UNNAMED, OWNER);
            found.extend(self.markers.find(&body));
        }
        self.expect_all_markers("the owner does not see", &found);
    }

    fn send_every_request(&mut self) {
        let outsiders: Vec<_> = self
            .tokens
            .iter()
            .filter(|token| !token.is_of_team())
            .cloned()
            .collect();
        let linked = *self.random.pick(&TARGETS);
        for line in REQUESTS.iter() {
            for token in outsiders
                .iter()
                .filter(|token| line.permission != "-" || token.name == "none")
            {
                self.attempt(line, CONTESTED, LEADER, token);
            }
            if line.permission == "operator:read" {
                self.attempt(line, ON_CLIENT, CLIENT, &self.token("team-operator"));
            }

            // Requests about the second team's objects build on each other.
            let is_linked = line.template.contains('^');
            for name in [*self.random.pick(&["team-some", "team-others"]), "team"] {
                let set = if is_linked {
                    linked
                } else {
                    *self.random.pick(&TARGETS)
                };
                self.attempt(line, set, set.agent_for(line), &self.token(name));
            }

            // A client forwards most requests to a server, so one of the two lax clients is enough to test those.
            let is_forwarded = !["/v1/agent/", "/v1/event/"]
                .iter()
                .any(|prefix| line.template.starts_with(prefix));
            let drawn = *self.random.pick(&LAX_CLIENTS);
            for agent in LAX_CLIENTS
                .into_iter()
                .filter(|agent| !is_forwarded || *agent == drawn)
            {
                let line = &line.with_parameter("cached");
                // Fill the client's caches with the owner's token first.
                if line.is_read() && !line.is_local() && line.names().next().is_some() {
                    self.request(line, ON_CLIENT, agent).send(OWNER);
                }
                self.attempt(
                    line,
                    ON_CLIENT,
                    agent,
                    &self.token(if is_linked { "team" } else { "none" }),
                );
            }
        }
    }

    /// Sends random requests and objects with random parameters to any agent. Each name in them may belong to either team.
    fn send_drawn_requests(&mut self) {
        let operations: Vec<_> = REQUESTS
            .iter()
            .filter(|line| line.method == "TXN")
            .collect();
        // The second team does not know the first team's secrets.
        let objects: Vec<_> = objects(ON_CLIENT)
            .filter(|line| !line.template.contains("@secret"))
            .collect();
        let requests: Vec<_> = REQUESTS.iter().collect();
        let ids: Vec<_> = OBJECTS
            .iter()
            .filter_map(|line| line.option.strip_prefix('>'))
            .collect();

        for _ in 0..DRAWN_REQUESTS {
            let lines =
                *self
                    .random
                    .pick(&[&operations, &objects, &requests, &requests, &requests]);
            let mut line = Line {
                permission: "-".to_owned(),
                ..(*self.random.pick(lines)).clone()
            };
            for _ in 0..self.random.below(4) {
                if line.method == "TXN" {
                    // Mostly use the second team's own objects, because one denied operation aborts the transaction.
                    let other = self
                        .random
                        .pick(&operations)
                        .template
                        .replace('@', self.random.pick::<&str>(&["^", "^", "@"]));
                    line.template = if self.random.below(2) == 0 {
                        format!("{other},{}", line.template)
                    } else {
                        format!("{},{other}", line.template)
                    };
                } else if !line.parameters.is_empty() {
                    line = line.with_parameter(self.random.pick::<String>(&line.parameters));
                }
            }
            line.template = line.expand(|sign, name| match (sign, self.random.below(8)) {
                ('@', 0..3) if !ids.contains(&name) => format!("^{name}"),
                ('@', 3) => format!("@{}", name.to_uppercase()),
                _ => format!("{sign}{name}"),
            });

            let set = *self.random.pick(&TARGETS);
            let agents = [set.agent_for(&line), *self.random.pick(&RUNNING)];
            let agent = *self.random.pick(&agents);
            let token = self.draw_token();
            self.attempt(&line, set, agent, &token);
        }
    }

    /// Checks that proxies of the lax clients deny by default. Such a proxy lists the allowed sources, while a default-allow
    /// proxy lists the denied ones.
    fn proxies_deny_by_default(&mut self) {
        let intentions = r#"/v1/config {"Kind":"service-intentions","Name":"jade-guarded",
            "Sources":[{"Name":"friend","Action":"allow"},{"Name":"stranger","Action":"deny"}]}"#;
        let proxy = r#"/v1/agent/service/register {"Kind":"connect-proxy","Name":"jade-guard","Port":7,
            "Proxy":{"DestinationServiceName":"jade-guarded"}}"#;
        self.world.manage(LEADER, "PUT", intentions);
        self.world.wait_for(
            FOLLOWER,
            "/v1/config/service-intentions?stale",
            "jade-guarded",
        );
        for agent in LAX_CLIENTS {
            self.world.manage(agent, "PUT", proxy);
            let config = self.world.manage(agent, "XDS", "jade-guard").body;
            if !config.contains("svc/friend") || config.contains("svc/stranger") {
                self.report(
                    "proxy",
                    agent,
                    &format!("a proxy of {agent} allows connections that match no intention"),
                );
            }
        }
    }

    /// Control case: makes the denied writes with an authorized token. Writes that involve both teams need the management token.
    fn owner_makes_every_change(&mut self) {
        self.create(UNNAMED.neighbour());
        let (leave, lines) = REQUESTS.split_last().expect("requests");
        for line in lines {
            if line.template.contains('^') {
                self.control(line, UNNAMED, MANAGEMENT);
            } else if !line.is_read() {
                self.control(line, UNNAMED, OWNER);
            }
        }

        let changed = &self.rows ^ &self.world.rows();
        for source in [
            "kv/",
            "nodes",
            "session",
            "query",
            "config/",
            "acl/",
            "agent/",
            "operator/",
        ] {
            if !changed.iter().any(|row| row.0.contains(source)) {
                self.report(
                    "control",
                    source,
                    &format!("the owner has changed no row of {source}"),
                );
            }
        }
        self.control(leave, UNNAMED, MANAGEMENT);
    }
}
