//! Pushes metrics to statsd, statsite and DogStatsD.
//!
//! Recording a value only updates its metric. Once a second the changes are collected and offered to each sink, so a slow
//! sink loses metrics and delays nothing.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::AsyncWriteExt as _;
use tokio::net::UnixDatagram;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use super::statsd::{self, Format};
use super::{Counter, Metrics};
use agent_env::{BoxStream, Datagrams, Net, connect_to_host};

/// Time between two pushes.
const INTERVAL: Duration = Duration::from_secs(1);
/// Gauges are read at every tenth push, which matches the default flush interval of statsd.
const PUSHES_PER_GAUGES: usize = 10;
/// Maximum number of pushes queued for a slow sink. Further pushes are dropped.
const QUEUED_PUSHES_MAX: usize = 4;
/// Time limit to connect and send one push.
const SEND_TIME_MAX: Duration = Duration::from_secs(5);
/// Pause after a failure. Source: go-metrics.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// How long the resolved address of a UDP sink is used before it is resolved again. UDP gives no error when the sink has moved.
const ADDRESS_AGE_MAX: Duration = Duration::from_secs(60);
/// Largest datagram, which fits into an Ethernet frame. Source: go-metrics.
const DATAGRAM_BYTES_MAX: usize = 1400;

/// A receiver of metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sink {
    /// `statsd`, `statsite` or `dogstatsd`, for logs and labels.
    pub name: &'static str,
    /// The address that the sink listens on.
    pub address: SinkAddress,
    /// The line format that the sink expects.
    pub format: Format,
}

/// Where a sink listens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SinkAddress {
    /// Host and UDP port.
    Udp(String, u16),
    /// Host and TCP port.
    Tcp(String, u16),
    /// A Unix datagram socket.
    Unix(PathBuf),
}

enum Connection {
    Udp {
        socket: Arc<dyn Datagrams>,
        to: SocketAddr,
        resolved: Instant,
    },
    Tcp(BoxStream),
    Unix(UnixDatagram),
}

impl Metrics {
    /// Pushes metrics to the configured sinks until the future is dropped. `gauges` returns the current values of the gauges.
    pub async fn push(
        self: Arc<Self>,
        net: Arc<dyn Net>,
        gauges: impl Fn() -> Vec<(&'static str, f64)>,
    ) {
        let mut queues = Vec::new();
        let mut senders = Vec::new();
        for sink in &self.settings.sinks {
            let (queue, pushes) = mpsc::channel(QUEUED_PUSHES_MAX);
            let dropped = self.counter("telemetry.dropped", &[("sink", sink.name)]);
            senders.push(send_all(&*net, sink, pushes, dropped.clone()));
            queues.push((sink, queue, dropped));
        }

        let collect = async {
            for number in (0..PUSHES_PER_GAUGES).cycle() {
                sleep(INTERVAL).await;
                if number == 0 {
                    self.replace_gauges(gauges());
                }
                let changes = self.take_unsent();
                for (sink, queue, dropped) in &queues {
                    let mut text = String::new();
                    for (key, unsent) in &changes {
                        statsd::encode(&mut text, &sink.format, &self.settings, key, unsent);
                    }
                    if !text.is_empty() && queue.try_send(text).is_err() {
                        dropped.count();
                    }
                }
            }
        };
        tokio::join!(collect, join_all(senders));
    }
}

/// Sends each push to one sink. Logs when sending starts to fail, and when it recovers.
async fn send_all(
    net: &dyn Net,
    sink: &Sink,
    mut pushes: mpsc::Receiver<String>,
    dropped: Counter,
) {
    let mut connection = None;
    let mut is_failing = false;
    while let Some(text) = pushes.recv().await {
        let sent = timeout(
            SEND_TIME_MAX,
            send(net, &sink.address, connection.take(), &text),
        )
        .await;
        match sent.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
            Ok(open) => {
                connection = Some(open);
                if std::mem::take(&mut is_failing) {
                    tracing::info!(target: "agent", sink = sink.name, "Sending metrics again");
                }
            }
            Err(error) => {
                dropped.count();
                if !std::mem::replace(&mut is_failing, true) {
                    tracing::warn!(target: "agent", sink = sink.name, %error, "Cannot send metrics, will retry: check the sink and its address in the telemetry block");
                }
                sleep(RETRY_PAUSE).await;
            }
        }
    }
}

