//! `/v1/txn`

mod op_error;

use std::collections::BTreeMap;

use bytes::Bytes;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use uuid::Uuid;

use super::catalog::bodies::{CheckBody, ServiceBody};
use super::catalog::external_node;
use super::session::parse_id;
use crate::blocking::{
    BodyMeta, check_scope, mark_filtered, read_now, reply_now, set_leader_headers,
};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, endpoint};
use crate::error::Error;
use crate::json;
use crate::key_slashes::{self, Action, Extent};
use crate::request::Request;
use crate::response::Response;
use crate::{Context, Settings, key_names};
use agent_state::views::{CheckView, NodeService, with_nulls};
use agent_state::{
    CatalogVerb, KvCommand, KvEntry, KvOp, KvRead, KvWrite, Node, Outcome, SmallMap, TxnError,
    TxnOp, TxnResult, queries,
};
use agent_types::go_base64;
use op_error::OpError;

pub(crate) const ENDPOINTS: &[Endpoint] = &[endpoint!(PUT, "/v1/txn", CheckedByServer, handle)
    .params(&[
        "stale",
        "consistent",
        "cached",
        "max_stale",
        "leader",
        "exact",
    ])];

/// Maximum number of operations in one transaction.
const OPS_MAX: usize = 128;

/// Proposes a transaction to Raft, or reads if it changes nothing.
async fn handle(context: &Context, request: &Request) -> Result<Response, Error> {
    let settings = context.settings();
    check_scope(&request.params)?;
    let value_max = settings.kv_max_value_size;
    let limit = settings.txn_max_req_len.max(value_max);
    let body = request.body(limit, Some("txn_max_req_len")).await?;
    let body = crate::request::ready_to_decode(body).await;
    let bodies = decode(&body)
        .map_err(|reason| Error::bad_request(format!("Failed to parse body: {reason}")))?;
    let mut ops = read_ops(bodies, value_max)?;

    for NodeOpBody { verb, node } in ops.iter_mut().filter_map(|op| op.node.as_mut()) {
        // Transactions in the Raft log select nodes only by name, so resolve the ID first.
        if verb == "get" && node.node.is_empty() && !node.id.is_empty() {
            let query = queries::node_services(node.id.clone());
            node.node = match read_now(context, &request.params, query).await? {
                Some(found) => found.node.node.clone(),
                None => node.id.clone(),
            };
        }
    }

    for kv in ops.iter_mut().filter_map(|op| op.kv.as_mut()) {
        if key_slashes::needs_lookup(&kv.key, &request.params) {
            let name = std::mem::take(&mut kv.key);
            let key = key_slashes::resolve(context, &request.params, name, kv.action());
            kv.key = key.await?;
        }
    }

    let ops = check_ops(ops, context.datacenter(), settings);
    run(context, request, ops).await
}

fn decode(body: &[u8]) -> Result<Vec<OpBody>, json::DecodeError> {
    // Go encodes a nil slice as `null`.
    let body = if body.trim_ascii() == b"null" {
        b"[]".as_slice()
    } else {
        body
    };
    let bodies: Vec<OpBody> = json::parse_strict(body, super::catalog::bodies::IGNORED_FIELDS)?;
    let checks = bodies.iter().filter_map(|body| body.check.as_ref());
    let unknown = checks.flat_map(|op| op.check.unknown_fields()).next();
    match unknown {
        Some(name) => Err(json::DecodeError::UnknownField(name)),
        None => Ok(bodies),
    }
}

async fn run(
    context: &Context,
    request: &Request,
    ops: Vec<Result<TxnOp, OpError>>,
) -> Result<Response, Error> {
    if ops.iter().any(Result::is_err) {
        return invalid(context, request, ops).await;
    }
    let ops: Vec<TxnOp> = ops.into_iter().flatten().collect();
    if ops.iter().all(TxnOp::is_read) {
        return read_only(context, request, ops).await;
    }
    match external_node::transact(context, ops).await? {
        Outcome::Txn(results) => Ok(done(context, request, &results, None)),
        Outcome::TxnFailed(errors) => Ok(failed(context, request, &errors, None)),
        Outcome::Error { text, .. } => Err(Error::internal(text)),
        _ => Err(agent_node::Error::UNEXPECTED_RESPONSE.into()),
    }
}

