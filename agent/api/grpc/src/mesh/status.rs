//! Records the status of each xDS stream on this agent, for `agent connect proxy-status`.

use std::sync::Arc;

use tokio::time::Instant;
use tonic::{Code, Status};

use super::proxy::{Findings, Proxy};
use agent_node::{Node, OpenStream};
use agent_rpc::{ProxyRejection, ProxyState, ProxyStatus};
use agent_xds::discovery;
use agent_xds::{Kind, Rejection, Stream};

/// Limits on the text in each status report to the servers.
const MESSAGE_CHARS_MAX: usize = 500;
const PERMISSIONS_MAX: usize = 5;

/// Records the status of one stream. Dropping it records the end of the stream.
pub(super) struct Recorder {
    node: Node,
    number: u64,
    stream: OpenStream,
    /// The status that was last recorded: the proxy's diagnostics, whether Envoy acknowledged all resources, and its latest
    /// rejection.
    recorded: Option<(Findings, bool, Option<ProxyRejection>)>,
    /// The resources that are still rejected, oldest first.
    rejections: Vec<(Kind, Arc<str>, ProxyRejection)>,
    error: Option<Status>,
}

impl Recorder {
    pub(super) fn new(node: Node, proxy: &Proxy, envoy: &discovery::Node) -> Self {
        let status = ProxyStatus {
            node: proxy.node_name().to_owned(),
            id: proxy.id().to_owned(),
            state: ProxyState::Behind,
            since: Some(node.proxies().timestamp()),
            envoy_version: envoy
                .version()
                .map(|version| version.to_string())
                .unwrap_or_default(),
            ..ProxyStatus::default()
        };
        Self {
            node,
            number: proxy.number(),
            stream: OpenStream {
                status,
                changing_since: None,
            },
            recorded: None,
            rejections: Vec::new(),
            error: None,
        }
    }

    /// Records the status, if it has changed.
    pub(super) fn record(&mut self, proxy: &Proxy, stream: &Stream) {
        if !proxy.is_authorized() {
            return;
        }

        let status = &mut self.stream.status;
        self.rejections
            .retain(|(kind, name, _)| stream.is_rejected(*kind, name));
        let rejection = self.rejections.last().map(|(.., latest)| latest.clone());
        let current = (proxy.findings(), stream.is_acknowledged(), rejection);
        if self.recorded.as_ref() == Some(&current) {
            return;
        }

        let (findings, is_acknowledged, rejection) = &current;
        status.last_rejection.clone_from(rejection);
        let is_in_sync = *is_acknowledged && findings.delay.is_none();
        if rejection.is_some() {
            status.state = ProxyState::Rejecting;
        } else if is_in_sync || status.state == ProxyState::Rejecting {
            status.state = ProxyState::InSync;
        }
        if *is_acknowledged {
            status.certificate_expires_at = findings.certificate_expires_at;
        }

        let reason = findings.delay.as_ref().or(findings.unreachable.as_ref());
        status.reason = reason.map(|text| shorten(text)).unwrap_or_default();
        let missing = findings.missing_permissions.iter().take(PERMISSIONS_MAX);
        status.missing_permissions = missing.map(|text| shorten(text)).collect();
        let is_lacking = !status.missing_permissions.is_empty();
        status.accessor_id = if is_lacking { proxy.accessor() } else { None };

        let since = self.stream.changing_since;
        self.stream.changing_since = (!is_in_sync).then(|| since.unwrap_or_else(Instant::now));
        self.recorded = Some(current);
        self.publish();
    }

    pub(super) fn record_rejection(&mut self, rejection: &Rejection) {
        let Rejection { kind, name, .. } = rejection;
        let shown = ProxyRejection {
            at: self.node.proxies().timestamp(),
            resource: format!("the {kind:?} {name:?}"),
            message: match kind {
                // Envoy may quote the private key.
                Kind::Secret => "see the agent's log".to_owned(),
                _ => shorten(rejection.message.trim()),
            },
        };
        self.rejections
            .retain(|old| (old.0, &old.1) != (*kind, name));
        self.rejections.push((*kind, name.clone(), shown));
    }

    /// Records why the agent ends the stream.
    pub(super) fn record_error(&mut self, error: &Status) {
        self.error = Some(error.clone());
    }

    fn publish(&self) {
        let stream = self.stream.clone();
        self.node
            .proxies()
            .change_streams(|all| all.set(self.number, stream));
    }
}

impl Drop for Recorder {
    fn drop(&mut self) {
        let state = match self.error.as_ref().map(Status::code) {
            Some(Code::Unauthenticated | Code::PermissionDenied) => ProxyState::Refused,
            _ if self.recorded.is_some() => ProxyState::Disconnected,
            _ => return,
        };
        let reason = self.error.as_ref().map(|error| shorten(error.message()));
        let status = ProxyStatus {
            state,
            reason: reason.unwrap_or_default(),
            since: Some(self.node.proxies().timestamp()),
            missing_permissions: Vec::new(),
            accessor_id: None,
            ..std::mem::take(&mut self.stream.status)
        };
        self.node
            .proxies()
            .change_streams(|all| all.end(self.number, status, Instant::now()));
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(MESSAGE_CHARS_MAX).collect()
}
