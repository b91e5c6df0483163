//! Generates random calls to the agent API, mixed with definitions in a file, reloads and crashes. After each step, both agents
//! and their catalogs must list the same services and checks.
//!
//! The API and the file use the same few IDs, so that their definitions replace each other.

use std::collections::{BTreeMap, BTreeSet};

use ::tests::Random;
use serde_json::{Value, json};

use super::{DEFAULT, known, shows, sometimes, writes};
use crate::table::{Group, Request};

/// The statuses of alias checks are compared only at the end of each round, because Consul may take a minute to update them.
const ROUNDS: usize = 2;
const CHANGES_PER_ROUND: usize = 100;

const SERVICES: [&str; 3] = ["web", "db", "api"];

/// The IDs of checks. `*` stands for the service.
const CHECKS: [&str; 6] = [
    "node",
    "*-0",
    "*-1",
    "service:*",
    "service:*:1",
    "service:*:2",
];

/// The service that owns all alias checks. No alias check targets it, so there are no cycles.
const FRONT: &str = "front";

/// Fields that may differ after any change, each with a quotation from the compatibility page.
const KNOWN: [(&str, &str); 4] = [
    ("*/ServiceTags*", "the current tags of their service"),
    ("*/Interval", DEFAULT),
    ("*/Timeout", DEFAULT),
    ("*/Type", "Checks from files have a `Type`"),
];

/// The definitions in the configuration file.
#[derive(Default)]
struct File {
    services: BTreeMap<&'static str, Value>,
    checks: Vec<Value>,
}

impl File {
    fn draw(random: &mut Random) -> Self {
        let mut file = Self::default();
        for id in SERVICES {
            if random.once_in(3) {
                file.services.insert(id, service(random, id, "id"));
                if random.once_in(2) {
                    file.checks.push(check(random, id));
                }
            }
        }
        file
    }

    /// Returns the IDs of the checks that are embedded in the file's services.
    fn embedded_ids(&self) -> impl Iterator<Item = String> {
        self.services.iter().flat_map(|(name, service)| {
            let checks = service["checks"].as_array().expect("a list");
            checks
                .iter()
                .zip(1..)
                .map(move |(check, number)| match check["id"].as_str() {
                    Some(id) => id.to_owned(),
                    None if checks.len() == 1 => format!("service:{name}"),
                    None => format!("service:{name}:{number}"),
                })
        })
    }

    fn check_ids(&self) -> BTreeSet<String> {
        let own = self.checks.iter().filter_map(|check| check["id"].as_str());
        own.map(str::to_owned).chain(self.embedded_ids()).collect()
    }
}

/// Generates the changes for a seed, each followed by requests that read its effects.
pub(super) fn group(seed: u64) -> Group {
    let random = &mut Random::new(seed);
    let mut file = File::default();
    let mut requests = vec![put("service/register", &json!({"Name": FRONT, "Port": 80}))];
    for _ in 0..ROUNDS {
        for _ in 0..CHANGES_PER_ROUND {
            requests.extend(match random.below(24) {
                0..3 => load(random, &mut file),
                3 => replace_checks(random),
                _ => vec![change(random)],
            });
            requests.extend(views());
        }
        requests.extend(aliases("Status"));
    }
    Group {
        // Without this setting, changed check output reaches the catalog only minutes later.
        settings: [("check_update_interval".to_owned(), json!("0s"))]
            .into_iter()
            .collect(),
        ends_early: true,
        known: known(&KNOWN),
        requests,
    }
}

fn change(random: &mut Random) -> Request {
    let id = *random.pick(&SERVICES);
    match random.below(21) {
        0..5 => put("service/register", &service(random, id, "CheckID")),
        5 => call(format!("service/deregister/{id}")),
        6..9 => put("check/register", &check(random, id)),
        9..11 => call(format!("check/deregister/{}", check_id(random, id))),
        11..18 => {
            let result = *random.pick(&["pass", "pass", "warn", "fail"]);
            let check = check_id(random, id);
            let note = random.below(3);
            call(format!("check/{result}/{check}?note=n{note}"))
        }
        18 => {
            let enable = random.once_in(2);
            let reason = random.below(3);
            call(format!(
                "service/maintenance/{id}?enable={enable}&reason=r{reason}"
            ))
        }
        19 => call(format!("maintenance?enable={}", random.once_in(4))),
        _ => {
            let name = format!("alias-{}", random.below(2));
            put(
                "check/register",
                &json!({"Name": name, "ServiceID": FRONT, "AliasService": id}),
            )
        }
    }
}

