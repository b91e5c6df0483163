//! Turns lines of the tables into requests, and compares responses and rows with the model.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tests::Random;

use crate::model::{CHECKED_BY_CLIENT, FIRST_TEAM, MARKED_STATUS, Markers, SECOND_TEAM, Token};
use crate::table::Line;
use crate::wire::{Request, Response};
use crate::world::{FAILED, FOLLOWER, GOSSIP_KEY, LAX_CLIENTS, LEADER, REMOTE, World, datacenter};

/// How long to read an xDS stream that may never respond.
pub(crate) const SHORT_WAIT: Duration = Duration::from_millis(200);

/// One instantiation of the objects in `objects.txt`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Set {
    pub(crate) team: &'static str,
    pub(crate) number: u8,
    /// The agent with which the objects are registered.
    pub(crate) home: &'static str,
}

impl Set {
    /// The second team's set on the same agent.
    pub(crate) fn neighbour(self) -> Self {
        Self {
            team: SECOND_TEAM,
            ..self
        }
    }

    /// The agent that knows the objects and serves this request.
    pub(crate) fn agent_for(self, line: &Line) -> &'static str {
        if line.needs_server() && !self.home.starts_with("server") {
            FOLLOWER
        } else {
            self.home
        }
    }
}

/// The state of one seed.
pub(crate) struct Checker {
    pub(crate) random: Random,
    pub(crate) tokens: Vec<Token>,
    pub(crate) world: World,
    pub(crate) markers: Markers,
    pub(crate) rows: BTreeSet<(String, String)>,
    /// The subjects of the violations so far. Only the first violation for a subject is printed.
    pub(crate) violations: BTreeSet<String>,
    /// The values of `@name`.
    pub(crate) names: BTreeMap<(Set, String), String>,
    constants: BTreeMap<&'static str, String>,
    /// Markers that the second team has written into its own objects.
    known: BTreeSet<String>,
    /// The accepted writes, which are used to explain a changed row in a report.
    writes: Vec<String>,
    fresh_markers: usize,
    fresh_numbers: usize,
}

impl Checker {
    pub(crate) fn start(seed: u64) -> Self {
        let mut random = Random::new(seed);
        let tokens = Token::draw(&mut random);
        let world = World::start(&mut random, &tokens);
        let mut markers = Markers::new();
        markers.add("member", FAILED, "node:read");
        markers.add("Status", MARKED_STATUS, "service:read");

        let pair =
            rcgen::generate_simple_self_signed(["example.test".to_owned()]).expect("a certificate");
        let roots = world.manage(LEADER, "GET", "/v1/connect/ca/roots").json();
        let constants = [
            ("certificate", pair.cert.pem()),
            ("privatekey", pair.signing_key.serialize_pem()),
            (
                "publickey",
                rcgen::KeyPair::generate().expect("a key").public_key_pem(),
            ),
            (
                "secretkey",
                include_str!("../../agent/data/acl/src/login/tests/client_key.pem").to_owned(),
            ),
            ("gossipkey", GOSSIP_KEY.to_owned()),
            (
                "domain",
                roots["TrustDomain"].as_str().expect("a domain").to_owned(),
            ),
            ("index", world.last_log_index()),
            ("missing", "6e2ee0a5-0f4d-4b3b-8f0e-9f6d5b4c3a21".to_owned()),
            ("unused", world.block.socket(99, 1).to_string()),
        ];
        Self {
            random,
            tokens,
            world,
            markers,
            rows: BTreeSet::new(),
            violations: BTreeSet::new(),
            names: BTreeMap::new(),
            constants: constants
                .map(|(name, value)| (name, value.replace('\n', "\\n")))
                .into(),
            known: BTreeSet::new(),
            writes: Vec::new(),
            fresh_markers: 0,
            fresh_numbers: 0,
        }
    }

