//! Converts a Consul snapshot, and sends the same queries to Consul and to a temporary server that has the converted state.

use std::collections::BTreeSet;
use std::time::Duration;

use hyper::StatusCode;
use jiff::Timestamp;
use serde_json::Value;

use super::compare::{Differences, Kind, list};
use super::{Consul, Findings, text};
use crate::Error;
use crate::scratch::Scratch;
use agent_client::api::{self, Request, acl};
use agent_client::{Client, archive};
use agent_data_dir::consul_snapshot::ConsulSnapshot;
use agent_env::Env;
use agent_state::Store;
use agent_takeover::{awaited, first_state};

/// Total timeout for all queries, which are sent one at a time.
const TIME_MAX: Duration = Duration::from_secs(60);

/// Maximum size of a response. Parsed JSON takes about ten times as much memory.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

/// Maximum snapshot size for which all keys are listed in one request. For a larger snapshot, the keys are sampled.
const LISTED_BYTES_MAX: u64 = 8 << 20;

/// Maximum number of objects of a kind that are read individually.
const SAMPLE_MAX: usize = 1000;

/// Maximum size of a snapshot that is compared, and how many times that size the host must have in memory. The comparison holds
/// several copies of the state in addition to Consul's own.
const COMPARED_BYTES_MAX: u64 = 256 << 20;
const MEMORY_FACTOR: u64 = 32;

/// Prefix of the IDs of built-in policies, whose rules depend on the version.
const BUILT_IN: &str = "00000000-0000-0000-0000-";

const KEYS: Kind = kind("keys", &["KVS"], &["Key"]);
const SESSIONS: Kind = Kind {
    ignored: &["Checks"],
    ..kind("sessions", &["Session"], &["ID"])
};
const QUERIES: Kind = kind("prepared queries", &["PreparedQuery"], &["ID"]);
const NODES: Kind = kind("nodes", &["Register"], &["Node"]);
const SERVICES: Kind = kind("services", &["Register"], &["Node", "ID"]);
const CHECKS: Kind = Kind {
    ignored: &[
        "ServiceName",
        "ServiceTags",
        "Type",
        "Interval",
        "Timeout",
        "ExposedPort",
    ],
    ..kind("checks", &["Register"], &["Node", "CheckID"])
};
const ENTRIES: Kind = Kind {
    ignored: &["Status"],
    ..kind("config entries", &["ConfigEntry"], &["Kind", "Name"])
};
const INTENTIONS: Kind = kind(
    "intentions",
    &["Intention", "ConfigEntry"],
    &["SourcePeer", "SourceName", "DestinationName"],
);
const ROOTS: Kind = kind("CA roots", &["ConnectCAConfig"], &["ID"]);
const TOKENS: Kind = kind("tokens", &["ACLToken"], &["AccessorID"]);
const POLICIES: Kind = kind("policies", &["ACLPolicy"], &["Name"]);
const ROLES: Kind = kind("roles", &["ACLRole"], &["Name"]);
const METHODS: Kind = kind("auth methods", &["ACLAuthMethod"], &["Name"]);
const RULES: Kind = kind("binding rules", &["ACLBindingRule"], &["ID"]);

/// A comparison in progress.
struct Comparison<'a> {
    consul: Client,
    ours: Client,
    snapshot: &'a archive::About,
    /// The state that the temporary server started with.
    store: &'a Store,
    /// Names, in lower case, of the nodes that the new leader removes.
    failed_nodes: BTreeSet<String>,
    /// Kinds for which a query failed. They get no further queries.
    abandoned: BTreeSet<&'static Kind>,
    differences: Differences,
    warnings: &'a mut Vec<String>,
}

