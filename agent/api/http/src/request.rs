//! A request as handlers see it: decoded path, query parameters and a body with a size limit.

use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use bytes::Bytes;
use hyper::{Method, StatusCode};

use super::Settings;
use super::error::Error;
use super::server::http1::{BodyError, Http1Stream, RequestHead};
use agent_node::CacheControl;
use agent_rpc::traffic::Sample;
use agent_types::percent;
use agent_types::{Secret, go_bool, name};

/// Timeout for receiving a body. The largest allowed body then needs 9 KB/s.
pub(super) const BODY_TIMEOUT: Duration = Duration::from_secs(60);

/// Size above which a body is decoded on the thread pool.
const SMALL_JSON_BYTES_MAX: usize = 64 << 10;

/// Moves the task to the thread pool if decoding this JSON would delay other requests.
pub(super) async fn ready_to_decode(body: Bytes) -> Bytes {
    if body.len() > SMALL_JSON_BYTES_MAX {
        agent_env::move_to_pool().await;
    }
    body
}

/// A request.
pub(super) struct Request {
    pub(super) method: Method,
    /// Percent-decoded.
    pub(super) path: String,
    /// The length of the endpoint's own part of `path`.
    pub(super) rest_start: u32,
    /// Parameters of the query string.
    pub(super) params: Params,
    /// The ACL token; empty if there is none.
    pub(super) token: Secret,
    /// Whether the request's token or address is over its rate limit. The handler must then refuse it unless it is exempt, such
    /// as a report of a failing check.
    pub(super) is_over_limit: bool,
    /// The client's address.
    pub(super) from: SocketAddr,
    /// The request's connection.
    http1: Http1Stream,
}

impl Request {
    /// # Errors
    /// 400 when the path cannot be decoded or has characters that cannot be printed.
    pub(super) fn new(
        head: RequestHead,
        http1: Http1Stream,
        from: SocketAddr,
    ) -> Result<Self, Error> {
        let mut path = head.target;
        let mut params = Params::default();
        // Collapse leading slashes. A client sends two if its configured address ends in a slash.
        let doubled = path.bytes().take_while(|b| *b == b'/').skip(1).count();
        if doubled > 0 {
            path.drain(..doubled);
        }

        // Encode the Prometheus `Accept` header as a query parameter, because a separate field would take memory in every waiting
        // request.
        if head.prometheus
            && let Some(rest) = path.strip_prefix("/v1/agent/metrics")
            && (rest.is_empty() || rest.starts_with('?'))
        {
            let query = rest.trim_start_matches('?');
            path = format!("/v1/agent/metrics?format=prometheus&{query}");
        }

        if let Some(query) = path.find('?') {
            params = Params::parse(&path[query + 1..]);
            path.truncate(query);
        }
        params.cache_control = head.cache_control;
        // Default to Consul's snapshot format only for third-party clients. This project's own clients send no `User-Agent`.
        if head.has_user_agent && path == "/v1/snapshot" && !params.has("format") {
            params.set("format", "consul");
        }

        match decode(&path, false) {
            // Nothing to decode, so keep the path without copying it.
            Some(Cow::Borrowed(_)) => {}
            Some(Cow::Owned(decoded)) => path = decoded,
            None => {
                return Err(Error::bad_request(
                    "Invalid URL path: not percent-encoded UTF-8",
                ));
            }
        }
        if !name::is_printable(&path) {
            return Err(Error::bad_request(
                "Invalid URL path: a character is not printable",
            ));
        }

        if let Some(name) = head.enterprise {
            return Err(Error::bad_request(format!(
                "Invalid header: \"X-Consul-{name:?}\" - {name:?}s are a Consul Enterprise feature"
            )));
        }

        let token = match params.non_empty("token") {
            Some(token) => Secret(token.to_owned()),
            None => head.token.unwrap_or_default(),
        };
        Ok(Self {
            method: head.method,
            path,
            rest_start: 0,
            params,
            token,
            is_over_limit: false,
            from,
            http1,
        })
    }

    /// The path after the endpoint's own part, such as a key.
    pub(super) fn rest(&self) -> &str {
        &self.path[self.rest_start as usize..]
    }

    /// The name or ID that the rest of the path is.
    ///
    /// # Errors
    /// 400 with the text `missing` if it is empty.
    pub(super) fn name(&self, missing: &'static str) -> Result<String, Error> {
        match self.rest() {
            "" => Err(Error::bad_request(missing)),
            name => Ok(name.to_owned()),
        }
    }

