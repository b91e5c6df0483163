//! Requests to the KV store that several recipes share.

use hyper::StatusCode;
use serde::de::DeserializeOwned;

use agent_client::api::Request;
use agent_client::{Client, Error};
use agent_types::key::has_extra_slashes;

/// Makes a request take the name of a stored key as it is.
pub fn exact<T>(request: Request<T>, key: &str) -> Request<T> {
    if has_extra_slashes(key) {
        request.flag("exact")
    } else {
        request
    }
}

/// Sends a read of the KV store, and returns the rows with the index for the next blocking query. A 404 means no rows.
pub(crate) async fn read_with_index<T: DeserializeOwned>(
    client: &Client,
    request: &Request<Vec<T>>,
) -> Result<(Vec<T>, u64), Error> {
    let response = client.response_to(request).await?;
    let index = response.index().unwrap_or(0);
    if response.status == StatusCode::NOT_FOUND {
        return Ok((Vec::new(), index));
    }

    let rows = request
        .parse(&response.success()?.body)
        .map_err(|source| Error::Decode {
            url: request.path.clone(),
            source,
        })?;
    Ok((rows, index))
}
