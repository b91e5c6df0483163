//! Sessions, which cannot be copied because no API lets a client choose their ID.

use hyper::Method;
use serde_json::Value;

use crate::Error;
use crate::object::text;
use crate::request::Request;
use crate::side::{ReadOnly, Target};

/// Whether the end of a session deletes its keys; `None` if it has ended.
///
/// # Errors
/// [`Error::Filtered`] if the token may not read the session.
pub(crate) async fn deletes_keys(side: &ReadOnly, id: &str) -> Result<Option<bool>, Error> {
    let (found, _): (Value, u64) = side.json(&format!("/v1/session/info/{id}")).await?;
    Ok(found
        .get(0)
        .map(|session| text(session, "Behavior") == "delete"))
}

/// The IDs of all sessions.
pub(crate) async fn list(side: &ReadOnly) -> Result<Vec<String>, Error> {
    let (all, _): (Vec<Value>, u64) = side.json("/v1/session/list").await?;
    Ok(all
        .iter()
        .map(|session| text(session, "ID").to_owned())
        .collect())
}

/// Ends all sessions, and with them all locks.
pub(crate) async fn destroy_all(target: &Target) -> Result<(), Error> {
    for id in list(target.reader()).await? {
        let path = format!("/v1/session/destroy/{id}");
        target.send(&Request::new(Method::PUT, path, "")).await?;
    }
    Ok(())
}
