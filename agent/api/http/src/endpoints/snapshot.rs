//! `/v1/snapshot`

mod indexes;

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use hyper::StatusCode;
use tokio::time::timeout;

use crate::Context;
use crate::blocking::{check_scope, reply_now, set_leader_headers};
use crate::endpoint::Permission::Agent;
use crate::endpoint::{Endpoint, Limit, RemoteCheck, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::{Body, Response, Value, empty};
use agent_acl::{Access, Resource};
use agent_client::archive;
use agent_consul_snapshot::{unwrap_own, wrap};
use agent_data_dir::consul_snapshot::{self, RestoreReport};
use agent_env::bounded_file::current_snapshot_bytes_max;
use agent_node::Reply;
use agent_raft::run_blocking;
use agent_rpc::formats::used_features;
use agent_state::{AclToken, Command, Feature, RESTORE_PART_BYTES, RestoreCommand, Store, queries};
use indexes::{Position, floor_above_running, index_floor};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // A snapshot holds every key and every token. The permission is checked before a body of any size is read.
    endpoint!(
        GET,
        "/v1/snapshot",
        Agent(Resource::Acl, Access::Write),
        save
    )
    .params(&["format", "index-above"])
    .remote_check(RemoteCheck::ByServer)
    .limit(Limit::Exempt),
    endpoint!(
        PUT,
        "/v1/snapshot",
        Agent(Resource::Acl, Access::Write),
        put
    )
    .params(&["format", "index-above"])
    .remote_check(RemoteCheck::AclRead)
    .limit(Limit::Exempt),
];

/// Maximum value of `?index-above`. No cluster gets there by writing, and it leaves room for later restores to raise the indexes.
const INDEX_ABOVE_MAX: u64 = agent_state::INDEX_MAX / 16;

/// How long a client may take to send a snapshot.
const ARRIVAL_TIME_MAX: Duration = Duration::from_secs(600);

/// How long a stale save waits for the leader information in its headers.
const LEADER_CONTACT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sentinel for a leader that was never contacted: the longest duration that Go clients can represent.
const NEVER: Duration = Duration::from_nanos(i64::MAX as u64);

/// The remedy for a snapshot larger than [`current_snapshot_bytes_max`], a limit that is not configurable.
const TOO_LARGE_REMEDY: &str = "Use an agent with four times as much memory as the snapshot, copy the data from the running cluster with 'agent migrate', or delete keys there and save a smaller snapshot.";

/// Why an archive cannot be restored.
#[derive(Debug, thiserror::Error)]
enum CheckError {
    #[error(transparent)]
    ConsulArchive(#[from] agent_consul_snapshot::Error),
    #[error(transparent)]
    Archive(#[from] archive::Error),
    #[error("the state in the snapshot cannot be read: {0}")]
    State(agent_state::DecodeError),
    #[error(
        "the snapshot is encrypted: restore it with 'agent snapshot restore -private-key FILE', or decrypt it with age first"
    )]
    Encrypted,
}

/// A validated snapshot that is ready to be restored.
struct Checked {
    /// The encoded state.
    state: Bytes,
    /// Gossip tags of the features that the snapshot uses.
    features: Vec<&'static str>,
    position: Position,
    /// The response body when restoring a Consul snapshot.
    report: Option<RestoreReport>,
}

/// Restores a snapshot. With `?index-above=`, only raises the indexes.
async fn put(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    if request.params.has("index-above") {
        raise_indexes(context, request).await
    } else {
        restore(context, request).await
    }
}

async fn save(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    let is_wrapped = match request.params.non_empty("format") {
        None | Some("plain") => false,
        Some("consul") => true,
        Some(other) => {
            let text = format!("Invalid format {other:?}: expected consul or plain");
            return Err(Error::bad_request(text));
        }
    };

    let leader = leader_contact(context, request).await?;
    let saved = context
        .node()
        .route()
        .save(request.params.has("stale"))
        .await?;
    let index = saved.about.index.max(1);
    let pieces = run_blocking(context.wants_threads(), move || {
        let pieces = archive::write(&saved.about, saved.pieces);
        if is_wrapped {
            wrap(&saved.about, &pieces).map(|whole| vec![whole.into()])
        } else {
            Ok(pieces)
        }
    });
    let pieces = pieces.await.flatten();
    let pieces = pieces.map_err(|error| Error::internal(error.to_string()))?;

    let body = Body::Stream(futures::stream::iter(pieces).boxed());
    let mut response = Response::new(StatusCode::OK, body);
    response.set("Content-Type", Value::Static("application/octet-stream"));
    response.set("X-Consul-Index", Value::Number(index));
    set_leader_headers(&mut response, &leader);
    Ok(response)
}

/// Returns a reply that supplies the values for the leader headers.
async fn leader_contact(context: &Context, request: &Request) -> Result<Reply<()>, Error> {
    let asked = reply_now(context, &request.params, queries::noop());
    if !request.params.has("stale") {
        return Ok(asked.await?.0);
    }
    // A server that has had no leader since it started answers no reads, but still has state to save.
    match timeout(LEADER_CONTACT_TIMEOUT, asked).await {
        Ok(Ok((reply, _))) => Ok(reply),
        Ok(Err(error)) if !error.status.is_server_error() => Err(error),
        Ok(Err(_)) | Err(_) => Ok(Reply {
            answer: (),
            index: 1,
            known_leader: false,
            last_contact: NEVER,
            filtered: false,
            list: None,
        }),
    }
}

/// Returns the highest index that clients of this cluster can have seen. [`queries::noop`] is not used, because its index lacks the
/// offset that earlier restores added.
async fn state_index(context: &Context, request: &Request) -> Result<u64, Error> {
    let (reply, _) = reply_now(context, &request.params, queries::txn(Vec::new())).await?;
    Ok(reply.index)
}