/// Responds to a transaction that has invalid operations. The valid ones are dry-run on a server, because the response lists
/// every operation that fails.
async fn invalid(
    context: &Context,
    request: &Request,
    ops: Vec<Result<TxnOp, OpError>>,
) -> Result<Response, Error> {
    let mut valid = Vec::new();
    let mut positions = Vec::new();
    let mut errors = Vec::new();
    for (op_index, op) in ops.into_iter().enumerate() {
        match op {
            Ok(op) => {
                valid.push(op);
                positions.push(op_index);
            }
            Err(error) => errors.push(TxnError {
                op_index,
                what: error.to_string(),
            }),
        }
    }

    if !valid.is_empty() {
        let answer = read_now(context, &request.params, queries::txn(valid)).await?;

        for TxnError { op_index, what } in answer.err().unwrap_or_default() {
            let op_index = *positions
                .get(op_index)
                .ok_or(agent_node::Error::UNEXPECTED_RESPONSE)?;
            errors.push(TxnError { op_index, what });
        }
        errors.sort_by_key(|error| error.op_index);
    }
    Ok(failed(context, request, &errors, None))
}

/// Runs a read-only transaction. The response has no index header.
async fn read_only(
    context: &Context,
    request: &Request,
    ops: Vec<TxnOp>,
) -> Result<Response, Error> {
    let (reply, _) = reply_now(context, &request.params, queries::txn(ops)).await?;
    let meta = BodyMeta::of(context, &reply, "");
    let mut response = match &reply.answer {
        Ok(results) => done(context, request, results, Some(meta)),
        Err(errors) => failed(context, request, errors, Some(meta)),
    };
    set_leader_headers(&mut response, &reply);
    Ok(mark_filtered(context, response, reply.filtered))
}

fn done(
    context: &Context,
    request: &Request,
    results: &[TxnResult],
    meta: Option<BodyMeta>,
) -> Response {
    let reply = ReplyView {
        results: Some(results.iter().map(ResultView::of).collect()),
        errors: None,
        meta,
    };
    context.json(&request.params, &reply)
}

fn failed(
    context: &Context,
    request: &Request,
    errors: &[TxnError],
    meta: Option<BodyMeta>,
) -> Response {
    let errors = errors.iter().map(|error| ErrorView {
        op_index: error.op_index,
        what: &error.what,
    });
    let reply = ReplyView {
        results: None,
        errors: Some(errors.collect()),
        meta,
    };
    let mut response = context.json(&request.params, &reply);
    response.status = StatusCode::CONFLICT;
    response
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReplyView<'a> {
    results: Option<Vec<ResultView<'a>>>,
    errors: Option<Vec<ErrorView<'a>>>,
    #[serde(flatten)]
    meta: Option<BodyMeta>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorView<'a> {
    op_index: usize,
    what: &'a str,
}

#[derive(Serialize)]
enum ResultView<'a> {
    #[serde(rename = "KV")]
    Kv(&'a KvEntry),
    Node(Json),
    Service(Json),
    Check(Json),
}

impl<'a> ResultView<'a> {
    fn of(result: &'a TxnResult) -> Self {
        match result {
            TxnResult::Kv(entry) => Self::Kv(entry),
            TxnResult::Node(node) => Self::Node(with_nulls(&**node)),
            TxnResult::Service(service) => Self::Service(with_nulls(NodeService::of(service))),
            TxnResult::Check(check) => Self::Check(with_nulls(CheckView::of(check))),
        }
    }
}

/// Refuses too many operations, several operations in one item, and values that are too large.
fn read_ops(bodies: Vec<OpBody>, value_max: usize) -> Result<Vec<OpBody>, Error> {
    let too_large = |text: String| Error {
        status: StatusCode::PAYLOAD_TOO_LARGE,
        text: text.into(),
    };
    if bodies.len() > OPS_MAX {
        return Err(too_large(format!(
            "Transaction contains too many operations ({} > {OPS_MAX})",
            bodies.len()
        )));
    }
    if let Some(at) = bodies.iter().position(OpBody::has_several_verbs) {
        return Err(Error::bad_request(format!(
            "Item {at} of the transaction has several operations: put each one into an item of its own"
        )));
    }
    for kv in bodies.iter().filter_map(|body| body.kv.as_ref()) {
        let digits = kv.value.bytes().filter(|b| !matches!(b, b'\r' | b'\n'));
        let len = base64::decoded_len_estimate(digits.count());
        // Allow two extra bytes: the estimate can be that much too large, and a value exactly at the limit must be accepted.
        if len > value_max + 2 {
            return Err(too_large(format!(
                "Value for key {:?} is too large ({len} > {value_max} bytes)",
                kv.key
            )));
        }
    }
    Ok(bodies)
}

