//! Connects a port of this machine to the HTTP API of whichever server is healthy.
//!
//! The browser uses plain HTTP to this machine, and TLS is terminated here, because the browser would reject the cluster's own
//! CA. Each connection selects a server again, so the local address keeps working when a pod goes away.

use std::error::Error as _;
use std::time::Duration;

use agent_client::outgoing;
use agent_client::tls::{ClientTls, handshake};
use agent_io::BoxStream;
use anyhow::{Context as _, anyhow};
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

use super::super::read::KubeContext;
use operator_api::crd::ConsulCluster;
use operator_kube::agents::Target;
use operator_kube::{find_secrets, is_running, is_serving};

/// Maximum number of connections at a time; others wait. Browsers open six for a page.
const CONNECTIONS_MAX: usize = 32;

/// Time limit for the TLS handshake with a server, and for its first answer.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// Pause after the system refuses a connection, for example because too many files are open.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Maximum number of bytes read from a request that cannot be forwarded.
const HEAD_BYTES_MAX: usize = 8192;

/// The servers of a cluster.
pub(super) struct Servers<'a> {
    pub(super) context: &'a KubeContext,
    pub(super) cluster: &'a ConsulCluster,
}

impl Servers<'_> {
    /// Connects to the HTTP API of the first server that accepts.
    ///
    /// # Errors
    /// The error of the last server that was tried, or an API error.
    pub(super) async fn connect(&self) -> anyhow::Result<BoxStream> {
        let name = self.cluster.name_any();
        let pods = in_order(self.context.servers(&name).await?);
        let secrets = find_secrets(&self.context.api(), &name).await?;
        let targets = self.context.targets(self.cluster, &pods, secrets.as_ref());
        let mut failure = anyhow!("none is running");
        for target in targets {
            match self.open(&target).await {
                Ok(stream) => return Ok(stream),
                Err(error) => failure = error.context(target.pod),
            }
        }
        let hint = format!("see `kubectl consulcluster status {name}`");
        Err(failure.context(format!("no server of \"{name}\" can be reached, {hint}")))
    }

    async fn open(&self, target: &Target) -> anyhow::Result<BoxStream> {
        let port = target.credentials.port();
        let pods = self.context.api::<Pod>();
        let mut forwarder = pods.portforward(&target.pod, &[port]).await?;
        let stream = forwarder.take_stream(port);
        let stream: BoxStream = Box::new(stream.context("the port is not forwarded")?);
        let Some((authorities, name)) = &target.credentials.https else {
            return Ok(stream);
        };
        let secured = handshake(stream, ClientTls::trusting(authorities)?, name);
        let secured = timeout(ANSWER_TIME_MAX, secured).await;
        Ok(secured.context("TLS handshake timed out")??)
    }

    /// Whether a server has a page at this path.
    ///
    /// # Errors
    /// No server answers.
    pub(super) async fn have_page(&self, path: &str) -> anyhow::Result<bool> {
        let request = http::Request::get(path).header("Host", "localhost");
        let answer = outgoing::send(self.connect().await?, request.body(Default::default())?);
        let answer = timeout(ANSWER_TIME_MAX, answer).await;
        match answer.context("timed out waiting for the server")? {
            Ok((response, _)) => Ok(response.status() == http::StatusCode::OK),
            Err(error) => Err(match error.source() {
                Some(cause) if cause.is::<std::io::Error>() => anyhow!("{cause}"),
                _ => anyhow!("the server closed the connection; try again in a moment"),
            }),
        }
    }
}

/// The running servers in the order in which they are tried, ready ones first. Without a quorum none is ready, and the web
/// interface of any running server shows why.
fn in_order(mut pods: Vec<Pod>) -> Vec<Pod> {
    pods.retain(|pod| pod.metadata.deletion_timestamp.is_none() && is_running(pod));
    pods.sort_by_key(|pod| !is_serving(pod));
    pods
}