/// Raises this cluster's indexes far above those of another cluster whose clients are about to move here. Nothing is restored.
async fn raise_indexes(context: &Context, request: &Request) -> Result<Response, Error> {
    let other = request
        .params
        .non_empty("index-above")
        .and_then(|text| text.parse().ok());
    let other =
        other.ok_or_else(|| Error::bad_request("Invalid index-above: expected an index"))?;
    let own = state_index(context, request).await?;
    if let Some(above) = floor_above_running(other, own) {
        if other > INDEX_ABOVE_MAX {
            return Err(Error::bad_request(format!(
                "Invalid index-above: {other} is more than {INDEX_ABOVE_MAX}, and indexes never go down again: use the X-Consul-Index of the other cluster"
            )));
        }
        context
            .apply(Command::Restore(RestoreCommand::RaiseIndexes { above }))
            .await?;
    }
    Ok(empty(StatusCode::OK))
}

/// Restores a snapshot in this project's format or Consul's. The whole archive is validated first, so that an invalid one never
/// reaches the Raft log.
async fn restore(context: &Context, request: &Request) -> Result<Response, Error> {
    // Read the index first, so that an unknown datacenter is reported before a large archive is received or validated.
    let index = state_index(context, request).await?;
    let bytes_max = current_snapshot_bytes_max();
    let body = request.body_within(bytes_max, None, ARRIVAL_TIME_MAX);
    let body = body.await.map_err(|error| match error.status {
        StatusCode::PAYLOAD_TOO_LARGE => Error {
            text: format!("{} {TOO_LARGE_REMEDY}", error.text).into(),
            ..error
        },
        _ => error,
    })?;

    let token = request.token.0.clone();
    let acl = context.settings().acl;
    let initial_token = context.node().initial_token();
    let checked = run_blocking(context.wants_threads(), move || {
        check(&body, bytes_max, &token, acl, initial_token)
    });
    let checked = checked
        .await
        .map_err(|error| Error::internal(error.to_string()))?;
    let Checked {
        state,
        features,
        position,
        report,
    } = checked.map_err(|error| Error::bad_request(error.to_string()))?;

    // An older server would reject the restore entry that the others apply, and its state would diverge.
    if let Some(tag) = features
        .iter()
        .find(|tag| !context.node().servers_support(tag))
    {
        return Err(Error::internal(format!(
            "a server in this cluster runs a version that cannot read this snapshot ({tag}): upgrade it first"
        )));
    }

    let (cluster, _) = reply_now(context, &request.params, queries::cluster_id()).await?;
    let own = Position {
        cluster: cluster.answer,
        index,
        unix_ms: context.unix_ms(),
    };

    let id = context.random().uuid();
    let crc32c = crc32c::crc32c(&state);
    let mut parts = 0;
    for start in (0..state.len()).step_by(RESTORE_PART_BYTES) {
        let bytes = state.slice(start..state.len().min(start + RESTORE_PART_BYTES));
        let number = parts;
        let part = RestoreCommand::Part { id, number, bytes };
        context.apply(Command::Restore(part)).await?;
        parts += 1;
    }

    // Free the encoded state first, because the commit builds the new state while the old one and the parts are still in memory.
    let bytes = state.len();
    drop(state);
    if let Some(above) = index_floor(&position, &own) {
        let raise = RestoreCommand::RaiseIndexes { above };
        context.apply(Command::Restore(raise)).await?;
    }

    let commit = RestoreCommand::Commit { id, parts, crc32c };
    context.apply(Command::Restore(commit)).await?;
    tracing::info!(target: "http", bytes, "Restored a snapshot");

    let Some(report) = report else {
        return Ok(empty(StatusCode::OK));
    };
    for item in &report.left_out {
        tracing::warn!(target: "http", %item, "Not restored from the Consul snapshot");
    }
    Ok(context.json(&request.params, &report))
}

/// Decodes and validates an archive, converting it if it is a Consul snapshot.
fn check(
    archive: &Bytes,
    bytes_max: usize,
    token: &str,
    acl: bool,
    initial_token: Option<AclToken>,
) -> Result<Checked, CheckError> {
    if agent_encryption::is_encrypted(archive) {
        return Err(CheckError::Encrypted);
    }

    let features = |store: &Store| {
        let used = used_features(store).map(Feature::tag);
        used.collect::<Vec<_>>()
    };
    let archive = &unwrap_own(archive, bytes_max)?;
    if consul_snapshot::is_archive(archive) {
        let mut snapshot = consul_snapshot::read(archive)?;
        let report = snapshot.report(token, acl);
        if let Some(token) = initial_token {
            snapshot.add_initial_token(token);
        }
        let store = &snapshot.store;
        return Ok(Checked {
            state: store.encode().into(),
            features: features(store),
            position: Position::of(&snapshot.about, store),
            report: Some(report),
        });
    }

    let (about, mut state) = archive::read(archive)?;
    let mut store = Store::decode(&state).map_err(CheckError::State)?;
    let position = Position::of(&about, &store);

    let is_missing =
        |token: &AclToken| store.acl().is_in_use() && store.acl().token_of(&token.secret).is_none();
    let missing_token = initial_token.filter(is_missing);
    let is_changed = store.reap_if_tombstone_is_large() || missing_token.is_some();
    if let Some(token) = missing_token {
        // Add the initial token now. The leader would create it later, but requests right after the restore would fail until
        // then.
        consul_snapshot::add_token(&mut store, token);
    }
    if is_changed {
        state = store.encode().into();
    }
    Ok(Checked {
        state,
        features: features(&store),
        position,
        report: None,
    })
}