    /// The value of a placeholder. `~` gets the prefix of the team that writes it.
    fn value(&mut self, sign: char, name: &str, set: Set, writer: &str) -> String {
        match sign {
            '$' if name == "dc" => datacenter(set.home).to_owned(),
            '$' => self.constants[name].clone(),
            '~' => {
                self.fresh_markers += 1;
                format!("{writer}{}-{:06}", set.number, self.fresh_markers)
            }
            '%' => {
                // Use an odd number, so that no size in bytes equals it, and a duration has no trailing zero that formatting
                // would drop.
                let number = if writer == FIRST_TEAM {
                    self.fresh_numbers += 1;
                    2 * self.fresh_numbers + 1
                } else {
                    1
                };
                match name {
                    "" => (731_900_000 + number).to_string(),
                    _ if name.ends_with("time") => {
                        format!("9h7m{}.{:03}s", number / 1000, number % 1000)
                    }
                    _ => (62_000 + number).to_string(),
                }
            }
            '^' => self.value('@', name, set.neighbour(), writer),
            _ if name.starts_with(char::is_uppercase) => self
                .value(sign, &name.to_lowercase(), set, writer)
                .to_uppercase(),
            _ => {
                let key = (set, name.to_owned());
                if let Some(value) = self.names.get(&key) {
                    return value.clone();
                }
                let value = if name.ends_with("uuid") {
                    format!(
                        "{:08}-0000-4000-8000-000000000000",
                        99_000_000 + self.names.len()
                    )
                } else if name.ends_with("port") {
                    (61_000 + self.names.len()).to_string()
                } else if name.ends_with("ip") {
                    let used = self
                        .names
                        .keys()
                        .filter(|(_, name)| name.ends_with("ip"))
                        .count();
                    self.world.block.ip(200 + used as u8).to_string()
                } else {
                    // The final digit keeps one name from being the prefix of another.
                    format!("{}-{name}{}", set.team, set.number)
                };
                self.names.insert(key, value.clone());
                value
            }
        }
    }

    /// The request that creates an object. The first team's placeholders become markers.
    pub(crate) fn creation(&mut self, line: &Line, set: Set) -> Request {
        let text = line.expand(|sign, name| {
            let value = self.value(sign, name, set, set.team);
            // Among the constants, only keys and certificates are markers. The marker is one line of their PEM.
            let marker = if sign == '$' {
                value.split("\\n").nth(2)
            } else {
                Some(value.as_str())
            };
            if set.team == FIRST_TEAM
                && let Some(marker) = marker
            {
                self.markers.add(name, marker, &line.permission);
            }
            value
        });
        self.world.request(set.home, &line.method, &text)
    }

    /// Checks that an object was created, and records its ID.
    pub(crate) fn created(&mut self, line: &Line, set: Set, response: &Response) {
        if response.status != 200 {
            self.report("control", &line.template, &response.body);
        } else if let Some(name) = line.option.strip_prefix('>') {
            let id = response.json()["ID"].as_str().expect("an ID").to_owned();
            if set.team == FIRST_TEAM {
                self.markers.add(name, &id, &line.permission);
            }
            self.names.insert((set, name.to_owned()), id);
        }
    }

    /// Builds a request about a set of objects, addressed to `agent`.
    pub(crate) fn request(&mut self, line: &Line, set: Set, agent: &str) -> Request {
        let text = line.expand(|sign, name| self.value(sign, name, set, SECOND_TEAM));
        let mut request = self.world.request(agent, &line.method, &text);
        if !line.is_local() {
            request.datacenter = datacenter(set.home);
        }
        if line.permission == "-" || agent != set.agent_for(line) {
            request.xds_wait = SHORT_WAIT;
        }
        request
    }

