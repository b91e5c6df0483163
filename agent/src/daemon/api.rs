//! HTTP API, gRPC and DNS of a running agent.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{OptionFuture, join, join_all};
use futures::stream::BoxStream;
use futures::{FutureExt as _, StreamExt as _};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Level;

use super::StartError;
use super::reload::Reloader;
use super::watches::Watches;
use crate::{BUILD_DATE, REVISION, VERSION};
use agent_config::{Config, HttpAddress};
use agent_dns as dns;
use agent_env::connection_limit::{LimitedListener, Protocol, refuse};
use agent_env::{Env, Listener};
use agent_grpc as grpc;
use agent_http::{self as http, Build, InProcess, Parts, Process, Server};
use agent_log::audit::AuditLog;
use agent_log::{Log, Monitor};
use agent_node::Node;
use agent_tls::{Https, Tls};

/// Time allowed for the last responses after the listeners have closed.
const CLOSE_TIME_MAX: Duration = Duration::from_secs(2);

/// Time allowed for writing the last records of the audit log.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(1);

/// The response of a server that waits to heal.
const DAMAGED_RESPONSE: &str = "HTTP/1.1 503 Service Unavailable\r\nConnection: close\r\nContent-Type: text/plain\r\nContent-Length: 106\r\n\r\n\
    This server has damaged Raft data, and waits for a leader. Use another server, and read this server's log.";

/// Sockets that are bound but not served yet. Incoming connections wait in the backlog.
pub(super) struct Bound {
    http: Vec<Box<dyn Listener>>,
    https: Vec<Box<dyn Listener>>,
    grpc: Vec<Box<dyn Listener>>,
    grpc_tls: Vec<Box<dyn Listener>>,
    dns: dns::Bound,
}

/// The running API.
pub(super) struct Api {
    shutdown: CancellationToken,
    http: Arc<Server>,
    /// The task that owns the HTTP listeners. Connections have their own tasks.
    listeners: JoinHandle<()>,
    grpc: JoinHandle<()>,
    dns: JoinHandle<()>,
    members: JoinHandle<()>,
    /// The task that pushes metrics, if a metrics sink is configured.
    push: Option<JoinHandle<()>>,
    watches: Watches,
    audit: Option<Arc<AuditLog>>,
}

/// Binds all addresses, before the node is started, so that an address in use is reported without side effects.
pub(super) async fn bind(env: &Env, config: &Config) -> Result<Bound, StartError> {
    let limited = |listeners: Vec<_>, protocol| {
        let limit = |listener| LimitedListener::boxed(listener, env.net.descriptors(), protocol);
        listeners.into_iter().map(limit).collect()
    };
    let sockets = &config.unix_sockets;
    let grpc = async |addresses: &[HttpAddress]| {
        let bound = http::bind(&*env.net, addresses, sockets).await;
        bound.map_err(StartError::Grpc)
    };
    Ok(Bound {
        http: limited(
            http::bind(&*env.net, &config.http, sockets).await?,
            Protocol::Http,
        ),
        https: limited(
            http::bind(&*env.net, &config.https, sockets).await?,
            Protocol::Https,
        ),
        grpc: limited(grpc(&config.grpc.addresses).await?, Protocol::Grpc),
        grpc_tls: limited(grpc(&config.grpc.tls_addresses).await?, Protocol::Grpc),
        dns: dns::bind(&*env.net, &config.dns.addresses).await?,
    })
}

/// Returns the default gRPC address of `-dev` mode if it is already in use. Such a conflict must not prevent startup.
pub(super) fn taken_default_address(config: &Config) -> Option<SocketAddr> {
    if !config.grpc.is_dev_default {
        return None;
    }

    let mut chosen = config.grpc.addresses.iter();
    chosen.find_map(|address| match address {
        HttpAddress::Tcp(address) => {
            let error = TcpListener::bind(address).err()?;
            (error.kind() == io::ErrorKind::AddrInUse).then_some(*address)
        }
        HttpAddress::Unix(_) => None,
    })
}

impl Bound {
    /// Refuses every HTTP and gRPC connection, so that callers turn to another server while this one waits to heal.
    pub(super) async fn refuse_as_damaged(&mut self) -> Infallible {
        let answer = join_all(self.http.iter_mut().map(async |listener| {
            while let Ok((stream, _)) = listener.accept().await {
                agent_env::spawn(refuse(stream, DAMAGED_RESPONSE));
            }
        }));
        let others = [&mut self.https, &mut self.grpc, &mut self.grpc_tls];
        let others = others.into_iter().flatten();
        let close = join_all(others.map(async |listener| while listener.accept().await.is_ok() {}));
        join(answer, close).await;
        std::future::pending().await
    }

