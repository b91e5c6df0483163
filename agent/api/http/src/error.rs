//! Errors of the API, and their conversion to responses.

use std::borrow::Cow;

use hyper::StatusCode;

use super::response::{self, Response, Value};
use agent_node as node;

/// An error response: status and text.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Error {
    pub(super) status: StatusCode,
    pub(super) text: Cow<'static, str>,
}

impl Error {
    /// Creates a 400 error.
    pub(super) fn bad_request(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            status: StatusCode::BAD_REQUEST,
            text: text.into(),
        }
    }

    /// Creates a 404 error.
    pub(super) fn not_found(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            status: StatusCode::NOT_FOUND,
            text: text.into(),
        }
    }

    /// Creates a 500 error. As in Consul, this status is also used for commands that the state machine refuses.
    pub(super) fn internal(text: impl Into<Cow<'static, str>>) -> Self {
        Self {
            status: StatusCode::INTERNAL_SERVER_ERROR,
            text: text.into(),
        }
    }

    /// Creates a 413 error for a body above the limit. `len` is its `Content-Length`, or the number of bytes read so far.
    /// `setting` names the setting that raises the limit, if any.
    pub(super) fn too_large(len: u64, limit: usize, setting: Option<&str>) -> Self {
        let mut text = format!("Request body({len} bytes) too large, max size: {limit} bytes.");
        if let Some(setting) = setting {
            text.push_str(&format!(
                " See https://developer.hashicorp.com/docs/agent/config/config-files#{setting}."
            ));
        }
        Self {
            status: StatusCode::PAYLOAD_TOO_LARGE,
            text: text.into(),
        }
    }
}

impl From<node::Error> for Error {
    fn from(error: node::Error) -> Self {
        match error {
            node::Error::NoRoom(_) | node::Error::Busy | node::Error::LeaderRateExceeded => Self {
                status: StatusCode::SERVICE_UNAVAILABLE,
                text: error.to_string().into(),
            },
            node::Error::RateExceeded | node::Error::CallRateExceeded => Self {
                status: StatusCode::TOO_MANY_REQUESTS,
                text: error.to_string().into(),
            },
            node::Error::Denied(why) => Self {
                status: StatusCode::FORBIDDEN,
                text: String::from(why).into(),
            },
            // Consul answers 500 for all of these, and clients tell them apart by their text.
            _ => Self::internal(error.to_string()),
        }
    }
}

impl From<Error> for Response {
    fn from(error: Error) -> Self {
        let is_transient = matches!(
            error.status,
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS
        );
        let mut response = response::text(error.status, error.text.into_owned());
        if is_transient {
            // The request had no effect, so the client may retry after one second.
            response.set("Retry-After", Value::Number(1));
        }
        response
    }
}

/// The response to a method that the endpoint does not allow: 405, or an empty 200 for `OPTIONS`.
pub(super) fn wrong_method(method: &str, allowed: &[&str]) -> Response {
    let mut response = if method == "OPTIONS" {
        response::empty(StatusCode::OK)
    } else {
        response::text(
            StatusCode::METHOD_NOT_ALLOWED,
            format!("method {method} not allowed"),
        )
    };
    let allow = format!("OPTIONS,{}", allowed.join(","));
    response.set("Allow", Value::Text(allow));
    response
}
