//! Helpers for all cloud APIs: requests with retries, error responses, OAuth tokens and URLs.

use std::time::Duration;

use hyper::Method;
use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use url::form_urlencoded::{self, Serializer};
use url::{Host, Url};

use crate::retries::{Retries, after};
use crate::transport::{Answer, Headers, NoAnswer, Transport};
use agent_env::{Clock, text_file};

/// Time limit of one request to an API.
pub(crate) const TIME_MAX: Duration = Duration::from_secs(20);
/// Maximum size of one page of a listing.
pub(crate) const PAGE_BYTES_MAX: usize = 32 << 20;
/// Maximum number of pages in a listing.
pub(crate) const PAGES_MAX: usize = 1000;
/// Time limit of one request to an instance metadata service. Outside the cloud, such requests usually get no response.
const METADATA_TIME_MAX: Duration = Duration::from_secs(5);
/// Maximum size of a response from a metadata service.
const METADATA_BYTES_MAX: usize = 1 << 20;
/// Maximum number of characters of a server's message that an error quotes.
const MESSAGE_CHARS_MAX: usize = 500;

pub(crate) const FORM: &str = "application/x-www-form-urlencoded";

/// Why a request to a cloud failed, or was not sent. A server is named by its scheme, host and port.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Send(#[from] NoAnswer),
    #[error("{server} answered {status}{details}{}", after(*.attempts))]
    Refused {
        server: String,
        status: u16,
        details: String,
        attempts: u32,
    },
    #[error("the response of {0} does not have the expected format: check the endpoint")]
    Decode(String),
    #[error("the list of {0} has more than {PAGES_MAX} pages: narrow the search")]
    TooManyPages(String),
    #[error("{}", without_path(.0))]
    ReadToken(Box<text_file::Error>),
    #[error("the file is empty")]
    EmptyToken,
    #[error("{0} is not a URL that begins with http:// or https://")]
    ParseUrl(String),
    #[error("{name} points to {server}: use https for any host other than this machine")]
    PlainText { name: String, server: String },
}

/// The transport, retry policy, clock and environment of one search.
#[derive(Clone)]
pub(crate) struct Context<'a> {
    pub(crate) transport: Transport,
    pub(crate) retries: Retries,
    pub(crate) clock: &'a dyn Clock,
    /// Finds an environment variable. An empty one counts as not set.
    pub(crate) env: &'a (dyn Fn(&str) -> Option<String> + Sync),
}

impl Context<'_> {
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_millisecond(self.clock.unix_ms().cast_signed()).unwrap_or(Timestamp::MAX)
    }

    /// The context for the metadata service of this instance.
    pub(crate) fn for_metadata(&self) -> Self {
        Self {
            transport: for_metadata(&self.transport),
            ..self.clone()
        }
    }

    /// Sends a request with retries, and requires a successful response. `secret` is a secret in the request, which is redacted
    /// from errors.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: &Url,
        headers: Headers<'_>,
        body: &str,
        secret: Option<&str>,
    ) -> Result<Answer, Error> {
        let attempt = || {
            ask(
                &self.transport,
                method.clone(),
                url,
                headers,
                body.to_owned(),
                secret,
            )
        };
        successful(url, self.retries.run(attempt).await?)
    }

    /// Gets JSON with a bearer token.
    pub(crate) async fn get<T: DeserializeOwned>(
        &self,
        url: &Url,
        token: &str,
    ) -> Result<T, Error> {
        let headers = [("authorization", format!("Bearer {token}"))];
        json(
            url,
            &self
                .send(Method::GET, url, &headers, "", Some(token))
                .await?,
        )
    }

    /// Gets an access token from an OAuth 2.0 token endpoint. `secret` is the field that proves the identity.
    pub(crate) async fn access_token(
        &self,
        url: &Url,
        fields: &[(&str, &str)],
        secret: (&str, &str),
    ) -> Result<String, Error> {
        let body = form(fields.iter().copied().chain([secret]));
        let headers = [("content-type", FORM.to_owned())];
        access_token(
            url,
            &self
                .send(Method::POST, url, &headers, &body, Some(secret.1))
                .await?,
        )
    }
}

/// The transport for a metadata service. It bypasses proxies, which could not reach the service.
pub(crate) fn for_metadata(transport: &Transport) -> Transport {
    transport
        .direct()
        .limited(METADATA_TIME_MAX, METADATA_BYTES_MAX)
}