    /// The client's IP address; `None` on a Unix socket.
    pub(super) fn client_ip(&self) -> Option<IpAddr> {
        (self.from != agent_env::NO_ADDRESS).then_some(self.from.ip())
    }

    /// See [`Http1Stream::keep_sample`].
    pub(super) fn keep_sample(&self, sample: Box<Sample>, is_stream: bool) {
        self.http1.keep_sample(sample, is_stream);
    }

    /// See [`Http1Stream::count_as_refused`].
    pub(super) fn count_as_refused(&self) {
        self.http1.count_as_refused();
    }

    /// Reads a body of at most `limit` bytes. `setting` names the setting that raises the limit, if any. Returns an empty body if
    /// it was already read.
    ///
    /// # Errors
    /// 413 if the body is too large, without reading it if the client announced its length; 408 if it takes too long; 400 if the
    /// client disconnects.
    pub(super) async fn body(&self, limit: usize, setting: Option<&str>) -> Result<Bytes, Error> {
        self.body_within(limit, setting, BODY_TIMEOUT).await
    }

    /// Reads a JSON body. KV values, transactions and snapshots have their own limits and do not use this method.
    ///
    /// # Errors
    /// Those of [`Request::body`].
    pub(super) async fn json_body(&self, settings: &Settings) -> Result<Bytes, Error> {
        let limit = settings.http_max_request_body_size;
        let body = self.body(limit, Some("http_max_request_body_size")).await?;
        Ok(ready_to_decode(body).await)
    }

    /// As [`Request::body`], with another time limit.
    pub(super) async fn body_within(
        &self,
        limit: usize,
        setting: Option<&str>,
        time: Duration,
    ) -> Result<Bytes, Error> {
        match tokio::time::timeout(time, self.http1.body(limit)).await {
            Ok(Ok(body)) => Ok(body),
            Ok(Err(BodyError::TooLong(len))) => Err(Error::too_large(len, limit, setting)),
            Ok(Err(BodyError::Broken(error))) => Err(Error::bad_request(error.to_string())),
            Err(_) => Err(Error {
                status: StatusCode::REQUEST_TIMEOUT,
                text: "The request body was not sent in time".into(),
            }),
        }
    }
}

/// Parameters that count as unknown if their value is malformed: flags that widen a deletion, and parameters that only delay a read.
const IGNORED_IF_MALFORMED: [&str; 5] = [
    "recurse",
    "prune",
    "replace-existing-checks",
    "index",
    "wait",
];

/// The parameters of a query string, in their order.
///
/// Stored in two allocations, because ten thousand blocking queries hold theirs while they wait.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Params {
    /// The names and values, concatenated.
    text: Box<str>,
    /// For each parameter, the ends of its name and of its value in `text`.
    ends: Box<[(u32, u32)]>,
    /// The header `Cache-Control`.
    pub(super) cache_control: CacheControl,
}

impl Params {
    /// Parses a query string. Undecodable text is kept as it is, because dropping it could remove a condition or a filter.
    pub(super) fn parse(query: &str) -> Self {
        let mut text = String::with_capacity(query.len());
        let mut ends = Vec::with_capacity(query.bytes().filter(|byte| *byte == b'&').count() + 1);
        for pair in query.split('&') {
            if pair.is_empty() {
                continue;
            }

            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let is_ignored = IGNORED_IF_MALFORMED.contains(&name)
                && (value.contains(';') || decode(value, true).is_none());
            let [mut name, value] =
                [name, value].map(|raw| decode(raw, true).unwrap_or(Cow::Borrowed(raw)));
            if is_ignored {
                // Rename the parameter so that no route recognizes it. A write is then refused, and a read gets a warning.
                name.to_mut().push_str(" (malformed)");
            }

            let name_end = text.len() + name.len();
            let ends_at = (
                u32::try_from(name_end),
                u32::try_from(name_end + value.len()),
            );
            // Cannot overflow in practice, because a request head is far shorter than 4 GiB.
            let (Ok(name_end), Ok(value_end)) = ends_at else {
                break;
            };
            text.push_str(&name);
            text.push_str(&value);
            ends.push((name_end, value_end));
        }
        Self {
            text: text.into(),
            ends: ends.into(),
            cache_control: CacheControl::default(),
        }
    }