/// Converts the operations to commands, with an error for each operation that fails stateless validation.
fn check_ops(
    bodies: Vec<OpBody>,
    datacenter: &str,
    settings: &Settings,
) -> Vec<Result<TxnOp, OpError>> {
    let ops = bodies.into_iter().map(|body| {
        let op = body.into_op(datacenter)?;
        if let TxnOp::Kv(command) = &op
            && is_write(&command.op)
        {
            key_names::check(settings, &command.key).map_err(OpError::Refused)?;
        }
        Ok(op)
    });
    ops.collect()
}

/// Whether an operation gives a key a value.
fn is_write(op: &KvOp) -> bool {
    match op {
        KvOp::Set(_) | KvOp::Cas { .. } | KvOp::Lock { .. } | KvOp::Unlock { .. } => true,
        KvOp::Delete | KvOp::DeleteCas { .. } | KvOp::DeleteTree => false,
    }
}

/// A transaction operation. The first field that is set is used.
#[derive(Deserialize, Default)]
#[serde(default)]
struct OpBody {
    kv: Option<KvBody>,
    node: Option<NodeOpBody>,
    service: Option<ServiceOpBody>,
    check: Option<CheckOpBody>,
    session: Option<SessionOpBody>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct KvBody {
    verb: String,
    key: String,
    /// Base64.
    value: String,
    flags: u64,
    index: u64,
    session: String,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct NodeOpBody {
    verb: String,
    node: NodeBody,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct NodeBody {
    id: String,
    node: String,
    address: String,
    taggedaddresses: Option<BTreeMap<String, String>>,
    meta: BTreeMap<String, String>,
    modifyindex: u64,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ServiceOpBody {
    verb: String,
    node: String,
    service: ServiceBody,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct CheckOpBody {
    verb: String,
    check: CheckBody,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct SessionOpBody {
    verb: String,
    /// Clients send the whole session, of which only the ID matters.
    session: BTreeMap<String, Json>,
}

impl OpBody {
    fn has_several_verbs(&self) -> bool {
        let verbs = [
            self.kv.as_ref().map(|op| &op.verb),
            self.node.as_ref().map(|op| &op.verb),
            self.service.as_ref().map(|op| &op.verb),
            self.check.as_ref().map(|op| &op.verb),
            self.session.as_ref().map(|op| &op.verb),
        ];
        let mut surplus = verbs.into_iter().flatten().skip(1);
        surplus.any(|verb| !verb.is_empty())
    }

    fn into_op(self, datacenter: &str) -> Result<TxnOp, OpError> {
        let Self {
            kv,
            node,
            service,
            check,
            session,
        } = self;
        if let Some(kv) = kv {
            return kv.into_op();
        }
        if let Some(node) = node {
            return node.into_op(datacenter);
        }
        if let Some(service) = service {
            return service.into_op();
        }
        if let Some(check) = check {
            return check.into_op();
        }
        match session {
            Some(session) => session.into_op(),
            None => Err(OpError::Empty),
        }
    }
}

impl KvBody {
    fn action(&self) -> Action {
        match self.verb.as_str() {
            "set" | "cas" | "lock" | "unlock" => Action::Write,
            "delete" | "delete-cas" => Action::Delete(Extent::Key),
            "delete-tree" => Action::Delete(Extent::Prefix),
            "get-tree" => Action::Read(Extent::Prefix),
            _ => Action::Read(Extent::Key),
        }
    }

    fn into_op(self) -> Result<TxnOp, OpError> {
        let Self {
            verb,
            key,
            value,
            flags,
            index,
            session,
        } = self;
        if key.is_empty() && verb != "delete-tree" {
            return Err(OpError::NoKey);
        }
        let value = go_base64::decode(value.as_bytes()).map_err(|error| OpError::InvalidValue {
            key: key.clone(),
            error,
        })?;
        let write = KvWrite {
            value: Bytes::from(value),
            flags,
        };
        let holder = || match session.as_str() {
            "" => Err(OpError::NoSession),
            text => parse_id(text).ok_or_else(|| OpError::InvalidSession(text.to_owned())),
        };
        let op = match verb.as_str() {
            "set" => KvOp::Set(write),
            "cas" => KvOp::Cas { write, index },
            "lock" => KvOp::Lock {
                write,
                session: holder()?,
            },
            "unlock" => KvOp::Unlock {
                write,
                session: holder()?,
            },
            "delete" => KvOp::Delete,
            "delete-cas" => KvOp::DeleteCas { index },
            "delete-tree" => KvOp::DeleteTree,
            verb => {
                let read = match verb {
                    "get" => KvRead::Get,
                    "get-or-empty" => KvRead::GetOrEmpty,
                    "get-tree" => KvRead::GetTree,
                    "check-index" => KvRead::CheckIndex(index),
                    "check-session" => KvRead::CheckSession(session),
                    "check-not-exists" => KvRead::CheckNotExists,
                    other => return Err(OpError::unknown_verb("KV", other)),
                };
                return Ok(TxnOp::KvRead { key, read });
            }
        };
        Ok(TxnOp::Kv(KvCommand { key, op }))
    }
}

fn modify_index(sent: Option<&Json>) -> Result<u64, OpError> {
    sent.map_or(Some(0), Json::as_u64)
        .ok_or(OpError::InvalidModifyIndex)
}

fn row_verb(verb: &str, index: u64, kind: &'static str) -> Result<CatalogVerb, OpError> {
    match verb {
        "get" => Ok(CatalogVerb::Get),
        "set" => Ok(CatalogVerb::Set),
        "cas" => Ok(CatalogVerb::Cas(index)),
        "delete" => Ok(CatalogVerb::Delete),
        "delete-cas" => Ok(CatalogVerb::DeleteCas(index)),
        other => Err(OpError::unknown_verb(kind, other)),
    }
}

impl NodeOpBody {
    fn into_op(self, datacenter: &str) -> Result<TxnOp, OpError> {
        let Self { verb, node } = self;
        let verb = row_verb(&verb, node.modifyindex, "Node")?;
        if node.node.is_empty() {
            return Err(OpError::NoNode);
        }
        let writes = matches!(verb, CatalogVerb::Set | CatalogVerb::Cas(_));
        if writes {
            agent_types::name::check("node name", &node.node)?;
        }
        let id = match node.id.as_str() {
            "" => None,
            text => Some(Uuid::try_parse(text).map_err(OpError::InvalidNodeId)?),
        };
        let node = Box::new(Node {
            id,
            node: node.node,
            address: node.address,
            datacenter: datacenter.to_owned(),
            tagged_addresses: SmallMap::from_nullable(node.taggedaddresses),
            meta: node.meta.into(),
            create_index: 0,
            modify_index: 0,
        });
        Ok(TxnOp::Node { verb, node })
    }
}

impl ServiceOpBody {
    fn into_op(self) -> Result<TxnOp, OpError> {
        let Self {
            verb,
            node,
            service,
        } = self;
        let verb = row_verb(
            &verb,
            modify_index(service.modifyindex.as_ref())?,
            "Service",
        )?;
        if node.is_empty() {
            return Err(OpError::NoNode);
        }
        let service = match verb {
            CatalogVerb::Set | CatalogVerb::Cas(_) => {
                service.into_row().map_err(OpError::Refused)?
            }
            // Other verbs need only the service's ID, which defaults to its name.
            _ => service.into_id().map_err(OpError::Refused)?,
        };
        Ok(TxnOp::Service {
            verb,
            node,
            service: Box::new(service),
        })
    }
}

impl CheckOpBody {
    fn into_op(self) -> Result<TxnOp, OpError> {
        let Self { verb, check } = self;
        let verb = row_verb(&verb, modify_index(check.modifyindex.as_ref())?, "Check")?;
        let node = check.node.clone();
        if node.is_empty() {
            return Err(OpError::NoNode);
        }
        let check = Box::new(check.into_row(&node).map_err(OpError::Refused)?);
        Ok(TxnOp::Check { verb, check })
    }
}

impl SessionOpBody {
    fn into_op(self) -> Result<TxnOp, OpError> {
        if self.verb != "delete" {
            return Err(OpError::unknown_verb("Session", &self.verb));
        }
        let text = self.session.get("id").and_then(Json::as_str);
        let text = text.unwrap_or_default();
        match parse_id(text) {
            Some(id) => Ok(TxnOp::SessionDelete { id }),
            None => Err(OpError::InvalidSession(text.to_owned())),
        }
    }
}