    pub(super) fn serve(self, node: &Node, env: Env, log: Log, reloader: Reloader) -> Api {
        let shutdown = CancellationToken::new();
        let config = reloader.current();
        let build = Build {
            version: VERSION,
            revision: REVISION,
            date: BUILD_DATE,
        };

        let metrics = Arc::clone(node.metrics());
        let audit = (!config.audit.is_empty())
            .then(|| Arc::new(AuditLog::start(&config.audit, &env.clock, &metrics)));
        let push = (!config.telemetry.sinks.is_empty()).then(|| {
            let node = node.clone();
            let gauges = move || [node.gauges(), http::process_gauges()].concat();
            agent_env::spawn(Arc::clone(&metrics).push(Arc::clone(&env.net), gauges))
        });

        let dns = dns::Server::new(
            node.clone(),
            env.clone(),
            dns::Settings::new(&config),
            &metrics,
            shutdown.clone(),
        );
        let grpc = (!self.grpc.is_empty() || !self.grpc_tls.is_empty()).then(|| {
            let server = grpc::Server::new(
                node.clone(),
                Arc::clone(&dns),
                Arc::clone(&metrics),
                shutdown.clone(),
            );
            server.run(self.grpc, self.grpc_tls).boxed()
        });

        reloader.attach_dns(Arc::clone(&dns));
        let dns = agent_env::spawn(dns.run(self.dns));
        let members = agent_env::spawn(
            node.membership()
                .clone()
                .count_members(Arc::clone(&metrics)),
        );

        let (own_api, own_listener) = InProcess::new();
        let watches = Watches::new(env.clone(), Arc::new(own_api));
        reloader.attach_watches(watches.clone());
        let server = Server::new(Parts {
            node: node.clone(),
            settings: http::Settings::new(&config, node.id(), build),
            metrics,
            env,
            process: Arc::new(AgentProcess {
                log,
                reloader,
                tls: Arc::clone(node.tls()),
                audit: audit.clone(),
            }),
            shutdown: shutdown.clone(),
        });

        let secured = self.https.into_iter().map(|listener| {
            let https = Https::new(listener, Arc::clone(node.tls()), node.env().threads.clone());
            Box::new(https) as Box<dyn Listener>
        });
        let listeners = self.http.into_iter().chain(secured).chain([own_listener]);
        let listeners = agent_env::spawn(Arc::clone(&server).run(listeners.collect()));

        Api {
            shutdown,
            http: server,
            listeners,
            grpc: agent_env::spawn(OptionFuture::from(grpc).map(drop)),
            dns,
            members,
            push,
            watches,
            audit,
        }
    }
}

impl Api {
    /// Makes HTTP clients use a new connection for each request, which a load balancer can send to another agent.
    pub(super) fn end_keep_alive(&self) {
        self.http.end_keep_alive();
    }

    /// Stops accepting requests, answers the blocking queries, and waits up to [`CLOSE_TIME_MAX`] for the running requests.
    pub(super) async fn close(self, node: &Node) {
        // Stop the watches first, because their handlers may still need the API.
        self.watches.stop().await;

        // Close the listeners before the blocking queries end. A watcher reconnects at once, and closing a listener resets the
        // connections in its backlog.
        self.end_keep_alive();
        self.listeners.abort();
        let _aborted = self.listeners.await;
        node.end_blocking_queries();
        self.shutdown.cancel();

        self.dns.abort();
        self.members.abort();
        self.push.iter().for_each(JoinHandle::abort);
        let grpc = self.grpc.abort_handle();
        let closed = join(self.http.connections_closed(), self.grpc);
        if tokio::time::timeout(CLOSE_TIME_MAX, closed).await.is_err() {
            tracing::debug!(target: "http", "some requests were aborted");
            grpc.abort();
        }
        if let Some(audit) = self.audit {
            audit.flush(FLUSH_TIME_MAX).await;
        }
    }
}

/// Gives the HTTP API access to the process: its log, configuration reloads and TLS changes.
struct AgentProcess {
    log: Log,
    reloader: Reloader,
    tls: Arc<Tls>,
    audit: Option<Arc<AuditLog>>,
}

impl Process for AgentProcess {
    fn follow_log(&self, level: Level, json: bool) -> BoxStream<'static, Bytes> {
        let monitor = self.log.monitor(level, json);
        let lines = futures::stream::unfold(monitor, |mut monitor: Monitor| async {
            let line = monitor.next().await?;
            Some((Bytes::copy_from_slice(line.as_bytes()), monitor))
        });
        lines.boxed()
    }

    fn reload(&self) -> Result<(), Box<dyn std::error::Error>> {
        Ok(self.reloader.reload()?)
    }

    fn pending_restart(&self) -> Vec<&'static str> {
        self.reloader.pending_restart()
    }

    fn debug_config(&self, settings: &http::Settings) -> serde_json::Value {
        let config = self.reloader.current();
        http::debug_config(&config, settings.node_id, settings.build)
    }

    fn audit_log(&self) -> Option<Arc<AuditLog>> {
        self.audit.clone()
    }

    fn tls_changes(&self) -> u64 {
        self.tls.https_changes()
    }

    fn dashboards(&self) -> BTreeMap<String, String> {
        let config = self.reloader.current();
        config.ui_config.dashboard_url_templates.clone()
    }
}
