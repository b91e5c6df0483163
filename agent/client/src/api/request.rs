//! Describes an API request as a value, independently of how it is sent.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::query;
use crate::{Client, Error, Response, Stream};

/// A query parameter. Without a value, it is sent as a bare name.
pub type Param<'a> = (&'a str, Option<&'a str>);

/// A request whose successful response is the JSON of a `T`.
///
/// Query parameters are sent in the order in which they are added. `Debug` omits the body, which may contain secrets.
#[must_use = "a request does nothing until it is sent"]
pub struct Request<T = Unparsed> {
    /// HTTP method.
    pub method: Method,
    /// Path and query, escaped.
    pub path: String,
    /// The body; empty if there is none.
    pub body: Bytes,
    response: PhantomData<fn() -> T>,
}

/// Marks a [`Request`] whose response is empty, a stream, or not JSON.
#[derive(Debug)]
pub enum Unparsed {}

impl<T> Request<T> {
    pub(super) fn new(method: Method, path: impl Into<String>) -> Self {
        Self {
            method,
            path: path.into(),
            body: Bytes::new(),
            response: PhantomData,
        }
    }

    pub(super) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path)
    }

    pub(super) fn put(path: impl Into<String>) -> Self {
        Self::new(Method::PUT, path)
    }

    pub(super) fn post(path: impl Into<String>) -> Self {
        Self::new(Method::POST, path)
    }

    pub(super) fn delete(path: impl Into<String>) -> Self {
        Self::new(Method::DELETE, path)
    }

    pub(super) fn with_body(mut self, body: impl Into<Bytes>) -> Self {
        self.body = body.into();
        self
    }

    pub(super) fn with_json(self, body: &impl Serialize) -> Self {
        let json = serde_json::to_vec(body).expect("request bodies have only string keys");
        self.with_body(json)
    }

    /// Adds query parameters.
    pub fn params<'a>(mut self, params: impl IntoIterator<Item = Param<'a>>) -> Self {
        let added = query(params);
        match added.strip_prefix('?') {
            Some(pairs) if self.path.contains('?') => {
                self.path.push('&');
                self.path.push_str(pairs);
            }
            _ => self.path.push_str(&added),
        }
        self
    }

    /// Adds the query parameter `name=value`.
    pub fn param(self, name: &str, value: &str) -> Self {
        self.params([(name, Some(value))])
    }

    /// Adds a query parameter without a value.
    pub fn flag(self, name: &str) -> Self {
        self.params([(name, None)])
    }

    /// Lets any server respond, even without a leader.
    pub fn stale(self) -> Self {
        self.flag("stale")
    }

    /// Makes the leader confirm its leadership before it responds.
    pub fn consistent(self) -> Self {
        self.flag("consistent")
    }

    /// Sends the request to another datacenter.
    pub fn datacenter(self, name: &str) -> Self {
        self.param("dc", name)
    }

    /// Selects results with a filter expression.
    pub fn filter(self, expression: &str) -> Self {
        self.param("filter", expression)
    }

    /// Writes only if the object has this modify index. With 0, writes only if the object does not exist.
    pub fn cas(self, modify_index: u64) -> Self {
        self.param("cas", &modify_index.to_string())
    }

    /// Makes this a blocking query: it returns when the result's index exceeds `index`, or after `wait` (such as `10s`).
    pub fn blocking(self, index: u64, wait: &str) -> Self {
        self.param("index", &index.to_string()).param("wait", wait)
    }

    /// Changes the type of the response, for example to [`serde_json::Value`] to keep the server's JSON unchanged.
    pub fn returning<U>(self) -> Request<U> {
        Request::new(self.method, self.path).with_body(self.body)
    }
}

impl<T: DeserializeOwned> Request<T> {
    /// Parses the body of a successful response to this request.
    ///
    /// # Errors
    /// The body is not the JSON of a `T`.
    pub fn parse(&self, body: &[u8]) -> serde_json::Result<T> {
        serde_json::from_slice(body)
    }
}

// The following traits are implemented by hand, because deriving them would require `T` to implement them too.
impl<T> Clone for Request<T> {
    fn clone(&self) -> Self {
        Self::new(self.method.clone(), self.path.clone()).with_body(self.body.clone())
    }
}

impl<T> PartialEq for Request<T> {
    fn eq(&self, other: &Self) -> bool {
        self.method == other.method && self.path == other.path && self.body == other.body
    }
}

impl<T> Eq for Request<T> {}

impl<T> fmt::Debug for Request<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.method, self.path)
    }
}

impl Client {
    /// Sends a request and parses the body of a 2xx response.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn send<T: DeserializeOwned>(&self, request: &Request<T>) -> Result<T, Error> {
        let response = self.execute(request).await?;
        self.decode(&request.path, &response)
    }

    /// Like [`Client::send`], but returns `None` for a 404.
    ///
    /// # Errors
    /// Any [`Error`].
    pub async fn find<T: DeserializeOwned>(
        &self,
        request: &Request<T>,
    ) -> Result<Option<T>, Error> {
        let response = self.response_to(request).await?;
        if response.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }

        self.decode(&request.path, &response.success()?).map(Some)
    }

    /// Sends a request and returns a 2xx response without parsing it.
    ///
    /// # Errors
    /// Any error except [`Error::Decode`].
    pub async fn execute<T>(&self, request: &Request<T>) -> Result<Response, Error> {
        self.response_to(request).await?.success()
    }

    /// Sends a request and returns the response, whatever its status.
    ///
    /// # Errors
    /// As [`Client::get`].
    pub async fn response_to<T>(&self, request: &Request<T>) -> Result<Response, Error> {
        self.request(request.method.clone(), &request.path, request.body.clone())
            .await
    }

    /// Sends a GET request and streams the response.
    ///
    /// # Errors
    /// As [`Client::stream`].
    pub async fn follow<T>(&self, request: &Request<T>) -> Result<Stream, Error> {
        debug_assert_eq!(request.method, Method::GET);
        self.stream(&request.path).await
    }
}

#[cfg(test)]
mod tests {
    use crate::api::{acl, catalog, kv, session};

    #[test]
    fn parameters_are_escaped_and_keep_their_order() {
        let request = kv::list("a b/").params([]).consistent().blocking(7, "10s");
        assert_eq!(
            request.path,
            "/v1/kv/a%20b/?recurse&consistent&index=7&wait=10s"
        );

        let request = catalog::nodes().params([]).stale().filter("Node == a");
        assert_eq!(
            request.path,
            "/v1/catalog/nodes?stale&filter=Node%20%3D%3D%20a"
        );
    }

    #[test]
    fn slashes_in_a_node_name_are_escaped() {
        assert_eq!(catalog::node("a/b").path, "/v1/catalog/node/a%2Fb");
    }

    #[test]
    fn a_new_session_has_only_the_fields_that_were_set() {
        let request = session::create(&session::NewSession::named("a").ttl("10s"));
        assert_eq!(request.body, r#"{"Name":"a","TTL":"10s"}"#);
    }

    #[test]
    fn debug_output_omits_the_body() {
        let request = acl::bootstrap(Some("secret"));
        assert_eq!(format!("{request:?}"), "PUT /v1/acl/bootstrap");
    }
}
