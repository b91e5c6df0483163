//! The checker for pages and changes of keys. Mirrors follow a prefix through every agent, while keys change and the episodes of
//! `episodes.rs` happen in the order that the seed draws. It uses only HTTP.
//!
//! After each episode, every mirror must reach the result of a plain read with its token, and no blocking query may sleep while
//! its mirror differs. An election must not make a complete mirror read all keys again.

use std::time::Duration;

use agent_client::{Client, Error, Response};
use agent_env::Random as _;
use serde_json::{Value, json};

use self::episodes::Episode;
use self::mirror::{Content, Mirror, content_of};
use crate::cluster::Cluster;
use crate::scenarios::{CLIENT, SERVERS, SHORT_LOG, seconds, server_joining};

mod episodes;
mod mirror;

const CLIENT_HOST: u8 = 4;
const HOSTS: [u8; 4] = [1, 2, 3, CLIENT_HOST];
const MIRRORS_PER_HOST: usize = 2;

const ROOT: &str = "3a1f6c1e-7f3b-4a55-9a86-0d6a8c1f2b10";

const STEP_TIME: Duration = Duration::from_millis(5);

/// Time after which a mirror gives up a request during an episode.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);

/// Time limit for what must succeed on a healthy cluster. Much shorter than the wait of a blocking query.
const PATIENCE: Duration = Duration::from_secs(60);

struct Run {
    cluster: Cluster,
    team: Team,
    mirrors: Vec<Mirror>,
    /// The episodes so far, which are printed on failure.
    episodes: Vec<Episode>,
}

/// The paths of the ACL objects of the mirrors, and the secret of their token.
#[derive(Default)]
struct Team {
    policy: String,
    role: String,
    token: String,
    secret: String,
}

pub(crate) fn mirrors(seed: u64) -> u64 {
    let mut run = Run::new(seed);
    let mut remaining = Episode::ALL.to_vec();
    while !remaining.is_empty() {
        let episode = remaining.remove(run.cluster.random.below(remaining.len() as u64) as usize);
        run.episodes.push(episode);
        let complete = run.restart_some_mirrors();
        run.carry_out(episode);
        // Enough writes, sometimes, to use the indexes of a lost history again.
        let writes = run.cluster.random.below(2) * 30;
        run.write_keys(writes);
        run.check_mirrors();

        if episode == Episode::Election {
            for (number, listings) in complete {
                let mirror = &run.mirrors[number];
                assert_eq!(mirror.listings, listings, "needless listing: {mirror:?}");
            }
        }
    }
    run.cluster.digest()
}