/// Reports what the conversion leaves out, and which responses would change.
pub(super) async fn check(consul: &Consul, findings: &mut Findings) -> Result<(), Error> {
    let (
        original,
        ConsulSnapshot {
            about,
            mut left_out,
            ..
        },
    ) = consul.snapshot().await?;
    // A secondary datacenter gets its CA from the primary.
    left_out.retain(|item| {
        item.is_loss() && (consul.primary.is_none() || item.kind != "ConnectCAConfig")
    });
    let warnings = &mut findings.warnings;
    warnings.extend(left_out.iter().map(|item| format!("Not supported: {item}")));

    let skipped = "The snapshot was converted, but not compared with Consul's responses";
    let memory_bytes = agent_env::memory_limit().unwrap_or(u64::MAX);
    if about.size > COMPARED_BYTES_MAX.min(memory_bytes / MEMORY_FACTOR) {
        warnings.push(format!(
            "{skipped}, because that would take too much memory."
        ));
        return Ok(());
    }
    let env = Env::real();
    let now_ms = env.clock.unix_ms();
    let store = first_state(&original, now_ms)
        .map_err(Error::because("Cannot convert Consul's snapshot"))?;
    drop(original);

    let failed_nodes = store
        .gossip_nodes_after("")
        .filter(|name| !awaited::is_awaited(&store, name, now_ms));
    let failed_nodes: BTreeSet<_> = failed_nodes.map(str::to_lowercase).collect();
    if !failed_nodes.is_empty() {
        warnings.push(format!(
            "The swap removes these failed nodes from the catalog: {}.",
            list(&failed_nodes)
        ));
    }

    let has_acls = consul.about["DebugConfig"]["ACLsEnabled"] == true;
    let token = has_acls.then(|| env.random.uuid().to_string());
    let datacenter = text(&consul.about["Config"], "Datacenter");
    let scratch = match Scratch::start(encode(&store, now_ms), datacenter, token.as_deref()).await {
        // Only warn if the temporary server cannot start, because the swap itself does not need one.
        Err(why) => {
            warnings.push(format!("{skipped}. {why}"));
            return Ok(());
        }
        Ok(scratch) => scratch,
    };

    let mut comparison = Comparison {
        consul: consul.client.with_answer_bytes_max(RESPONSE_BYTES_MAX),
        ours: scratch.client().with_answer_bytes_max(RESPONSE_BYTES_MAX),
        snapshot: &about,
        store: &store,
        failed_nodes,
        abandoned: BTreeSet::new(),
        differences: Differences::default(),
        warnings,
    };
    if tokio::time::timeout(TIME_MAX, comparison.all(consul))
        .await
        .is_err()
    {
        comparison.warnings.push(format!(
            "Only a part of the data was compared within {} seconds.",
            TIME_MAX.as_secs()
        ));
    }
    let differences = comparison.differences;
    differences.report(&left_out, findings);
    Ok(())
}

impl Comparison<'_> {
    async fn all(&mut self, consul: &Consul) {
        // Compare sessions and their keys first, because sessions are not renewed on the temporary server and would expire.
        self.compare(&SESSIONS, api::session::list()).await;
        self.keys().await;
        self.queries().await;
        self.catalog().await;

        // Stop here in a secondary datacenter. It may forward the remaining queries to the primary, whose indexes cannot be
        // compared with this snapshot's.
        if consul.primary.is_some() {
            return;
        }
        let settings = &consul.about["DebugConfig"];
        // An empty kind lists the entries of all kinds.
        self.compare(&ENTRIES, api::config_entry::list("")).await;
        if settings["ConnectEnabled"] == true {
            self.compare(&INTENTIONS, api::intention::list()).await;
            self.compare(&ROOTS, api::connect::ca_roots()).await;
        }
        if settings["ACLsEnabled"] == true {
            self.acls().await;
        }
    }

    async fn keys(&mut self) {
        if self.snapshot.size <= LISTED_BYTES_MAX {
            self.compare(&KEYS, api::kv::list("")).await;
            return;
        }
        let store = self.store;
        let step = self.sample_step(&KEYS, store.kv_entries().count());
        for entry in store.kv_entries().step_by(step) {
            self.compare(&KEYS, api::kv::get(entry.key())).await;
        }
    }

    /// Compares the prepared queries. Also renders each query template, because Consul's templates support operators and
    /// conditions that this agent lacks.
    async fn queries(&mut self) {
        let mut failing = BTreeSet::new();
        for query in self.compare(&QUERIES, api::prepared_query::list()).await {
            if text(&query["Template"], "Type").is_empty() {
                continue;
            }
            // Append a suffix to the name, because the catch-all template has an empty name, which cannot be used in the path.
            let name = text(&query, "Name");
            let request = api::prepared_query::explain(&format!("{name}~"));
            let explained = self.ours.response_to(&request).await;
            if explained.is_ok_and(|response| is_invalid(response.status)) {
                failing.insert(name.to_owned());
            }
        }

        if !failing.is_empty() {
            self.warnings.push(format!(
                "Not supported: these query templates will fail after the swap: {}. Rewrite them without operators and conditions.",
                list(&failing)
            ));
        }
    }

    async fn catalog(&mut self) {
        self.compare(&CHECKS, api::health::state("any")).await;
        let nodes = self.compare(&NODES, api::catalog::nodes()).await;
        let mut has_proxies = false;
        for node in nodes.iter().step_by(self.sample_step(&NODES, nodes.len())) {
            let request = api::catalog::node(text(node, "Node"));
            let services = self.compare(&SERVICES, request).await;
            has_proxies |= services
                .iter()
                .any(|service| !text(service, "Kind").is_empty());
        }
        if has_proxies {
            self.warnings.push(
                "The catalog has proxies or gateways. They need Envoy 1.36 or later: see also \"Settings without effect\" in docs/mesh/service-mesh.md.".to_owned(),
            );
        }
    }

    async fn acls(&mut self) {
        self.compare(&ROLES, acl::list(acl::Kind::Role)).await;
        self.compare(&RULES, acl::list(acl::Kind::BindingRule))
            .await;
        // Also read these objects individually, because the lists omit auth method configurations, policy rules and, before
        // Consul 1.11, token secrets.
        for (kind, acl_kind, id) in [
            (&METHODS, acl::Kind::AuthMethod, "Name"),
            (&POLICIES, acl::Kind::Policy, "ID"),
            (&TOKENS, acl::Kind::Token, "AccessorID"),
        ] {
            let mut objects = self.compare(kind, acl::list(acl_kind)).await;
            objects.retain(|object| object["SecretID"].is_null());
            for object in objects
                .iter()
                .step_by(self.sample_step(kind, objects.len()))
            {
                self.compare(kind, acl::read(acl_kind, text(object, id)))
                    .await;
            }
        }
    }

    /// Returns the step size for sampling `count` objects. Warns if the sample does not include all objects.
    fn sample_step(&mut self, kind: &Kind, count: usize) -> usize {
        let step = count.div_ceil(SAMPLE_MAX).max(1);
        if step > 1 {
            self.warnings.push(format!(
                "Only {} of the {count} {} were compared in detail, as a sample.",
                count.div_ceil(step),
                kind.name
            ));
        }
        step
    }

    /// Compares the responses to one query, and returns Consul's objects.
    async fn compare<T>(&mut self, kind: &'static Kind, request: Request<T>) -> Vec<Value> {
        if self.abandoned.contains(kind) {
            return Vec::new();
        }
        let compared = self.try_compare(kind, &request.returning()).await;
        compared.unwrap_or_else(|error| {
            self.abandoned.insert(kind);
            self.warnings
                .push(format!("Not all {} were compared: {error}", kind.name));
            Vec::new()
        })
    }

    async fn try_compare(
        &mut self,
        kind: &'static Kind,
        request: &Request<Value>,
    ) -> Result<Vec<Value>, agent_client::Error> {
        let objects = read(&self.consul, kind, request).await?;
        if objects.is_empty() {
            return Ok(objects);
        }
        let ours = read(&self.ours, kind, request).await?;
        let mut found = kind.compare(self.snapshot.index, &objects, &ours);
        let now = Timestamp::now();
        found.retain(|(object, _)| !is_exempt(kind, object, &self.failed_nodes, now));

        // A session may have expired on the temporary server, and released its keys and queries.
        let field = if *kind == SESSIONS { "ID" } else { "Session" };
        let had_session = |object: &Value| {
            text(object, field)
                .parse()
                .is_ok_and(|id| self.store.session(&id).is_some())
        };
        if found.iter().any(|(object, _)| had_session(object)) {
            let sessions = read(&self.ours, &SESSIONS, &api::session::list().returning()).await?;
            let living: BTreeSet<_> = sessions.iter().map(|session| text(session, "ID")).collect();
            found
                .retain(|(object, _)| !had_session(object) || living.contains(text(object, field)));
        }

        for (object, difference) in found {
            self.differences.add(kind, object, difference);
        }
        Ok(objects)
    }
}