/// Forwards each connection of the listener until the future is dropped.
pub(super) async fn serve(
    listener: &TcpListener,
    connect: impl AsyncFn() -> anyhow::Result<BoxStream>,
) {
    let mut open = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept(), if open.len() < CONNECTIONS_MAX => match accepted {
                Ok((stream, _)) => open.push(forward(stream, &connect)),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(()) = open.next() => {}
        }
    }
}

/// Forwards a connection to a server, or responds with a 502 that says why none is reachable.
async fn forward(mut local: TcpStream, connect: &impl AsyncFn() -> anyhow::Result<BoxStream>) {
    let error = match connect().await {
        Ok(mut server) => {
            // Either side may end the connection at any time.
            let _ = tokio::io::copy_bidirectional(&mut local, &mut server).await;
            return;
        }
        Err(error) => crate::message(&error),
    };
    // Read the request first, because a browser ignores a response that arrives before its request was read.
    let _ = local.read(&mut [0; HEAD_BYTES_MAX]).await;
    let head =
        "HTTP/1.1 502 Bad Gateway\r\nContent-Type: text/plain; charset=utf-8\r\nConnection: close";
    let answer = format!("{head}\r\nContent-Length: {}\r\n\r\n{error}", error.len());
    let _ = local.write_all(answer.as_bytes()).await;
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use anyhow::bail;
    use serde_json::json;
    use tokio::io::{AsyncBufReadExt as _, BufReader};

    use super::*;

    fn pod(name: &str, is_ready: bool) -> Pod {
        let state = json!({"running": {"startedAt": "2026-11-23T12:00:00Z"}});
        let agent = json!({"name": "agent", "image": "", "imageID": "", "ready": is_ready, "restartCount": 0, "state": state});
        let pod = json!({
            "metadata": {"name": name},
            "status": {"podIP": "10.0.0.1", "containerStatuses": [agent]},
        });
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn ready_servers_are_tried_first_and_terminating_ones_never() {
        let mut stopping = pod("b", true);
        stopping.metadata.deletion_timestamp = Some(k8s_openapi::jiff::Timestamp::now().into());
        let mut absent = pod("d", true);
        absent.status = None;
        let pods = vec![
            pod("a", false),
            stopping,
            pod("c", true),
            absent,
            pod("e", true),
        ];
        let names: Vec<String> = in_order(pods).iter().map(Pod::name_any).collect();
        assert_eq!(names, ["c", "e", "a"]);
    }

    /// Sends a line to the listener, and returns the first line of the answer.
    async fn exchange(address: SocketAddr, text: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut line = String::new();
        BufReader::new(stream).read_line(&mut line).await.unwrap();
        line
    }

    /// An echo server.
    async fn echo() -> anyhow::Result<BoxStream> {
        let (near, far) = tokio::io::duplex(64);
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(far);
            let _ = tokio::io::copy(&mut reader, &mut writer).await;
        });
        Ok(Box::new(near))
    }

    #[tokio::test]
    async fn connections_do_not_wait_for_each_other() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let clients = async {
            let _silent = TcpStream::connect(address).await.unwrap();
            futures::join!(exchange(address, "one\n"), exchange(address, "two\n"))
        };
        let heard = tokio::select! {
            () = serve(&listener, echo) => unreachable!("serve never returns"),
            heard = clients => heard,
        };
        assert_eq!(heard, ("one\n".to_owned(), "two\n".to_owned()));
    }

    #[tokio::test]
    async fn the_browser_gets_a_502_if_no_server_is_reachable() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let nobody = async || bail!("none is running");
        let status = tokio::select! {
            () = serve(&listener, nobody) => unreachable!("serve never returns"),
            status = exchange(address, "GET / HTTP/1.1\r\n\r\n") => status,
        };
        assert_eq!(status, "HTTP/1.1 502 Bad Gateway\r\n");
    }
}
