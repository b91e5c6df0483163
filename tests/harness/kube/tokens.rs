//! Caches the management tokens of clusters with TLS and ACLs, so that tests can call their agents without handling tokens.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use parking_lot::Mutex;

use super::Resource;
use crate::http::Http;

/// Age at which a token is read again, because a test may have replaced its cluster.
const AGE_MAX: Duration = Duration::from_secs(1);

struct Namespace {
    proxy: SocketAddr,
    /// Read time and token, by cluster name.
    tokens: BTreeMap<String, (Instant, String)>,
}

static SECURED: Mutex<BTreeMap<String, Namespace>> = Mutex::new(BTreeMap::new());

/// Records that the clusters of a namespace have TLS and ACLs. `proxy` is the address of `kubectl proxy`.
pub(super) fn add(namespace: &str, proxy: SocketAddr) {
    let tokens = BTreeMap::new();
    SECURED
        .lock()
        .insert(namespace.to_owned(), Namespace { proxy, tokens });
}

pub(super) fn remove(namespace: &str) {
    SECURED.lock().remove(namespace);
}

pub(super) fn is_secured(namespace: &str) -> bool {
    SECURED.lock().contains_key(namespace)
}

/// The token for the agent in a pod; empty while its cluster has none. None if the namespace is not secured.
pub(super) fn of_pod(namespace: &str, pod: &str) -> Option<String> {
    let role = pod.rfind("-server-").or_else(|| pod.rfind("-client-"));
    let cluster = &pod[..role.unwrap_or(pod.len())];
    let address = {
        let all = SECURED.lock();
        let known = all.get(namespace)?;
        match known.tokens.get(cluster) {
            Some((at, token)) if at.elapsed() < AGE_MAX => return Some(token.clone()),
            _ => known.proxy,
        }
    };
    let read = read(Http { address }, namespace, cluster);
    let mut all = SECURED.lock();
    let tokens = &mut all.get_mut(namespace)?.tokens;
    if let Some(token) = read {
        tokens.insert(cluster.to_owned(), (Instant::now(), token));
    }
    let known = tokens.get(cluster).map(|(_, token)| token.clone());
    Some(known.unwrap_or_default())
}

fn read(http: Http, namespace: &str, cluster: &str) -> Option<String> {
    let path = Resource::SECRETS.one(namespace, &format!("{cluster}-security"));
    let secret: serde_json::Value = serde_json::from_slice(&http.get(&path).ok()?.body).ok()?;
    String::from_utf8(STANDARD.decode(secret["data"]["token"].as_str()?).ok()?).ok()
}
