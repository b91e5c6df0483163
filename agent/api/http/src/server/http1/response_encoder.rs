//! Encodes responses. Pure.

use std::io::Write as _;

use hyper::StatusCode;

use crate::response::{Body, Response, Value};

/// How a response is encoded for its request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Framing {
    /// Whether the client speaks HTTP/1.0.
    pub(crate) http10: bool,
    /// Whether the connection stays open.
    pub(crate) keep_alive: bool,
    /// Whether the body is omitted, as for `HEAD`.
    pub(crate) without_body: bool,
}

/// Appends the response head, and the body unless it is streamed. `date` is the value of `Date`. Each header in `more` is added
/// unless the response already has it.
pub(crate) fn encode(
    response: &Response,
    framing: Framing,
    date: &str,
    more: &[(String, String)],
    out: &mut Vec<u8>,
) {
    let status = response.status;
    out.extend_from_slice(b"HTTP/1.1 ");
    out.extend_from_slice(status.as_str().as_bytes());
    out.push(b' ');
    out.extend_from_slice(status.canonical_reason().unwrap_or_default().as_bytes());
    out.extend_from_slice(b"\r\n");

    for (name, value) in &response.headers {
        out.extend_from_slice(name.as_bytes());
        out.extend_from_slice(b": ");
        match value {
            Value::Static(text) => out.extend_from_slice(text.as_bytes()),
            Value::Number(number) => put_number(out, *number),
            // Replace control characters, because a line break would inject another header.
            Value::Text(text) => out.extend(text.bytes().map(|b| if b < b' ' { b' ' } else { b })),
        }
        out.extend_from_slice(b"\r\n");
    }

    for (name, value) in more {
        let is = |(known, _): &(&str, Value)| known.eq_ignore_ascii_case(name);
        if !response.headers.iter().any(is) {
            for part in [name, ": ", value, "\r\n"] {
                out.extend_from_slice(part.as_bytes());
            }
        }
    }

    out.extend_from_slice(b"Date: ");
    out.extend_from_slice(date.as_bytes());
    let connection = match (framing.http10, framing.keep_alive) {
        (false, false) => "\r\nConnection: close",
        (true, true) => "\r\nConnection: keep-alive",
        _ => "",
    };
    out.extend_from_slice(connection.as_bytes());

    match &response.body {
        // Omit `Content-Length`, which in a 304 would have to be the length of the cached file.
        Body::Whole(_) if status == StatusCode::NOT_MODIFIED => out.extend_from_slice(b"\r\n\r\n"),
        Body::Whole(bytes) => {
            out.extend_from_slice(b"\r\nContent-Length: ");
            put_number(out, bytes.len() as u64);
            out.extend_from_slice(b"\r\n\r\n");
            if !framing.without_body {
                out.extend_from_slice(bytes);
            }
        }
        Body::List(_) | Body::Stream(_) if framing.http10 => out.extend_from_slice(b"\r\n\r\n"),
        Body::List(_) | Body::Stream(_) => {
            out.extend_from_slice(b"\r\nTransfer-Encoding: chunked\r\n\r\n")
        }
    }
}

/// Encodes a chunk of a streamed body. An empty chunk ends it.
pub(crate) fn chunk(framing: Framing, bytes: &[u8]) -> Vec<u8> {
    if framing.http10 {
        return bytes.to_vec();
    }
    let mut chunk = Vec::with_capacity(bytes.len() + 16);
    // Writing to a vector cannot fail.
    let _ = write!(chunk, "{:x}\r\n", bytes.len());
    chunk.extend_from_slice(bytes);
    chunk.extend_from_slice(b"\r\n");
    chunk
}

fn put_number(out: &mut Vec<u8>, number: u64) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(response: &Response, http10: bool, keep_alive: bool) -> String {
        let framing = Framing {
            http10,
            keep_alive,
            without_body: false,
        };
        let mut out = Vec::new();
        let more = [("X-Own", "1"), ("location", "never")];
        let more = more.map(|(name, value)| (name.to_owned(), value.to_owned()));
        encode(response, framing, "now", &more, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn a_response_has_its_headers_and_its_length() {
        let mut response = Response::new(StatusCode::OK, Body::Whole("true".into()));
        response.set("X-Consul-Index", Value::Number(7));
        response.set("Location", Value::Text("/a\r\nX: y".to_owned()));
        assert_eq!(
            encoded(&response, false, true),
            "HTTP/1.1 200 OK\r\nX-Consul-Index: 7\r\nLocation: /a  X: y\r\nX-Own: 1\r\nDate: now\r\nContent-Length: 4\r\n\r\ntrue"
        );
        let closes = encoded(&response, false, false);
        assert!(closes.contains("\r\nConnection: close\r\n"), "{closes}");
        let kept = encoded(&response, true, true);
        assert!(kept.contains("\r\nConnection: keep-alive\r\n"), "{kept}");
    }

    #[test]
    fn not_modified_response_has_no_content_length() {
        let response = Response::new(StatusCode::NOT_MODIFIED, Body::Whole("".into()));
        assert_eq!(
            encoded(&response, false, true),
            "HTTP/1.1 304 Not Modified\r\nX-Own: 1\r\nlocation: never\r\nDate: now\r\n\r\n"
        );
    }

    #[test]
    fn a_stream_is_sent_in_chunks() {
        let framing = Framing {
            http10: false,
            keep_alive: true,
            without_body: false,
        };
        assert_eq!(
            chunk(framing, b"0123456789abcdef0"),
            b"11\r\n0123456789abcdef0\r\n"
        );
        assert_eq!(chunk(framing, b""), b"0\r\n\r\n");
    }
}
