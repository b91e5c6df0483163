//! The sockets of the DNS server, and the handling of a query from request to response.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::FutureExt as _;
use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name};
use parking_lot::Mutex;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::alias;
use super::answer::Content;
use super::cache::{AnswerCache, CachedAnswer, QUESTION_MAX, ShuffledAnswer};
use super::lookup::{Lookup, Reader};
use super::name::{Domains, ParsedName};
use super::recursor::Recursors;
use super::size::{DATAGRAM_MAX, Limits, encode, head, refuse};
use agent_config::{Config, Dns};
use agent_env::connection_limit::{LimitedListener, Protocol};
use agent_env::{BoxStream, Datagrams, Env, Listener, Net, ReturnPath};
use agent_metrics::{Metrics, Timer};
use agent_node::Node;
use agent_rpc::traffic::{Sample, Subject};
use agent_types::Secret;

/// Maximum number of UDP queries that wait for another server or a recursor. Further ones are dropped, and clients
/// retry them.
const PENDING_MAX: usize = 4096;

/// Maximum number of open TCP connections. Further ones are closed immediately.
const CONNECTIONS_MAX: usize = 1024;

/// Time limit for the next query on a connection, and for sending a response.
const IDLE_TIME_MAX: Duration = Duration::from_secs(10);

/// Number of UDP queries after which a receive loop checks again how many request threads are in use.
const QUERIES_PER_MEASUREMENT: u32 = 32;

/// Pause after a failed receive or accept, which prevents a busy loop.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A DNS address could not be bound.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address} for DNS ({transport}): {source}")]
pub struct BindError {
    /// The address.
    pub address: SocketAddr,
    /// UDP or TCP.
    pub transport: &'static str,
    /// The system's error.
    pub source: io::Error,
}

/// Bound sockets that are not served yet.
#[derive(Default)]
pub struct Bound {
    sockets: Vec<Arc<dyn Datagrams>>,
    listeners: Vec<Box<dyn Listener>>,
}

/// Binds a UDP and a TCP socket on every address.
///
/// # Errors
/// Returns the first bind error. Sockets that were already bound are closed.
pub async fn bind(net: &dyn Net, addresses: &[SocketAddr]) -> Result<Bound, BindError> {
    let mut bound = Bound::default();
    // Bind 0.0.0.0 last: it also listens on IPv6, unless another address in the list already holds the IPv6 port.
    let mut addresses = addresses.to_vec();
    addresses.sort_by_key(|address| address.ip() == Ipv4Addr::UNSPECIFIED);
    for address in addresses {
        let failed = |transport| {
            move |source| BindError {
                address,
                transport,
                source,
            }
        };
        let listener = net.listen(address).await.map_err(failed("TCP"))?;
        // Use the same port for UDP and TCP, even if the system selected it.
        let port = listener.local_addr().map_err(failed("TCP"))?.port();
        let socket = net.bind_udp(SocketAddr::new(address.ip(), port)).await;
        let socket = socket.map_err(failed("UDP"))?;
        bound.sockets.push(socket);
        let listener = LimitedListener::boxed(listener, net.descriptors(), Protocol::Dns);
        bound.listeners.push(listener);
    }
    Ok(bound)
}

/// The transport of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// A datagram.
    Udp,
    /// A connection.
    Tcp,
}

/// Settings of the DNS server.
#[derive(Debug, Clone)]
pub struct Settings {
    domain: Name,
    alt_domain: Option<Name>,
    datacenter: String,
    node: String,
    dns: Dns,
    translate_wan_addrs: bool,
}

impl Settings {
    /// Extracts the settings from an agent's configuration.
    pub fn new(config: &Config) -> Self {
        // Validated when the configuration was loaded, so the fallback to the root is never used.
        let name = |text: &str| Name::from_ascii(text).unwrap_or_else(|_| Name::root());
        Self {
            domain: name(&config.domain),
            alt_domain: config.dns.alt_domain.as_deref().map(name),
            datacenter: config.datacenter.clone(),
            node: config.node_name.clone(),
            dns: config.dns.clone(),
            translate_wan_addrs: config.translate_wan_addrs,
        }
    }
}

/// A DNS server for any number of sockets.
pub struct Server {
    env: Env,
    resolver: ArcSwap<Resolver>,
    /// Latency timers for domain queries and for reverse lookups.
    timers: [Timer; 2],
    pending: Arc<Semaphore>,
    connections: Arc<Semaphore>,
    shutdown: CancellationToken,
}