/// Whether the servers maintain or remove this object themselves, so that a difference is not caused by the conversion.
fn is_exempt(kind: &Kind, object: &Value, failed_nodes: &BTreeSet<String>, now: Timestamp) -> bool {
    failed_nodes.contains(&text(object, "Node").to_lowercase())
        || text(object, "ExpirationTime")
            .parse()
            .is_ok_and(|end: Timestamp| end <= now)
        || (*kind == POLICIES && text(object, "ID").starts_with(BUILT_IN))
        || (*kind == CHECKS && object["Type"] == "session")
        || (*kind == ENTRIES && object["Kind"] == "bound-api-gateway")
}

/// The objects in the response to a query.
async fn read(
    client: &Client,
    kind: &Kind,
    request: &Request<Value>,
) -> Result<Vec<Value>, agent_client::Error> {
    let mut body = match client.send(request).await {
        Err(agent_client::Error::Status { status, body }) if is_absent(status, &body) => {
            Value::Null
        }
        other => other?,
    };
    if *kind == ROOTS {
        body = body["Roots"].clone();
    } else if *kind == SERVICES {
        let services = body["Services"].as_object().into_iter().flatten();
        let services = services.filter_map(|(_, service)| service.as_object().cloned());
        let with_node = services.map(|mut service| {
            service.insert("Node".to_owned(), body["Node"]["Node"].clone());
            service
        });
        return Ok(with_node.map(Value::Object).collect());
    }
    Ok(match body {
        Value::Null => Vec::new(),
        Value::Array(objects) => objects,
        object => vec![object],
    })
}

/// Whether the object was deleted, or has a name such as `a//b` that Consul redirects.
fn is_absent(status: StatusCode, body: &str) -> bool {
    status == StatusCode::NOT_FOUND || status.is_redirection() || body.contains("ACL not found")
}

/// Whether a template could not be rendered. A 404 does not count: it means that the template was created after the snapshot.
fn is_invalid(status: StatusCode) -> bool {
    !status.is_success() && status != StatusCode::NOT_FOUND
}

fn encode(store: &Store, unix_ms: u64) -> bytes::Bytes {
    let state = store.encode();
    let about = archive::About::new(1, store.last_index(), unix_ms, state.len() as u64);
    archive::write(&about, vec![state.into()]).concat().into()
}

const fn kind(
    name: &'static str,
    records: &'static [&'static str],
    key: &'static [&'static str],
) -> Kind {
    Kind {
        name,
        records,
        key,
        ignored: &[],
    }
}
