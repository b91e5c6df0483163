//! Builds request errors with the same wording as Go's HTTP client.

use std::time::Duration;

use hyper::Method;

use super::{Client, Error};

/// The details of a request that its errors mention.
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) path: String,
    pub(super) url: String,
    place: String,
}

impl Call {
    pub(super) fn new(client: &Client, method: &Method, path: &str) -> Self {
        let endpoint = &client.inner.endpoint;
        Self {
            method: method.clone(),
            path: endpoint.path(path),
            url: endpoint.url(path),
            place: endpoint.address.place(),
        }
    }

    pub(super) fn connect(&self, reason: &str) -> Error {
        Error::Connect {
            method: self.method.clone(),
            url: self.url.clone(),
            place: self.place.clone(),
            reason: reason.to_owned(),
        }
    }

    pub(super) fn timeout(&self, waited: Duration) -> Error {
        Error::Timeout {
            method: self.method.clone(),
            url: self.url.clone(),
            waited,
        }
    }

    pub(super) fn transport(&self, error: &dyn std::error::Error) -> Error {
        Error::Transport {
            method: self.method.clone(),
            url: self.url.clone(),
            // hyper's own message is just "connection error"; the details are in the error's sources.
            reason: with_causes(error),
        }
    }
}

/// Formats an error with its chain of causes. Many errors already include their cause in their own message; such a cause is not
/// repeated.
pub fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(": ");
            text.push_str(&more);
        }
        cause = error.source();
    }
    text
}

/// Formats a system error in Go's wording, because users' scripts match texts such as `connection refused`.
pub(super) fn reason(error: &std::io::Error) -> String {
    use std::io::ErrorKind as Kind;
    match error.kind() {
        Kind::ConnectionRefused => "connect: connection refused".into(),
        Kind::NotFound => "connect: no such file or directory".into(),
        Kind::PermissionDenied => "connect: permission denied".into(),
        Kind::TimedOut => "i/o timeout".into(),
        _ => error.to_string(),
    }
}