/// The state that depends on the settings. A reload replaces it as a whole, so no cached answer outlives its settings.
struct Resolver {
    lookup: Lookup,
    recursors: Recursors,
    cache: Mutex<AnswerCache>,
}

impl Server {
    /// Creates a server.
    pub fn new(
        node: Node,
        env: Env,
        settings: Settings,
        metrics: &Metrics,
        shutdown: CancellationToken,
    ) -> Arc<Self> {
        let Settings {
            domain,
            alt_domain,
            datacenter,
            node: node_name,
            dns,
            translate_wan_addrs,
        } = settings;
        let timer = |name| metrics.timer(name, &[("node", &node_name)]);
        Arc::new(Self {
            env: env.clone(),
            resolver: ArcSwap::from_pointee(Resolver::new(Lookup {
                node,
                reader: Reader::Dns,
                env,
                settings: dns,
                translate_wan_addrs,
                local_datacenter: datacenter.clone(),
                domains: Domains {
                    main: domain,
                    others: alt_domain.into_iter().collect(),
                    datacenter,
                    node: node_name.clone(),
                },
            })),
            timers: [timer("dns.domain_query"), timer("dns.ptr_query")],
            pending: Arc::new(Semaphore::new(PENDING_MAX)),
            connections: Arc::new(Semaphore::new(CONNECTIONS_MAX)),
            shutdown,
        })
    }

    /// Applies the settings of a reload, apart from addresses and domains. Queries in progress keep the old ones.
    pub fn reload(&self, settings: &Dns) {
        let old = self.resolver.load();
        if old.lookup.settings != *settings {
            let lookup = old.lookup.with_settings(settings.clone());
            self.resolver.store(Arc::new(Resolver::new(lookup)));
        }
    }

    /// Serves queries until the shutdown.
    pub async fn run(self: Arc<Self>, bound: Bound) {
        let tasks = TaskTracker::new();
        for socket in bound.sockets {
            tasks.spawn(self.clone().datagrams(socket, 0, Arc::default()));
        }
        for listener in bound.listeners {
            tasks.spawn(self.clone().connections(listener));
        }
        tasks.close();
        tasks.wait().await;
    }

    /// Runs the receive loop of a UDP socket on the request thread with index `thread`, for as long as that thread is in use.
    /// Each loop spawns the loop for the next thread. A loop holds `_running` so that the loop which spawned it can tell whether
    /// it has ended.
    async fn datagrams(
        self: Arc<Self>,
        socket: Arc<dyn Datagrams>,
        thread: usize,
        _running: Arc<()>,
    ) {
        let threads = &self.env.threads;
        let mut buffer = vec![0; usize::from(DATAGRAM_MAX)];
        let mut ready = Vec::new();
        let next_loop = Arc::new(());
        let mut shutdown = pin!(self.shutdown.cancelled());

        for count in (0..QUERIES_PER_MEASUREMENT).cycle() {
            if self.shutdown.is_cancelled() {
                return;
            }
            if count == 0 {
                let in_use = threads.in_use();
                if in_use <= thread {
                    return;
                }
                if in_use > thread + 1 && Arc::strong_count(&next_loop) == 1 {
                    self.spawn_datagrams(socket.clone(), thread + 1, next_loop.clone());
                }
            }

            // Yield to other tasks on this thread, even if there is always another query.
            tokio::task::coop::consume_budget().await;
            let received = match socket.try_recv_request(&mut buffer) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => tokio::select! {
                    biased;
                    received = socket.recv_request(&mut buffer) => received,
                    () = &mut shutdown => return,
                },
                received => received,
            };
            let (len, path) = match received {
                Ok(received) => received,
                Err(error) => {
                    // This includes ICMP errors caused by earlier responses.
                    tracing::debug!(target: "dns", %error, "Failed to receive a datagram");
                    if error.kind() != io::ErrorKind::ConnectionRefused {
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                    continue;
                }
            };

            let from = path.remote.ip();
            if self.respond_from_cache(&buffer[..len], from, &mut ready) {
                send(&*socket, &ready, path).await;
                continue;
            }

            let server = self.clone();
            let question = buffer[..len].to_vec();
            let mut answered = threads
                .pooled(async move { server.respond(&question, Transport::Udp, from).await });
            // Nearly every answer is available immediately, and needs no separate task.
            match (&mut answered).now_or_never() {
                Some(Some(answer)) => send(&*socket, &answer, path).await,
                Some(None) => {}
                None => {
                    let Ok(permit) = self.pending.clone().try_acquire_owned() else {
                        continue;
                    };
                    let socket = socket.clone();
                    let shutdown = self.shutdown.clone();
                    tokio::spawn(async move {
                        let _permit = permit;
                        let answer = tokio::select! {
                            biased;
                            () = shutdown.cancelled() => return,
                            answer = answered => answer,
                        };
                        if let Some(answer) = answer {
                            send(&*socket, &answer, path).await;
                        }
                    });
                }
            }
        }
    }