/// Sends a request once. `token` is a secret in the request, which is redacted from error responses.
pub(crate) async fn ask(
    transport: &Transport,
    method: Method,
    url: &Url,
    headers: Headers<'_>,
    body: String,
    token: Option<&str>,
) -> Result<Answer, NoAnswer> {
    let mut answer = transport
        .send(&server(url), &method, url, headers, body.into())
        .await?;
    if let Some(token) = token
        && !answer.status.is_success()
    {
        // An error response may echo the token, and is shown to users, so redact the token.
        let encoded: String = form_urlencoded::byte_serialize(token.as_bytes()).collect();
        let text = String::from_utf8_lossy(&answer.body).replace(token, "...");
        answer.body = text.replace(&encoded, "...").into();
    }
    Ok(answer)
}

/// Turns an unsuccessful response into an error.
pub(crate) fn successful(url: &Url, answer: Answer) -> Result<Answer, Error> {
    if answer.status.is_success() {
        return Ok(answer);
    }
    let json: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let first = |places: &[&str]| {
        places
            .iter()
            .find_map(|place| Some(json.pointer(place)?.as_str()?.to_owned()))
    };
    let code =
        first(&["/error/status", "/error/code", "/error", "/__type"]).or_else(|| answer.code());
    let message = first(&["/error/message", "/error_description", "/message"])
        .or_else(|| answer.text("Message"));
    Err(refusal(url, &answer, code.as_deref(), message.as_deref()))
}

/// Builds the error for an unsuccessful response, quoting the server's code and message.
pub(crate) fn refusal(
    url: &Url,
    answer: &Answer,
    code: Option<&str>,
    message: Option<&str>,
) -> Error {
    let mut details = String::new();
    for (separator, part) in [(" ", code), (": ", message)] {
        // Collapse the text into one line, because the operator shows only the last line of the output.
        let words: Vec<&str> = part.unwrap_or_default().split_whitespace().collect();
        if !words.is_empty() {
            details.push_str(separator);
            details.extend(words.join(" ").chars().take(MESSAGE_CHARS_MAX));
        }
    }
    Error::Refused {
        server: server(url),
        status: answer.status.as_u16(),
        details,
        attempts: answer.attempts,
    }
}

/// Parses a JSON body. The parser's error is dropped, because it could quote a secret.
pub(crate) fn json<T: DeserializeOwned>(url: &Url, answer: &Answer) -> Result<T, Error> {
    serde_json::from_slice(&answer.body).map_err(|_| unexpected(url))
}

pub(crate) fn unexpected(url: &Url) -> Error {
    Error::Decode(server(url))
}

pub(crate) fn too_many_pages(url: &Url) -> Error {
    Error::TooManyPages(server(url))
}

/// The token in a response of OAuth 2.0.
pub(crate) fn access_token(url: &Url, answer: &Answer) -> Result<String, Error> {
    #[derive(Deserialize)]
    struct Issued {
        access_token: String,
    }
    json(url, answer).map(|Issued { access_token }| access_token)
}

pub(crate) fn form<'a>(fields: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    Serializer::new(String::new()).extend_pairs(fields).finish()
}

/// Reads a token from a file. This happens for each request, because the kubelet replaces the token before it expires.
/// Errors do not name the file.
pub(crate) fn read_token(file: &str) -> Result<String, Error> {
    let text = text_file::read(file).map_err(|error| Error::ReadToken(Box::new(error)))?;
    match text.trim() {
        "" => Err(Error::EmptyToken),
        token => Ok(token.to_owned()),
    }
}

fn without_path(error: &text_file::Error) -> String {
    match error {
        text_file::Error::Read { source, .. } => source.to_string(),
        text_file::Error::NotText { source, .. } => source.to_string(),
        text_file::Error::TooLarge { .. } => "the file is too large for a token".to_owned(),
    }
}

/// Parses the URL in a variable or an argument.
pub(crate) fn http_url(name: &str, text: &str) -> Result<Url, Error> {
    let url = Url::parse(text).ok();
    url.filter(|url| matches!(url.scheme(), "http" | "https"))
        .ok_or_else(|| Error::ParseUrl(name.to_owned()))
}

/// Refuses a URL to which secrets would travel over the network in plain text.
pub(crate) fn confidential(name: &str, url: Url) -> Result<Url, Error> {
    let is_local = match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        None => false,
    };
    if is_local || url.scheme() == "https" {
        Ok(url)
    } else {
        Err(Error::PlainText {
            name: name.to_owned(),
            server: server(&url),
        })
    }
}

/// Appends path segments and query parameters to a URL, and escapes them.
pub(crate) fn below(base: &Url, segments: &[&str], query: &[(&str, &str)]) -> Url {
    let mut url = base.clone();
    // Only URLs without a host have no segments.
    if let Ok(mut path) = url.path_segments_mut() {
        path.pop_if_empty().extend(segments);
    }
    if !query.is_empty() {
        url.query_pairs_mut().extend_pairs(query);
    }
    url
}

/// Scheme, host and port of a URL. Its other parts may be secret.
pub(crate) fn server(url: &Url) -> String {
    url.origin().ascii_serialization()
}
