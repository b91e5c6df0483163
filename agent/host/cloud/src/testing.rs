//! Test helpers for searches. Their network allows only loopback, so a missing setting cannot reach a real service.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::api::Context;
use crate::retries::Retries;
use crate::transport::Transport;
use crate::{Arguments, Search};
use agent_env::{BoxStream, Clock, Datagrams, Listener, Net, RealNet};
use agent_testing::{ScriptedAnswer, ScriptedServer};

struct Loopback;

impl Net for Loopback {
    fn listen(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        unreachable!("a search does not listen")
    }

    fn connect(&self, address: SocketAddr) -> BoxFuture<'_, io::Result<BoxStream>> {
        assert!(address.ip().is_loopback(), "{address}");
        RealNet.connect(address)
    }

    fn bind_udp(&self, _: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        unreachable!("a search sends no datagrams")
    }

    fn resolve<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        assert_eq!(host, "127.0.0.1");
        RealNet.resolve(host, port)
    }
}

struct FixedClock;

impl Clock for FixedClock {
    fn unix_ms(&self) -> u64 {
        1_700_000_000_000
    }
}

pub(crate) fn transport() -> Transport {
    Transport::new(Arc::new(Loopback), &|_| None)
}

/// Checks an entry of `retry_join`.
pub(crate) fn parse(entry: &str) -> Result<Search, String> {
    let mut arguments = Arguments::parse(entry).map_err(|error| error.to_string())?;
    let provider = arguments.take("provider").expect("a provider");
    Search::new(&provider, arguments)
        .expect("a cloud")
        .map_err(|error| error.to_string())
}

/// Searches with one server for all endpoints. In `entry` and `variables`, `MOCK` stands for its address.
pub(crate) async fn search(
    entry: &str,
    variables: &[(&str, &str)],
    answers: &[ScriptedAnswer],
) -> (Result<Vec<String>, String>, ScriptedServer) {
    let mock = ScriptedServer::start(answers).await;
    (search_at(&mock.address, entry, variables).await, mock)
}

pub(crate) async fn search_at(
    address: &str,
    entry: &str,
    variables: &[(&str, &str)],
) -> Result<Vec<String>, String> {
    let env = |name: &str| {
        let (_, value) = variables.iter().find(|(known, _)| *known == name)?;
        Some(value.replace("MOCK", address))
    };
    let context = Context {
        transport: transport(),
        retries: Retries {
            first_pause: Duration::from_millis(1),
            time_max: Duration::from_secs(600),
            ..Retries::DISCOVERY.without_connects()
        },
        clock: &FixedClock,
        env: &env,
    };
    let found = parse(&entry.replace("MOCK", address))?
        .run(&context)
        .await
        .map_err(|error| error.to_string())?;
    Ok(found.iter().map(ToString::to_string).collect())
}

/// The bodies of all requests.
pub(crate) fn bodies(mock: &ScriptedServer) -> Vec<String> {
    let requests = mock.requests().into_iter();
    requests
        .map(|request| String::from_utf8(request.body).expect("text"))
        .collect()
}