    fn spawn_datagrams(
        self: &Arc<Self>,
        socket: Arc<dyn Datagrams>,
        thread: usize,
        running: Arc<()>,
    ) {
        if let Some(runtime) = self.env.threads.request_thread(thread) {
            runtime.spawn(self.clone().datagrams(socket, thread, running));
        }
    }

    async fn connections(self: Arc<Self>, mut listener: Box<dyn Listener>) {
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.shutdown.cancelled() => return,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, from)) => {
                    let Ok(permit) = self.connections.clone().try_acquire_owned() else {
                        continue;
                    };
                    let server = self.clone();
                    self.env.threads.spawn_connection(async move {
                        let _permit = permit;
                        let shutdown = server.shutdown.clone();
                        tokio::select! {
                            biased;
                            () = shutdown.cancelled() => {}
                            // An error only means that the client is gone.
                            _ = server.connection(stream, from.ip()) => {}
                        }
                    });
                }
                Err(error) => {
                    tracing::warn!(target: "dns", %error, "Failed to accept a connection");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
            }
        }
    }

    async fn connection(&self, mut stream: BoxStream, from: IpAddr) -> io::Result<()> {
        let mut question = Vec::new();
        loop {
            let read = async {
                let len = usize::from(stream.read_u16().await?);
                question.resize(len, 0);
                stream.read_exact(&mut question).await
            };
            tokio::time::timeout(IDLE_TIME_MAX, read).await??;
            let Some(answer) = self.respond(&question, Transport::Tcp, from).await else {
                return Ok(());
            };
            let len = u16::try_from(answer.len()).map_err(io::Error::other)?;
            let framed = [&len.to_be_bytes()[..], &answer].concat();
            tokio::time::timeout(IDLE_TIME_MAX, stream.write_all(&framed)).await??;
            agent_env::leave_pool().await;
        }
    }

    /// Writes the cached answer to a UDP query. Returns false if the cache has no valid answer.
    pub(super) fn respond_from_cache(
        &self,
        packet: &[u8],
        from: IpAddr,
        into: &mut Vec<u8>,
    ) -> bool {
        let Some((id, question)) = packet.split_first_chunk::<2>() else {
            return false;
        };
        if question.len() > QUESTION_MAX {
            return false;
        }

        let started = Instant::now();
        let resolver = self.resolver.load();
        let mut cache = resolver.cache.lock();
        let cached = cache.get(question);
        let Some(cached) = cached.filter(|cached| resolver.lookup.is_current(&cached.basis)) else {
            return false;
        };

        cached
            .answer
            .next(*id, resolver.lookup.random_numbers(), into);
        let service = cached.service.clone();
        drop(cache);
        match admit(&resolver.lookup, packet, service.as_deref(), from, started) {
            Ok(sample) => count(sample, into),
            Err(refusal) => *into = refusal,
        }
        self.timers[0].record(started.elapsed());
        true
    }

    /// Responds to an encoded query from an address; `None` if there must be no response.
    pub async fn respond(&self, packet: &[u8], over: Transport, from: IpAddr) -> Option<Vec<u8>> {
        let resolver = self.resolver.load_full();
        self.respond_from(&resolver, &resolver.lookup, packet, over, from)
            .await
    }

    /// As [`Server::respond`], with the permissions of this token instead of the DNS token's.
    pub async fn respond_with_token(
        &self,
        secret: Secret,
        packet: &[u8],
        over: Transport,
        from: IpAddr,
    ) -> Option<Vec<u8>> {
        let resolver = self.resolver.load_full();
        let lookup = resolver.lookup.with_token(secret);
        self.respond_from(&resolver, &lookup, packet, over, from)
            .await
    }

    async fn respond_from(
        &self,
        resolver: &Resolver,
        lookup: &Lookup,
        packet: &[u8],
        over: Transport,
        from: IpAddr,
    ) -> Option<Vec<u8>> {
        let started = Instant::now();
        let request = match read(packet) {
            Ok(request) => request,
            Err(answer) => return answer,
        };

        let question = &request.queries[0];
        let parsed = lookup.domains.parse(question.name(), question.query_type());
        let sample = match admit(lookup, packet, parsed.service(), from, started) {
            Ok(sample) => sample,
            Err(refusal) => return Some(refusal),
        };

        let timer = match parsed {
            ParsedName::Reverse(_) => &self.timers[1],
            _ => &self.timers[0],
        };
        let answer = resolver
            .answer(lookup, &request, parsed, packet, over, from)
            .await;
        timer.record(started.elapsed());
        count(sample, answer.as_deref().unwrap_or_default());
        answer
    }
}