/// A policy that allows reading `app/`, except for `app/secret/` and the prefix `denied`, if there is one.
fn rules(name: &str, denied: &str) -> Value {
    let mut rules = r#"key_prefix "app/" { policy = "read" }"#.to_owned();
    for prefix in ["app/secret/", denied]
        .iter()
        .filter(|prefix| !prefix.is_empty())
    {
        rules += &format!(r#" key_prefix "{prefix}" {{ policy = "deny" }}"#);
    }
    json!({"Name": name, "Rules": rules})
}

fn text(object: &Value, field: &str) -> String {
    object[field].as_str().expect("a string").to_owned()
}

impl Run {
    fn new(seed: u64) -> Self {
        let mut cluster = Cluster::new(seed, CLIENT_HOST);
        cluster.shared.stopped.set(true);
        cluster.shared.counter.stopped.set(true);
        cluster.set_step_time(STEP_TIME);
        cluster.allow_fork();
        cluster.allow_clusters(2);

        let tokens = json!({"initial_management": ROOT, "agent": ROOT});
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        let log = if cluster.one_in(2) { SHORT_LOG } else { "" };
        let joining = server_joining(&SERVERS);
        for server in SERVERS {
            cluster.start(
                server,
                &format!(r#"{joining}, "bootstrap_expect": 3, "acl": {acl}{log}"#),
            );
        }
        cluster.wait_for_voters(&SERVERS);
        cluster.start(CLIENT_HOST, &format!(r#"{CLIENT}, "acl": {acl}"#));

        let mut run = Self {
            cluster,
            team: Team::default(),
            mirrors: Vec::new(),
            episodes: Vec::new(),
        };
        run.create_team();
        let hosts = HOSTS.repeat(MIRRORS_PER_HOST).into_iter();
        let mirrors = hosts.map(|host| Mirror::draw(&run.cluster.random, host, &run.team.secret));
        run.mirrors = mirrors.collect();
        run.write_keys(20);
        run.check_mirrors();
        run
    }

    fn create_team(&mut self) {
        self.put("/v1/acl/policy", &rules("narrow", "app/b"));
        let policy = self.put("/v1/acl/policy", &rules("wide", ""));
        let role = json!({"Name": "team", "Policies": [{"Name": "wide"}]});
        let role = self.put("/v1/acl/role", &role);
        self.team.policy = format!("/v1/acl/policy/{}", text(&policy, "ID"));
        self.team.role = format!("/v1/acl/role/{}", text(&role, "ID"));
        self.replace_team_token();
    }

    fn replace_team_token(&mut self) {
        let token = self.put("/v1/acl/token", &json!({"Roles": [{"Name": "team"}]}));
        self.team.token = format!("/v1/acl/token/{}", text(&token, "AccessorID"));
        self.team.secret = text(&token, "SecretID");
    }

    /// Makes some mirrors read their first page again. Returns the others, each with its number of listings, if they have
    /// confirmed their cursor.
    fn restart_some_mirrors(&mut self) -> Vec<(usize, usize)> {
        let mut complete = Vec::new();
        for number in 0..self.mirrors.len() {
            if self.cluster.one_in(2) {
                self.mirrors[number].restart();
            }
            let listings = self.mirrors[number].listings;
            let has_read = self.advance(number, "1ms", PATIENCE);
            let mirror = &self.mirrors[number];
            if has_read && mirror.listings == listings && !mirror.is_stale {
                complete.push((number, listings));
            }
        }
        complete
    }

    /// Changes keys, and lets each mirror send some requests.
    fn work(&mut self) {
        self.write_keys(6);
        for number in 0..self.mirrors.len() {
            // A mirror often stops right after its last page.
            let stops_after_pages = self.cluster.one_in(2);
            for _ in 0..self.cluster.random.below(16) {
                let has_read = self.advance(number, "1ms", REQUEST_TIMEOUT);
                if !has_read || (stops_after_pages && !self.mirrors[number].is_between_pages()) {
                    break;
                }
            }
        }
    }

    fn write_keys(&mut self, count: u64) {
        for _ in 0..count {
            let random = &self.cluster.random;
            let folder = ["a", "b/", "c/", "d", "secret/"][random.below(5) as usize];
            let path = format!("/v1/kv/app/{folder}{}", random.below(3));
            match random.below(12) {
                0 => {
                    let path = format!("/v1/kv/app/{folder}?recurse");
                    self.administer(async move |api| api.delete(&path).await)
                }
                1..4 => self.administer(async move |api| api.delete(&path).await),
                _ => {
                    let value = random.next_u64().to_string();
                    self.administer(async move |api| api.put(&path, value.clone()).await)
                }
            };
        }
    }

    /// Lets each mirror read until it has the content of a plain read.
    fn check_mirrors(&mut self) {
        for number in 0..self.mirrors.len() {
            let wanted = self.plain_read(number);
            let until = self.cluster.now() + PATIENCE;
            while self.mirrors[number].is_between_pages() || self.mirrors[number].content != wanted
            {
                let Self {
                    mirrors, episodes, ..
                } = &*self;
                assert!(
                    self.cluster.now() < until,
                    "a mirror differs after {episodes:?}: {:?}, but the server has {wanted:?}",
                    mirrors[number]
                );
                if !self.advance(number, "10m", PATIENCE) {
                    self.cluster.run(REQUEST_TIMEOUT);
                }
            }
        }
    }

    fn plain_read(&mut self, number: usize) -> Content {
        let mirror = &self.mirrors[number];
        let (token, path) = (mirror.token.clone(), mirror.plain_path());
        let response = self.administer(async move |api| api.with_token(&token)?.get(&path).await);
        content_of(serde_json::from_slice(&response.body).unwrap_or_default())
    }

    /// Sends the next request of a mirror. Returns whether it succeeded.
    fn advance(&mut self, number: usize, wait: &str, timeout: Duration) -> bool {
        let mirror = &self.mirrors[number];
        if !self.cluster.is_up(mirror.host) {
            return false;
        }
        let api = self.cluster.client(mirror.host).with_timeout(timeout);
        let api = api.with_token(&mirror.token).expect("a valid header");
        let path = mirror.next_path(wait);
        let request = async move { api.get(&path).await?.success() };
        let result = self.cluster.complete(mirror.host, timeout * 2, request);
        result
            .map(|response| self.mirrors[number].apply(&response))
            .is_ok()
    }

    fn put(&mut self, path: &str, body: &Value) -> Value {
        let (path, body) = (path.to_owned(), body.to_string());
        let response = self.administer(async move |api| api.put(&path, body.clone()).await);
        serde_json::from_slice(&response.body).unwrap_or_else(|_| panic!("{response:?}"))
    }

    /// Repeats a request to the leader's agent, with the management token, until it succeeds or finds nothing.
    fn administer(
        &mut self,
        request: impl AsyncFn(Client) -> Result<Response, Error> + 'static,
    ) -> Response {
        let leader = self.leader();
        let api = self
            .cluster
            .client(leader)
            .with_token(ROOT)
            .expect("a valid header");
        self.cluster.complete(leader, PATIENCE, async move {
            loop {
                match request(api.clone()).await {
                    Ok(response) if matches!(response.status.as_u16(), 200 | 404) => {
                        return response;
                    }
                    failed => tracing::warn!(target: "mirrors", "{failed:?}"),
                }
                tokio::time::sleep(seconds(1)).await;
            }
        })
    }

    fn leader(&mut self) -> u8 {
        self.cluster
            .run_until(PATIENCE, |cluster| cluster.leader().is_some());
        self.cluster.leader().expect("a leader")
    }
}
