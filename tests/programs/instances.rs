//! Instances of the service `web` for load balancers to discover. Each is an HTTP server that responds with its instance number.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::{Value, json};
use tests::{Http, eventually};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::{Builder, Runtime};

use crate::equal;
use crate::secure::Secure;

/// Last byte of the address of instance 0. The agents use lower addresses.
const FIRST_HOST: u8 = 100;

/// The running instances. They all listen until this is dropped, even if their check fails, so a load balancer can learn only
/// from the catalog which ones to avoid.
pub(crate) struct Instances {
    runtime: Runtime,
    tags: &'static [&'static str],
    passing: BTreeSet<u8>,
}

impl Instances {
    /// Creates an empty set. Each instance added later gets these tags.
    pub(crate) fn new(tags: &'static [&'static str]) -> Self {
        let mut builder = Builder::new_multi_thread();
        let runtime = builder.worker_threads(1).enable_io().build();
        Self {
            runtime: runtime.expect("a runtime"),
            tags,
            passing: BTreeSet::new(),
        }
    }

    /// Starts an instance on its own address, and registers it with a passing check.
    pub(crate) fn add(&mut self, secure: &Secure, number: u8) {
        let any_port = secure.cluster.block.socket(FIRST_HOST + number, 0);
        let listener = self.runtime.block_on(TcpListener::bind(any_port));
        let listener = listener.expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        self.runtime.spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(answer(stream, number));
            }
        });
        let service = json!({
            "Name": "web",
            "ID": format!("web-{number}"),
            "Address": address.ip(),
            "Port": address.port(),
            "Tags": self.tags,
            "Check": {"TTL": "1h", "Status": "passing"},
        });
        secure.write("PUT", "/v1/agent/service/register", &service);
        self.passing.insert(number);
    }

    /// Makes the check of an instance critical.
    pub(crate) fn fail(&mut self, secure: &Secure, number: u8) {
        let path = format!("/v1/agent/check/fail/service:web-{number}");
        secure.write("PUT", &path, &Value::Null);
        self.passing.remove(&number);
    }

    /// Waits until a round-robin load balancer sends requests to all passing instances, and to no other.
    #[track_caller]
    pub(crate) fn wait_until_balanced_by(&self, address: SocketAddr) {
        eventually("exactly the passing instances answer", || {
            let mut seen = BTreeSet::new();
            for _ in 0..3 * self.passing.len() {
                let reply = Http { address }.get("/").map_err(|e| e.to_string())?;
                let number = reply.text().parse::<u8>();
                seen.insert(number.map_err(|_| format!("{} {}", reply.status, reply.text()))?);
            }
            equal(&seen, &self.passing)
        });
    }
}

async fn answer(mut stream: TcpStream, number: u8) -> std::io::Result<()> {
    let mut head = BufReader::new(&mut stream).lines();
    while head.next_line().await?.is_some_and(|line| !line.is_empty()) {}
    let reply =
        format!("HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 3\r\n\r\n{number:03}");
    stream.write_all(reply.as_bytes()).await
}