impl Resolver {
    fn new(lookup: Lookup) -> Self {
        Self {
            recursors: Recursors::new(lookup.env.clone(), lookup.settings.clone()),
            lookup,
            cache: Mutex::default(),
        }
    }

    async fn answer(
        &self,
        lookup: &Lookup,
        request: &Message,
        parsed: ParsedName,
        packet: &[u8],
        over: Transport,
        from: IpAddr,
    ) -> Option<Vec<u8>> {
        let question = &request.queries[0];
        let mut head = head(request);
        // A recursive resolver passes its client's address in the EDNS client subnet option.
        let client = head.subnet.map_or(from, |subnet| subnet.addr());
        let mut depends_on_client = false;
        head.metadata.recursion_available = self.recursors.is_configured();
        let service = parsed.service().map(Arc::from);

        let looked_up = match parsed {
            ParsedName::InDomain(target, domain) => {
                depends_on_client = target.depends_on_client();
                let found = lookup.look_up(target, question, &domain, client);
                let content = found.await;
                content.map(Some)
            }
            ParsedName::Reverse(ip) if self.recursors.is_configured() => {
                // Most addresses are outside the cluster, so reverse lookups must keep working when the servers are unavailable.
                let found = tokio::time::timeout(
                    lookup.settings.recursor_timeout,
                    lookup.reverse(ip, question),
                );
                let found = Box::pin(found)
                    .await
                    .unwrap_or(Err(agent_rpc::Error::NoLeader));
                if found.is_err()
                    && let Some(answer) = self.recursors.forward(packet, over).await
                    && Message::from_vec(&answer).is_ok_and(|answer| !answer.answers.is_empty())
                {
                    return Some(answer);
                }
                found
            }
            ParsedName::Reverse(ip) => lookup.reverse(ip, question).await,
            ParsedName::External => Ok(None),
        };

        let settings = &self.lookup.settings;
        let mut limits = match over {
            Transport::Udp => Limits::datagram(request.edns.as_ref(), settings.udp_answer_limit),
            Transport::Tcp => Limits::stream(),
        };
        limits.report_truncation = settings.enable_truncate;
        limits.compress = !settings.disable_compression;

        let content = match looked_up {
            Ok(Some(mut content)) => {
                head.metadata.authoritative = true;
                let kind = question.query_type();
                if alias::has_aliases(&content, kind) {
                    let sent = content.groups.len().min(limits.answers);
                    let groups = &mut content.groups[..sent];
                    // Boxed, to keep the future of an immediate answer small.
                    let follow = alias::follow(lookup, &self.recursors, groups, kind, client);
                    Box::pin(follow).await;
                    // Do not cache this answer, because the addresses of a host name can change while the service stays the same.
                    content.basis = None;
                }
                content
            }
            Ok(None) if self.recursors.is_configured() => {
                if let Some(answer) = self.recursors.forward(packet, over).await {
                    return Some(answer);
                }
                Content::without_records(ResponseCode::ServFail)
            }
            Ok(None) => Content::without_records(ResponseCode::Refused),
            Err(error) => {
                tracing::warn!(target: "dns", name = %question.name(), %error, "Failed to answer a query");
                Content::without_records(ResponseCode::ServFail)
            }
        };

        if let Some(subnet) = &mut head.subnet
            && depends_on_client
            && content.code == ResponseCode::NoError
        {
            subnet.set_scope_prefix(subnet.source_prefix());
        }

        if let (Transport::Udp, Some(basis)) = (over, &content.basis)
            && lookup.reader == Reader::Dns
            && let Some(key) = cache_key(request, packet)
            && lookup.is_current(basis)
            && let Some(shuffled) = ShuffledAnswer::of(&head, &content, limits)
        {
            let cached = CachedAnswer {
                basis: basis.clone(),
                answer: shuffled,
                service,
            };
            self.cache.lock().put(key, cached);
        }

        encode(&head, &content, limits)
            .or_else(|_| refuse(&head, ResponseCode::ServFail))
            .ok()
    }
}

