//! Responses, and constructors for text and JSON.

use std::sync::Arc;

use bytes::Bytes;
use futures::stream::BoxStream;
use hyper::StatusCode;
use serde::Serialize;
use serde_json::ser::PrettyFormatter;

use super::list::List;

/// A response of this API.
pub(super) struct Response {
    pub(super) status: StatusCode,
    /// Names and values, in the order in which they are sent.
    pub(super) headers: Vec<(&'static str, Value)>,
    pub(super) body: Body,
}

/// The value of a header.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Value {
    Static(&'static str),
    Number(u64),
    Text(String),
}

/// The body of a response.
pub(super) enum Body {
    /// A complete body.
    Whole(Bytes),
    /// A JSON array that is encoded while it is sent.
    List(Arc<List>),
    /// A body that is sent in chunks as they become available.
    Stream(BoxStream<'static, Bytes>),
}

impl Response {
    pub(super) fn new(status: StatusCode, body: Body) -> Self {
        Self {
            status,
            // Enough for all headers of a read.
            headers: Vec::with_capacity(8),
            body,
        }
    }

    pub(super) fn header(&self, name: &str) -> Option<&Value> {
        let (_, value) = self.headers.iter().find(|(other, _)| *other == name)?;
        Some(value)
    }

    /// Sets a header, and replaces one of the same name.
    pub(super) fn set(&mut self, name: &'static str, value: Value) {
        match self.headers.iter_mut().find(|(other, _)| *other == name) {
            Some((_, old)) => *old = value,
            None => self.headers.push((name, value)),
        }
    }
}

/// A response without a body.
pub(super) fn empty(status: StatusCode) -> Response {
    Response::new(status, Body::Whole(Bytes::new()))
}

/// A plain text response without a final newline, as for Consul's errors.
pub(super) fn text(status: StatusCode, text: impl Into<Bytes>) -> Response {
    let mut response = Response::new(status, Body::Whole(text.into()));
    let kind = Value::Static("text/plain; charset=utf-8");
    response.set("Content-Type", kind);
    response
}

/// A JSON response. `pretty` indents it by 4 spaces and adds a final newline.
pub(super) fn json<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Response {
    with_json(Body::Whole(encode(value, pretty).into()))
}

/// The body of [`json`].
pub(super) fn encode<T: Serialize + ?Sized>(value: &T, pretty: bool) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(512);
    let written = if pretty {
        let formatter = PrettyFormatter::with_indent(b"    ");
        let mut serializer = serde_json::Serializer::with_formatter(&mut bytes, formatter);
        value.serialize(&mut serializer).map(|()| bytes.push(b'\n'))
    } else {
        serde_json::to_writer(&mut bytes, value)
    };
    // Cannot fail: maps have string keys, numbers are finite, and writing to a `Vec` always succeeds.
    written.expect("every value of this API has a JSON form");
    bytes
}

/// A response whose body is JSON.
pub(super) fn with_json(body: Body) -> Response {
    let mut response = Response::new(StatusCode::OK, body);
    response.set("Content-Type", Value::Static("application/json"));
    response
}