    /// Sets a parameter, in place of any with the same name.
    pub(super) fn set(&mut self, name: &str, value: &str) {
        let others = self.pairs().filter(|(other, _)| *other != name);
        let pairs = std::iter::once((name, value)).chain(others);
        let parsed = Self::parse(&join_pairs(pairs));
        *self = Self {
            cache_control: self.cache_control,
            ..parsed
        };
    }

    /// Removes the parameters for whose name and value `is_removed` returns true.
    pub(super) fn remove(&mut self, is_removed: impl Fn(&str, &str) -> bool) {
        let pairs = self
            .pairs()
            .filter(|(name, value)| !is_removed(name, value));
        let parsed = Self::parse(&join_pairs(pairs));
        *self = Self {
            cache_control: self.cache_control,
            ..parsed
        };
    }

    /// All names and values, in the request's order.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let mut from = 0;
        self.ends.iter().map(move |&(name_end, value_end)| {
            let name_end = name_end as usize;
            let value_end = value_end as usize;
            let pair = (&self.text[from..name_end], &self.text[name_end..value_end]);
            from = value_end;
            pair
        })
    }

    /// Encodes the query string with its leading `?`. Empty if there are no parameters.
    pub(super) fn to_query(&self) -> String {
        let query = join_pairs(self.pairs());
        if query.is_empty() {
            query
        } else {
            format!("?{query}")
        }
    }

    /// Whether a parameter is present, with or without a value.
    pub(super) fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// The first value of a parameter; `?name` alone has the value "".
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// The first value of a parameter, unless it is empty.
    pub(super) fn non_empty(&self, name: &str) -> Option<&str> {
        self.get(name).filter(|value| !value.is_empty())
    }

    /// Every value of a repeated parameter.
    pub(super) fn all<'a, 'n>(
        &'a self,
        name: &'n str,
    ) -> impl Iterator<Item = &'a str> + use<'a, 'n> {
        // A read looks up a dozen names. Comparing byte slices is fast, because most names differ in length.
        let mut next = 0;
        self.ends.iter().filter_map(move |&(name_end, value_end)| {
            let name_end = name_end as usize;
            let value_end = value_end as usize;
            let from = std::mem::replace(&mut next, value_end);
            let is_named = self.text.as_bytes()[from..name_end] == *name.as_bytes();
            is_named.then(|| &self.text[name_end..value_end])
        })
    }

    /// The value as an unsigned number, parsed as strictly as in Go.
    ///
    /// # Errors
    /// 500 with Go's text, as Consul answers.
    pub(super) fn number(&self, name: &str) -> Result<Option<u64>, Error> {
        let Some(value) = self.get(name) else {
            return Ok(None);
        };
        parse_u64(value).map(Some).map_err(|reason| {
            Error::internal(format!("strconv.ParseUint: parsing {value:?}: {reason}"))
        })
    }

    /// Whether a boolean flag is set: present without a value, or with a true one.
    pub(super) fn is_set(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|value| go_bool::parse(value) != Some(false))
    }

    /// Like [`Params::is_set`], but refuses values that are neither true nor false.
    ///
    /// # Errors
    /// 400 with Consul's text.
    pub(super) fn switch(&self, name: &str) -> Result<bool, Error> {
        match self.get(name) {
            None => Ok(false),
            Some("") => Ok(true),
            Some(value) => go_bool::parse(value)
                .ok_or_else(|| Error::bad_request(format!("Invalid value for ?{name}"))),
        }
    }

    /// Refuses requests with more than one of these parameters.
    ///
    /// # Errors
    /// 400 with all parameters, sorted by name.
    pub(super) fn exclusive(&self, names: &[&str]) -> Result<(), Error> {
        if names.iter().filter(|name| self.has(name)).count() < 2 {
            return Ok(());
        }
        let mut pairs: Vec<_> = self.pairs().collect();
        pairs.sort_by_key(|(name, _)| *name);
        let pairs = join_pairs(pairs);
        Err(Error::bad_request(format!("Conflicting flags: {pairs}\n")))
    }
}

fn join_pairs<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let pairs = pairs.into_iter();
    let pairs = pairs.map(|(name, value)| format!("{}={}", encode(name), encode(value)));
    pairs.collect::<Vec<_>>().join("&")
}

/// Parses an unsigned number without a sign.
pub(super) fn parse_u64(text: &str) -> Result<u64, &'static str> {
    if text.is_empty() || !text.bytes().all(|b| b.is_ascii_digit()) {
        return Err("invalid syntax");
    }
    text.parse().map_err(|_| "value out of range")
}

