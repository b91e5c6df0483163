//! State that clients keep when they switch clusters: the indexes of their blocking queries, and their mesh certificates.

use hyper::Method;
use serde_json::Value;

use crate::object::text;
use crate::request::Request;
use crate::side::{ReadOnly, Target};

/// Cheap list endpoints. In any cluster that is in use, at least one of them has a recent index.
const INDEXED: [&str; 3] = [
    "/v1/kv/?keys&separator=/",
    "/v1/catalog/services",
    "/v1/health/state/critical",
];

/// Raises the new side's indexes above those of the old side. Returns a warning if that is not possible.
pub(crate) async fn raise_indexes(old: &ReadOnly, new: &Target) -> Option<String> {
    let mut index = 0;
    for path in INDEXED {
        // Ignore errors, because a limited token may be denied some of the lists.
        index = index.max(old.next_index(path, 0).await.unwrap_or_default());
    }
    let reason = if new.reader().is_consul().await.unwrap_or(false) {
        "it is Consul"
    } else {
        let request = Request::new(Method::PUT, format!("/v1/snapshot?index-above={index}"), "");
        if new.send(&request).await.is_ok() {
            return None;
        }
        "that requires a management token on the new cluster"
    };
    Some(format!(
        "Warning: the indexes of the new cluster cannot be raised, because {reason}. Restart programs that use blocking queries when they switch to the new cluster; otherwise they miss changes until their queries time out"
    ))
}

/// A warning if the old side has a CA that the new one does not trust.
pub(crate) async fn ca_warning(old: &ReadOnly, new: &ReadOnly) -> Option<&'static str> {
    let old = roots(old).await;
    let new = roots(new).await;
    let active = old.iter().find(|root| root["Active"] == true)?;
    let is_same = |root: &Value| text(root, "RootCert").trim() == text(active, "RootCert").trim();
    (!new.iter().any(is_same)).then_some(
        "Warning: the CA of the service mesh is not copied, so proxies of one cluster cannot connect to those of the other",
    )
}

/// The root certificates; none if the mesh is disabled.
async fn roots(side: &ReadOnly) -> Vec<Value> {
    let response = side.get_once("/v1/connect/ca/roots").await;
    let found = response
        .ok()
        .and_then(|response| serde_json::from_slice::<Value>(&response.body).ok());
    found
        .and_then(|found| found["Roots"].as_array().cloned())
        .unwrap_or_default()
}