/// The bytes of a query without its id. `None` if the query is too long to cache, or has EDNS options, which differ from
/// query to query.
fn cache_key<'a>(request: &Message, packet: &'a [u8]) -> Option<&'a [u8]> {
    let (_id, question) = packet.split_first_chunk::<2>()?;
    let edns = request.edns.as_ref();
    let has_options = edns.is_some_and(|edns| !edns.options().as_ref().is_empty());
    (!has_options && question.len() <= QUESTION_MAX).then_some(question)
}

/// Records a valid query for `agent top` and applies the rate limits. If the address or token is over its limit, the error is the
/// response to send.
fn admit(
    lookup: &Lookup,
    packet: &[u8],
    service: Option<&str>,
    from: IpAddr,
    now: Instant,
) -> Result<Option<Box<Sample>>, Vec<u8>> {
    let limiter = lookup.node.limiter();
    let (is_admitted, mut sample) = match &lookup.reader {
        Reader::Token(Secret(secret)) => (
            limiter.admits_client(secret, Some(from)),
            limiter.sample_request(secret, now),
        ),
        Reader::Dns | Reader::Agent(_) => (
            limiter.admits_dns_client(from),
            limiter.sample_dns_query(now),
        ),
    };
    if let Some(sample) = &mut sample {
        let subject = service.map_or(Subject::Nothing, Subject::Service);
        sample.describe(Some(from), "DNS".to_owned(), subject);
        sample.bytes = packet.len() as u64;
        sample.is_refused = !is_admitted;
    }
    if is_admitted {
        return Ok(sample);
    }
    let request = read(packet).map_err(Option::unwrap_or_default)?;
    Err(refuse(&head(&request), ResponseCode::Refused).unwrap_or_default())
}

fn count(sample: Option<Box<Sample>>, answer: &[u8]) {
    if let Some(mut sample) = sample {
        sample.bytes += answer.len() as u64;
    }
}

/// Sends a response. Errors are ignored, because clients retry.
async fn send(socket: &dyn Datagrams, answer: &[u8], path: ReturnPath) {
    if let Err(error) = socket.try_respond(answer, path)
        && error.kind() == io::ErrorKind::WouldBlock
    {
        drop(socket.respond(answer, path).await);
    }
}

/// Parses a query. For an invalid query, the error is the response to send, or `None` if responding could start a packet loop.
pub(super) fn read(packet: &[u8]) -> Result<Message, Option<Vec<u8>>> {
    let Some(&[high, low, flags, _, questions @ .., _, _, _, _, _, _]) = packet.first_chunk::<12>()
    else {
        return Err(None);
    };
    if flags & 0x80 != 0 {
        return Err(None);
    }

    let bare = || {
        let mut request = Message::query();
        request.metadata.id = u16::from_be_bytes([high, low]);
        request.metadata.op_code = OpCode::from_u8((flags >> 3) & 0x0f);
        request
    };
    let error_response = |request: &Message, code| Err(refuse(&head(request), code).ok());

    // Check the question count before parsing, so that a large count cannot cause a large allocation.
    if u16::from_be_bytes(questions) != 1 {
        return error_response(&bare(), ResponseCode::FormErr);
    }
    let Ok(request) = Message::from_vec(packet) else {
        return error_response(&bare(), ResponseCode::FormErr);
    };
    let Some(question) = request.queries.first() else {
        return error_response(&bare(), ResponseCode::FormErr);
    };

    if request.metadata.op_code != OpCode::Query {
        return error_response(&request, ResponseCode::NotImp);
    }
    if request.edns.as_ref().is_some_and(|edns| edns.version() > 0) {
        return error_response(&request, ResponseCode::BADVERS);
    }
    if !matches!(question.query_class(), DNSClass::IN | DNSClass::ANY) {
        return error_response(&request, ResponseCode::Refused);
    }
    Ok(request)
}