/// Percent-decodes; in a query string `+` stands for a space. None when an escape is broken or the result is not
/// UTF-8.
fn decode(text: &str, plus: bool) -> Option<Cow<'_, str>> {
    if plus && text.contains('+') {
        Some(
            percent::decode(&text.replace('+', " "))?
                .into_owned()
                .into(),
        )
    } else {
        percent::decode(text)
    }
}

/// Percent-encodes as Go does for query strings.
fn encode(text: &str) -> String {
    percent::encode(text, percent::COMPONENT).replace("%20", "+")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded_and_none_is_dropped() {
        let params =
            Params::parse("recurse&cas=5&key=a+b%2Fc&tag=x&tag=y&=empty&bad=%zz&semi;colon=1&");
        assert!(params.has("recurse") && params.has("semi;colon"));
        assert_eq!(params.get("bad"), Some("%zz"));
        assert_eq!(params.get("recurse"), Some(""));
        assert_eq!(params.non_empty("recurse"), None);
        assert_eq!(params.get("key"), Some("a b/c"));
        assert_eq!(params.all("tag").collect::<Vec<_>>(), ["x", "y"]);
        assert_eq!(params.number("cas").unwrap(), Some(5));
        assert_eq!(params.number("none").unwrap(), None);
    }

    #[test]
    fn numbers_are_parsed_strictly_with_gos_error_texts() {
        let text = |query: &str| Params::parse(query).number("n").unwrap_err().text;
        assert_eq!(
            text("n=x"),
            "strconv.ParseUint: parsing \"x\": invalid syntax"
        );
        assert_eq!(text("n"), "strconv.ParseUint: parsing \"\": invalid syntax");
        assert_eq!(
            text("n=-1"),
            "strconv.ParseUint: parsing \"-1\": invalid syntax"
        );
        assert_eq!(
            text("n=%2B1"),
            "strconv.ParseUint: parsing \"+1\": invalid syntax"
        );
        assert_eq!(
            text("n=18446744073709551616"),
            "strconv.ParseUint: parsing \"18446744073709551616\": value out of range"
        );
    }

    #[test]
    fn conflict_error_lists_parameters_sorted_by_name() {
        let params = Params::parse("cas=1&acquire=x%20y");
        let error = params
            .exclusive(&["cas", "acquire", "release"])
            .unwrap_err();
        assert_eq!(
            error,
            Error::bad_request("Conflicting flags: acquire=x+y&cas=1\n")
        );
        assert_eq!(params.exclusive(&["cas", "release"]), Ok(()));
        let error = Params::parse("recurse&cas=0").exclusive(&["recurse", "cas"]);
        assert_eq!(
            error.unwrap_err().text,
            "Conflicting flags: cas=0&recurse=\n"
        );
    }

    #[test]
    fn set_parameter_replaces_others_of_the_same_name() {
        let mut params = Params::parse("a=1&x=%26%3B&a=2");
        params.set("a", "::1");
        assert_eq!(params.all("a").collect::<Vec<_>>(), ["::1"]);
        assert_eq!(params.get("x"), Some("&;"));
    }

    #[test]
    fn paths_are_decoded_once() {
        assert_eq!(decode("/v1/kv/a%252Fb", false).unwrap(), "/v1/kv/a%2Fb");
        assert_eq!(decode("a+b", false).unwrap(), "a+b");
        assert_eq!(decode("%C3%A4", false).unwrap(), "ä");
        for broken in ["%", "%1", "%zz", "%ff", "%+1"] {
            assert_eq!(decode(broken, false), None, "{broken}");
        }
    }

    #[test]
    fn boolean_parameter_without_a_value_is_true() {
        assert!(Params::parse("passing").is_set("passing"));
        for (query, wanted) in [
            ("", Ok(false)),
            ("passing", Ok(true)),
            ("passing=1", Ok(true)),
            ("passing=False", Ok(false)),
            (
                "passing=x",
                Err(Error::bad_request("Invalid value for ?passing")),
            ),
        ] {
            assert_eq!(Params::parse(query).switch("passing"), wanted, "{query}");
        }
        assert!(Params::parse("passing=1").is_set("passing"));
        assert!(!Params::parse("passing=false").is_set("passing"));
        assert!(!Params::parse("").is_set("passing"));
    }
}