/// Registers a service with `replace-existing-checks`. Ends the service's maintenance mode first, because Consul would replace
/// the maintenance check too, while this agent would not.
fn replace_checks(random: &mut Random) -> Vec<Request> {
    let id = *random.pick(&SERVICES);
    vec![
        call(format!("service/maintenance/{id}?enable=false")),
        put(
            "service/register?replace-existing-checks=true",
            &service(random, id, "CheckID"),
        ),
    ]
}

/// A reload or a restart, sometimes with a new file.
///
/// First, the checks whose results Consul treats differently are reset to critical, the status of a new check. The compatibility
/// page describes these differences.
fn load(random: &mut Random, file: &mut File) -> Vec<Request> {
    let method = *random.pick(&["RELOAD", "RESTART"]);
    let mut reset = BTreeSet::new();
    if random.once_in(2) {
        let old = std::mem::replace(file, File::draw(random));
        // Consul would give their last result to a later check with the same ID.
        reset = &old.check_ids() - &file.check_ids();
        for service in old
            .services
            .keys()
            .filter(|id| !file.services.contains_key(*id))
        {
            reset.extend(CHECKS[1..].iter().map(|id| id.replace('*', service)));
        }
    }
    if method == "RESTART" {
        // Consul would forget their results.
        reset.extend(file.embedded_ids());
    }
    let load = Request {
        method: method.to_owned(),
        body: json!({"services": Vec::from_iter(file.services.values()), "checks": file.checks})
            .to_string(),
        ..Request::default()
    };
    reset
        .iter()
        .map(|id| call(format!("check/fail/{id}")))
        .chain([load])
        .collect()
}

fn call(path: String) -> Request {
    put(&path, &Value::Null)
}

fn put(path: &str, body: &Value) -> Request {
    writes("PUT", &format!("agent/{path}"), body)
}

/// Generates a service definition. `id_field` is the name of a check's ID field, which differs between the API and files.
fn service(random: &mut Random, id: &str, id_field: &str) -> Value {
    let mut service = json!({"name": id, "port": 80 + random.below(2)});
    let tags = json!([*random.pick(&["v1", "v2"])]);
    sometimes(random, 2, &mut service, "tags", tags);
    let checks = (0..random.below(3)).map(|number| {
        let mut check = ttl(random);
        sometimes(
            random,
            2,
            &mut check,
            id_field,
            json!(format!("{id}-{number}")),
        );
        check
    });
    service["checks"] = checks.collect();
    service
}

/// Generates a standalone check for this service or for the node.
fn check(random: &mut Random, service: &str) -> Value {
    let mut check = ttl(random);
    let id = check_id(random, service);
    if id != "node" {
        check["service_id"] = json!(service);
    }
    check["name"] = json!("own");
    check["id"] = json!(id);
    check
}

/// Generates a TTL check that does not expire during a run. Its random notes distinguish definitions with the same ID.
fn ttl(random: &mut Random) -> Value {
    json!({"ttl": "10h", "notes": format!("definition {}", random.below(1000))})
}

/// The ID of a check that this service or the node may have.
fn check_id(random: &mut Random, service: &str) -> String {
    random.pick(&CHECKS).replace('*', service)
}

/// Returns the requests that read the agent's local state, which must be equal immediately, and the catalog, which must converge.
fn views() -> Vec<Request> {
    let no_alias = format!("?filter=ServiceID!={FRONT}");
    let mut views = vec![
        shows("agent/services"),
        shows(&format!("agent/checks{no_alias}")),
        converging("catalog/node/n?filter=ID!=consul", "/Services*"),
        converging(&format!("health/node/n{no_alias}"), "/*"),
    ];
    views.extend(aliases("CheckID"));
    views
}

/// Returns the requests that compare the set of alias checks, and this field of each.
fn aliases(field: &str) -> [Request; 2] {
    ["agent/checks", "health/node/n"].map(|path| {
        let mut view = converging(
            &format!("{path}?filter=ServiceID=={FRONT}"),
            &format!("/*/{field}"),
        );
        // These patterns detect a missing element of a map or a list.
        view.only.extend(["/*0", "/*1"].map(str::to_owned));
        view
    })
}

fn converging(path: &str, fields: &str) -> Request {
    Request {
        converges: true,
        only: vec!["status".to_owned(), fields.to_owned()],
        unordered: false,
        ..shows(path)
    }
}
