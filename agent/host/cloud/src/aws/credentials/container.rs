//! Credentials from an HTTP endpoint of the container. EKS Pod Identity has one on each node, and sets the variables in
//! the pod.

use std::net::{Ipv4Addr, Ipv6Addr};

use hyper::Method;
use hyper::header::HeaderValue;
use serde::Deserialize;
use url::{Host, Url};

use super::{Issued, Temporary};
use crate::Variables;
use crate::api::{self, ask, http_url, read_token, refusal, server};
use crate::retries::Retries;
use crate::transport::{Answer, NoAnswer, Transport};

/// Variable with the URL of the endpoint.
const URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
/// Variable with a path on the ECS endpoint.
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
/// Variables with the authorization token for the endpoint. The file takes precedence.
const TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";
const TOKEN_FILE: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE";

/// Link-local address of the endpoint on ECS.
const ECS: Ipv4Addr = Ipv4Addr::new(169, 254, 170, 2);
/// Link-local addresses of the endpoints on ECS and EKS.
const LINK_LOCAL_V4: [Ipv4Addr; 2] = [ECS, Ipv4Addr::new(169, 254, 170, 23)];
const LINK_LOCAL_V6: Ipv6Addr = Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x23);

/// Why the endpoint gives no credentials.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "{variable} points to {server}: without https, only this machine and the addresses of ECS and EKS are allowed"
    )]
    NotAllowed {
        variable: &'static str,
        server: String,
    },
    #[error("no credentials from {variable}: {source}")]
    Read {
        variable: &'static str,
        source: Box<Error>,
    },
    #[error("cannot read the token in {place}: {source}")]
    ReadToken { place: String, source: api::Error },
    #[error(
        "{place} has characters that are invalid in an HTTP header: check that it contains the token"
    )]
    InvalidToken { place: String },
    #[error(transparent)]
    Request(#[from] api::Error),
    #[error(
        "the answer of {server} is not JSON with AccessKeyId, SecretAccessKey, Token and Expiration"
    )]
    Decode { server: String },
}

/// An endpoint that issues credentials.
pub(super) struct ContainerEndpoint {
    /// The environment variable that specifies the endpoint.
    pub(super) variable: &'static str,
    url: Url,
    token: Token,
}

enum Token {
    None,
    Text(String),
    File(String),
}

/// The body of an error response in JSON.
#[derive(Deserialize)]
struct Refused {
    #[serde(alias = "Code")]
    code: Option<String>,
    #[serde(alias = "Message")]
    message: Option<String>,
}

impl ContainerEndpoint {
    /// Reads the settings. `None` if no endpoint is set.
    pub(super) fn new(env: Variables<'_>) -> Result<Option<Self>, Error> {
        // As in Amazon's SDKs, the path on ECS takes precedence.
        let on_ecs = env(RELATIVE_URI);
        let on_ecs = on_ecs.map(|path| (RELATIVE_URI, format!("http://{ECS}{path}")));
        let Some((variable, text)) = on_ecs.or_else(|| Some((URI, env(URI)?))) else {
            return Ok(None);
        };
        let url = http_url(variable, &text)?;
        if !is_allowed(&url) {
            return Err(Error::NotAllowed {
                variable,
                server: server(&url),
            });
        }
        let token = match (env(TOKEN_FILE), env(TOKEN)) {
            (Some(file), _) => Token::File(file),
            (None, Some(text)) => Token::Text(text),
            (None, None) => Token::None,
        };
        Ok(Some(Self {
            variable,
            url,
            token,
        }))
    }

    /// Gets credentials.
    pub(super) async fn read(
        &self,
        transport: &Transport,
        retries: &Retries,
    ) -> Result<Temporary, Error> {
        let answer = retries.run(|| self.send(transport)).await;
        let issued = answer
            .map_err(|error| Error::Request(error.into()))
            .and_then(|answer| self.issued(&answer));
        issued.map_err(|error| Error::Read {
            variable: self.variable,
            source: Box::new(error),
        })
    }

    async fn send(&self, transport: &Transport) -> Result<Answer, NoAnswer> {
        let token = self
            .current_token()
            .map_err(NoAnswer::without_credentials)?;
        let header = token.iter().map(|token| ("authorization", token.clone()));
        let headers: Vec<_> = header.collect();
        let token = token.as_deref();
        ask(
            transport,
            Method::GET,
            &self.url,
            &headers,
            String::new(),
            token,
        )
        .await
    }

    fn current_token(&self) -> Result<Option<String>, Error> {
        let (token, place) = match &self.token {
            Token::None => return Ok(None),
            Token::Text(text) => (text.clone(), TOKEN.to_owned()),
            Token::File(file) => {
                let place = format!("{file} ({TOKEN_FILE})");
                let token = read_token(file).map_err(|source| Error::ReadToken {
                    place: place.clone(),
                    source,
                })?;
                (token, place)
            }
        };
        match HeaderValue::from_str(&token) {
            Ok(_) => Ok(Some(token)),
            Err(_) => Err(Error::InvalidToken { place }),
        }
    }

    fn issued(&self, answer: &Answer) -> Result<Temporary, Error> {
        if !answer.status.is_success() {
            let body = String::from_utf8_lossy(&answer.body);
            let (code, message) = match serde_json::from_str(&body) {
                Ok(Refused { code, message }) => (code, message),
                Err(_) => (None, Some(body.into_owned())),
            };
            let code = code.as_deref();
            let message = message.as_deref();
            return Err(refusal(&self.url, answer, code, message).into());
        }
        // Drop the parser's error, because it could quote a secret.
        let issued: Issued = serde_json::from_slice(&answer.body).map_err(|_| Error::Decode {
            server: server(&self.url),
        })?;
        Ok(issued.into())
    }
}

/// Whether the token and the credentials may be exchanged with this URL. The rules are those of Amazon's SDKs, except that host
/// names other than `localhost` are rejected without being resolved.
fn is_allowed(url: &Url) -> bool {
    match (url.scheme(), url.host()) {
        ("https", Some(_)) => true,
        ("http", Some(Host::Domain(name))) => name == "localhost",
        ("http", Some(Host::Ipv4(ip))) => ip.is_loopback() || LINK_LOCAL_V4.contains(&ip),
        ("http", Some(Host::Ipv6(ip))) => ip.is_loopback() || ip == LINK_LOCAL_V6,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_allowed_only_for_loopback_and_the_ecs_and_eks_addresses() {
        for (url, allowed) in [
            ("http://169.254.170.23/v1/credentials", true),
            ("http://[fd00:ec2::23]/v1/credentials", true),
            ("http://169.254.170.2/v2/credentials", true),
            ("http://127.0.0.1:8080/", true),
            ("http://127.9.9.9/", true),
            ("http://[::1]:8080/", true),
            ("http://localhost:8080/", true),
            ("https://credentials.example.org/", true),
            ("https://192.0.2.1/", true),
            ("http://192.0.2.1/", false),
            // The instance metadata service is not a container endpoint.
            ("http://169.254.169.254/latest/", false),
            ("http://169.254.170.24/", false),
            ("http://[fd00:ec2::254]/", false),
            ("http://[::ffff:192.0.2.1]/", false),
            ("http://localhost.example.org/", false),
            ("http://127.0.0.1.example.org/", false),
            ("http://127.0.0.1@example.org/", false),
            ("ftp://127.0.0.1/", false),
            ("file:///credentials", false),
        ] {
            let parsed = Url::parse(url).expect(url);
            assert_eq!(is_allowed(&parsed), allowed, "{url}");
        }
    }
}
