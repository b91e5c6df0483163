//! Records requests in the audit log, in the format of Consul Enterprise: one record at the start, and one with the status.
//!
//! Bodies and the texts of errors are never recorded. `redact` decides about paths and parameters.

use std::net::SocketAddr;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use hyper::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use uuid::Uuid;

use super::Server;
use super::http1::{Http1Stream, RequestHead};
use crate::request::Params;
use crate::response::Response;
use agent_env::Env;
use agent_env::NO_ADDRESS;
use agent_log::audit::{AuditLog, timestamp};
use agent_node::Node;
use identity::{Identities, Identity};
pub(super) use redact::{path_for_log, without_misplaced_tokens};

mod identity;
mod redact;

/// Maximum number of concurrent background token lookups, for example while a client has lost its servers. Beyond that, a request
/// waits for its own lookup.
const LOOKUPS_MAX: usize = 1024;

/// Audit state shared by all requests.
pub(super) struct Auditor {
    log: Arc<AuditLog>,
    env: Env,
    identities: Identities,
    lookups: Arc<Semaphore>,
}

/// One audited request, shared by its handler and its token lookup. The second record is written when both have finished or been
/// cancelled.
struct Operation {
    auditor: Arc<Auditor>,
    started_ms: u64,
    request: Unredacted,
    progress: Mutex<Progress>,
}

/// A request as it was sent. It can be redacted only after its token has been looked up.
struct Unredacted {
    id: Uuid,
    method: Method,
    path: String,
    params: Params,
    token: String,
    from: SocketAddr,
    user_agent: String,
    host: String,
}

/// The request details that both records contain.
struct Description {
    auth: Value,
    request: Value,
    /// See [`redact::Endpoint::after_success`].
    whole_endpoint: Option<String>,
}

#[derive(Default)]
struct Progress {
    /// Set when the first record is written.
    description: Option<Description>,
    /// The time and status of the response.
    response: Option<(u64, StatusCode)>,
}

impl Auditor {
    pub(super) fn new(log: Arc<AuditLog>, env: Env) -> Arc<Self> {
        Arc::new(Self {
            log,
            env,
            identities: Identities::default(),
            lookups: Arc::new(Semaphore::new(LOOKUPS_MAX)),
        })
    }
}

impl Server {
    /// Like [`Server::respond_unaudited`], but writes audit records.
    #[cold]
    pub(super) fn respond_audited(
        &self,
        auditor: &Arc<Auditor>,
        head: RequestHead,
        http1: Http1Stream,
        from: SocketAddr,
    ) -> BoxFuture<'_, Response> {
        let (path, query) = head.target.split_once('?').unwrap_or((&head.target, ""));
        if redact::endpoint(path, "").is_none() {
            return self.respond_unaudited(head, http1, from);
        }

        let params = Params::parse(query);
        let in_header = head.token.as_ref().map_or("", |token| &token.0);
        let token = params.non_empty("token").unwrap_or(in_header).to_owned();
        let node = self.context.node().for_audit(&token);
        let client = http1.client_headers();
        let operation = Arc::new(Operation {
            auditor: Arc::clone(auditor),
            started_ms: self.context.unix_ms(),
            request: Unredacted {
                id: auditor.env.random.uuid(),
                method: head.method.clone(),
                path: path.to_owned(),
                params,
                token,
                from,
                user_agent: client.user_agent,
                host: client.host,
            },
            progress: Mutex::default(),
        });

        let mut lookup = Box::pin(Arc::clone(&operation).identify(node));
        Box::pin(async move {
            // The token is usually cached. If servers must be asked, do it in the background, because probes must work without
            // servers.
            if (&mut lookup).now_or_never().is_none() {
                match Arc::clone(&operation.auditor.lookups).try_acquire_owned() {
                    Ok(permit) => drop(tokio::spawn(lookup.map(move |()| drop(permit)))),
                    Err(_) => lookup.await,
                }
            }
            let response = self.respond_unaudited(head, http1, from).await;
            operation.progress.lock().response = Some((self.context.unix_ms(), response.status));
            response
        })
    }
}

impl Unredacted {
    fn describe(&self, identity: Identity) -> Description {
        let secret = if identity.is_secret(&self.token) {
            self.token.as_str()
        } else {
            ""
        };
        let endpoint = redact::endpoint(&self.path, secret);
        let mut request = json!({
            "id": self.id,
            "operation": redact::text(self.method.as_str(), secret),
            "endpoint": endpoint.as_ref().map(|endpoint| &endpoint.safe),
            // Go reports the client of a Unix socket as `@`.
            "remote_addr": if self.from == NO_ADDRESS { "@".to_owned() } else { self.from.to_string() },
            "user_agent": redact::text(&self.user_agent, secret),
            "host": redact::text(&self.host, secret),
        });
        if self.params.pairs().next().is_some() {
            request["query_params"] = redact::params(&self.params, secret).into();
        }
        Description {
            auth: identity.into_auth(),
            request,
            // `OPTIONS` succeeds for every path, so its success does not prove that the path is free of secrets.
            whole_endpoint: if self.method == Method::OPTIONS {
                None
            } else {
                endpoint.and_then(|endpoint| endpoint.after_success)
            },
        }
    }
}

impl Operation {
    /// Resolves the token, and writes the first record.
    async fn identify(self: Arc<Self>, node: Node) {
        let description = self.start(self.auditor.identities.of(&node).await);
        self.progress.lock().description = Some(description);
    }

    /// Writes the first record.
    fn start(&self, identity: Identity) -> Description {
        let description = self.request.describe(identity);
        self.record(self.started_ms, &description, None);
        description
    }

    fn record(&self, unix_ms: u64, description: &Description, response: Option<Value>) {
        let env = &self.auditor.env;
        let mut payload = json!({
            "id": env.random.uuid(),
            "version": "1",
            "type": "HTTPEvent",
            "timestamp": timestamp(unix_ms),
            "auth": description.auth,
            "request": description.request,
        });
        payload["stage"] = match response {
            None => "OperationStart".into(),
            Some(response) => {
                payload["response"] = response;
                "OperationComplete".into()
            }
        };
        self.auditor.log.record(env.clock.unix_ms(), &payload);
    }
}

impl Drop for Operation {
    fn drop(&mut self) {
        let Progress {
            description,
            response,
        } = std::mem::take(&mut *self.progress.lock());
        let mut description = description.unwrap_or_else(|| self.start(Identity::Unknown));
        let Some((unix_ms, status)) = response else {
            let response = json!({"error": "the connection was closed before the response"});
            return self.record(
                self.auditor.env.clock.unix_ms(),
                &description,
                Some(response),
            );
        };

        if let Some(whole) = description.whole_endpoint.take()
            && status.is_success()
        {
            description.request["endpoint"] = whole.into();
        }
        self.record(
            unix_ms,
            &description,
            Some(json!({"status": status.as_str()})),
        );
    }
}