/// Sends lines, over a new connection if there is no usable one. Returns the connection.
async fn send(
    net: &dyn Net,
    address: &SinkAddress,
    open: Option<Connection>,
    text: &str,
) -> io::Result<Connection> {
    let is_outdated = |open: &Connection| matches!(open, Connection::Udp { resolved, .. } if resolved.elapsed() >= ADDRESS_AGE_MAX);
    let mut connection = match open.filter(|open| !is_outdated(open)) {
        Some(open) => open,
        None => connect(net, address).await?,
    };
    let datagrams = statsd::datagrams(text, DATAGRAM_BYTES_MAX);
    match &mut connection {
        Connection::Tcp(stream) => stream.write_all(text.as_bytes()).await?,
        Connection::Udp { socket, to, .. } => {
            for datagram in datagrams {
                socket.send_to(datagram.as_bytes(), *to).await?;
            }
        }
        Connection::Unix(socket) => {
            for datagram in datagrams {
                socket.send(datagram.as_bytes()).await?;
            }
        }
    }
    Ok(connection)
}

async fn connect(net: &dyn Net, address: &SinkAddress) -> io::Result<Connection> {
    Ok(match address {
        SinkAddress::Tcp(host, port) => Connection::Tcp(connect_to_host(net, host, *port).await?),
        SinkAddress::Udp(host, port) => {
            // Prefer IPv4, as Go does: `localhost` resolves to both families, and most sinks listen on IPv4.
            let found = net.resolve(host, *port).await?;
            let to = found.into_iter().min_by_key(SocketAddr::is_ipv6);
            let to = to.ok_or_else(|| io::Error::other("the host name resolves to no address"))?;
            let source = match to.ip() {
                ip if ip.is_loopback() => ip,
                IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
                IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
            };
            Connection::Udp {
                socket: net.bind_udp(SocketAddr::new(source, 0)).await?,
                to,
                resolved: Instant::now(),
            }
        }
        SinkAddress::Unix(path) => {
            let socket = UnixDatagram::unbound()?;
            socket.connect(path)?;
            Connection::Unix(socket)
        }
    })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt as _, BufReader};

    use super::super::Settings;
    use super::*;
    use agent_env::{InProcess, SystemClock};

    #[tokio::test(start_paused = true)]
    async fn stalled_sink_is_reconnected_and_dropped_pushes_are_counted() {
        let sink = Sink {
            name: "statsite",
            address: SinkAddress::Tcp("sink".into(), 8125),
            format: Format::Plain,
        };
        let settings = Settings {
            sinks: vec![sink],
            ..Settings::default()
        };
        let metrics = Arc::new(Metrics::new(Arc::new(SystemClock), settings));
        let (net, mut listener) = InProcess::new();
        tokio::spawn(Arc::clone(&metrics).push(Arc::new(net), || vec![("up", 1.0)]));
        // Record more data than the connection can buffer.
        for _ in 0..500 {
            metrics.sample(&"long".repeat(100), &[], 1.0);
        }
        let _stalled = listener.accept().await.unwrap();
        let (second, _) = listener.accept().await.unwrap();
        let mut lines = BufReader::new(second).lines();
        let first = lines.next_line().await.unwrap().unwrap();
        assert_eq!(first, "consul.telemetry.dropped.statsite:1|c");
        assert_eq!(lines.next_line().await.unwrap().unwrap(), "consul.up:1|g");
    }
}