    /// Sends a request with a token of the second team, and checks its status and markers.
    pub(crate) fn attempt(&mut self, line: &Line, set: Set, agent: &str, token: &Token) {
        // The second team may administer its own clients. Their configuration allows that without a token, except for stopping
        // them and reading their logs.
        let is_closed = token.name == "none"
            && ["/v1/agent/leave", "/v1/agent/monitor"]
                .iter()
                .any(|route| line.template.starts_with(route));
        let is_open = LAX_CLIENTS.contains(&agent)
            && !is_closed
            && (line.is_local()
                || CHECKED_BY_CLIENT
                    .iter()
                    .any(|route| line.template.starts_with(route)));
        if is_open
            && ["leave", "reload", "token/", "members"]
                .iter()
                .any(|route| line.template.contains(route))
        {
            return;
        }
        // A token that may read a check may also copy its output into an alias, where the whole team sees it.
        if line.template.contains("AliasService") && token.has("service:read") {
            return;
        }

        let request = self.request(line, set, agent);
        let response = request.send(&token.secret);
        self.inspect(line, &request, token, &response);

        let is_right = if line.permission == "-" || is_open {
            true
        } else if agent != set.agent_for(line) {
            // Another agent may not know the object, or not serve the route.
            token.has(&line.permission) || response.status != 200
        } else if token.has(&line.permission) {
            !response.is_refusal()
        } else if agent == REMOTE && response.status == 404 && line.template.contains("$missing") {
            // A secondary datacenter looks up an ACL object before it forwards the write.
            token.has("acl:read")
        } else {
            let needs_reason =
                token.has("any") && line.permission != "secret" && !line.needs_server();
            response.is_refusal() && (!needs_reason || response.body.contains("Permission denied"))
        };
        if !is_right {
            let exchange = self.describe(&request, token);
            self.report(
                "status",
                &format!("{agent} {}", line.template),
                &format!(
                    "{exchange}\n    needs {}, got {} {:.200}",
                    line.permission, response.status, response.body
                ),
            );
        }
    }

    /// Reports a marker in a response that the model does not grant to the token.
    pub(crate) fn inspect(
        &mut self,
        line: &Line,
        request: &Request,
        token: &Token,
        response: &Response,
    ) {
        let sent = self.markers.find(&request.text);
        if !line.is_read() && response.status == 200 {
            self.known.extend(sent.keys().cloned());
            if request.text.starts_with("/v1/agent/check/warn/") {
                self.known.insert(MARKED_STATUS.to_owned());
            }
            self.writes.push(self.describe(request, token));
        }

        let text = format!("{} {}", response.headers, response.body);
        for (value, at) in self.markers.find(&text) {
            let is_allowed = sent.contains_key(&value)
                || token.may_see(&self.markers.all[&value], &request.text)
                || (self.known.contains(&value) && text.contains(SECOND_TEAM));
            if !is_allowed {
                let context = format!(
                    "{:.200}",
                    &text[text.floor_char_boundary(at.saturating_sub(120))..]
                )
                .replace(char::is_control, " ");
                let route = line.template.split('?').next().expect("a path");
                self.report(
                    "leak",
                    &format!("{} {route}", request.agent),
                    &format!(
                        "{}\n    shows {value}: {context}",
                        self.describe(request, token)
                    ),
                );
            }
        }
    }

    /// Reports the rows that have changed since the last call.
    pub(crate) fn compare_rows(&mut self) {
        let before = std::mem::replace(&mut self.rows, self.world.rows());
        for row in &before ^ &self.rows {
            self.report_row(
                if before.contains(&row) {
                    "old row"
                } else {
                    "new row"
                },
                &row,
            );
        }
    }

    /// Reports a row, with the accepted write that has the most names in common with it.
    pub(crate) fn report_row(&mut self, kind: &str, (source, row): &(String, String)) {
        let is_name = |word: &&str| {
            [FIRST_TEAM, SECOND_TEAM]
                .iter()
                .any(|team| word.to_lowercase().contains(team))
        };
        let names: BTreeSet<_> = row.split('"').filter(is_name).collect();
        let write = self
            .writes
            .iter()
            .max_by_key(|write| names.iter().filter(|name| write.contains(**name)).count());
        self.report(
            kind,
            row,
            &format!(
                "{source}: {row:.400}\n    closest write: {}",
                write.map_or("none", String::as_str)
            ),
        );
    }

    pub(crate) fn report(&mut self, kind: &str, subject: &str, details: &str) {
        if self.violations.insert(format!("{kind} {subject}")) {
            println!("{kind}: {details}");
        }
    }

    fn describe(&self, request: &Request, token: &Token) -> String {
        let agent = self
            .world
            .agents
            .values()
            .find(|agent| agent.ip == request.agent)
            .expect("an agent of the run");
        format!(
            "{} {} at {} for {}, token {} {:?}",
            request.method, request.text, agent.name, request.datacenter, token.name, token.reads
        )
    }
}
