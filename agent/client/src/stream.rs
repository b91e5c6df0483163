//! Streamed responses.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;

use super::{Call, Error};

/// The body of a streamed response.
pub struct Stream {
    pub(super) body: Incoming,
    pub(super) call: Call,
    /// Kept alive because hyper closes the connection when the sender is dropped.
    pub(super) _sender: SendRequest<Full<Bytes>>,
}

impl Stream {
    /// Returns the next chunk as it arrives; `None` when the agent has ended the response. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Transport`] when the connection broke.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            match self.body.frame().await {
                None => return Ok(None),
                Some(Err(e)) => return Err(self.call.transport(&e)),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }
}
