//! Resolves host names with the system resolver.
//!
//! A lookup blocks a thread and cannot be cancelled, so callers share the running lookup for a name. Otherwise their retries
//! would occupy all threads while a DNS server is unresponsive.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};

use parking_lot::Mutex;
use tokio::sync::watch;

type Addresses = io::Result<Vec<SocketAddr>>;

/// The lookups, by host name. The channel of a finished lookup is closed.
static RUNNING: Mutex<BTreeMap<String, watch::Receiver<Option<Addresses>>>> =
    Mutex::new(BTreeMap::new());

/// The addresses of a host name or IP address.
pub(super) async fn resolve(host: &str, port: u16) -> Addresses {
    if let Ok(ip) = host.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }

    let mut lookup = join_or_start(host, |host| Ok((host, 0).to_socket_addrs()?.collect()));
    let result = lookup.wait_for(Option::is_some).await;
    let mut addresses = match result.as_deref() {
        Ok(Some(Ok(addresses))) => addresses.clone(),
        Ok(Some(Err(error))) => return Err(copy(error)),
        _ => return Err(io::Error::other("the look-up was cancelled")),
    };
    for address in &mut addresses {
        address.set_port(port);
    }
    Ok(addresses)
}

fn join_or_start(
    host: &str,
    look_up: impl FnOnce(&str) -> Addresses + Send + 'static,
) -> watch::Receiver<Option<Addresses>> {
    let mut running = RUNNING.lock();
    running.retain(|_, lookup| lookup.has_changed().is_ok());
    let lookup = running.entry(host.to_owned()).or_insert_with(|| {
        let (sender, receiver) = watch::channel(None);
        let host = host.to_owned();
        tokio::task::spawn_blocking(move || sender.send_replace(Some(look_up(&host))));
        receiver
    });
    lookup.clone()
}

fn copy(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn succeeds(mut lookup: watch::Receiver<Option<Addresses>>) -> bool {
        while lookup.changed().await.is_ok() {}
        matches!(*lookup.borrow(), Some(Ok(_)))
    }

    #[tokio::test]
    async fn later_callers_share_a_running_lookup_that_its_first_caller_abandoned() {
        let (release, released) = std::sync::mpsc::channel();
        drop(join_or_start("silent.test", move |_| {
            released.recv().unwrap()
        }));
        let start = |host| join_or_start(host, |_| Ok(Vec::new()));
        let retry = start("silent.test");
        assert!(succeeds(start("other.test")).await);

        release.send(Err(io::ErrorKind::TimedOut.into())).unwrap();
        assert!(!succeeds(retry).await);
        assert!(succeeds(start("silent.test")).await);
    }
}
