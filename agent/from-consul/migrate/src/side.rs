//! The clusters that are copied from and to.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use agent_client::{Client, Response};
use agent_env::Random;
use hyper::StatusCode;
use serde::de::DeserializeOwned;

use crate::Error;
use crate::request::Request;
use crate::retry::{Cause, OUTAGE_TIME_MAX, UNCLEAR_TIME_MAX, Verdict, judge, until_final};

/// One of the two clusters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// The source cluster, which is never modified.
    Old,
    /// The target cluster, which receives the copy.
    New,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Side::Old => "the old cluster (-from)",
            Side::New => "the new cluster (-to)",
        })
    }
}

/// A cluster that can only be read: the client inside sends nothing but GET.
#[derive(Clone)]
pub struct ReadOnly {
    client: Client,
    side: Side,
    random: Arc<dyn Random>,
}

impl ReadOnly {
    /// The cluster that this client reaches.
    pub fn new(client: Client, side: Side, random: Arc<dyn Random>) -> Self {
        Self {
            client,
            side,
            random,
        }
    }

    pub(crate) fn side(&self) -> Side {
        self.side
    }

    pub(crate) fn random(&self) -> &dyn Random {
        &*self.random
    }

    /// Sends a GET request and returns the response, whatever its status. Retries during outages.
    pub(crate) async fn get(&self, path: &str) -> Result<Response, Error> {
        self.get_within(path, OUTAGE_TIME_MAX).await
    }

    /// Sends a GET request without retries and returns the response, whatever its status.
    pub(crate) async fn get_once(&self, path: &str) -> Result<Response, Error> {
        let response = self.client.get(path).await;
        response.map_err(|source| self.failed(path, source))
    }

    /// Whether the agent is HashiCorp Consul, which has no `/v1/agent/ready` endpoint.
    pub(crate) async fn is_consul(&self) -> Result<bool, Error> {
        Ok(self.get_once("/v1/agent/ready").await?.status == StatusCode::NOT_FOUND)
    }

    /// As [`ReadOnly::get`], with another limit for outages.
    pub(crate) async fn get_within(
        &self,
        path: &str,
        outage_max: Duration,
    ) -> Result<Response, Error> {
        let get = || self.client.get(path);
        let result = until_final(&*self.random, outage_max, UNCLEAR_TIME_MAX, get).await;
        let response = result.map_err(|source| self.failed(path, source))?;
        if response
            .headers
            .contains_key("x-consul-results-filtered-by-acls")
        {
            // Fail, because a partial copy would look complete.
            Err(Error::Filtered {
                side: self.side,
                path: path.to_owned(),
            })
        } else {
            Ok(response)
        }
    }

    /// As [`ReadOnly::get`]; `None` if the answer has more than `bytes_max`.
    pub(crate) async fn get_small(
        &self,
        path: &str,
        bytes_max: usize,
    ) -> Result<Option<Response>, Error> {
        let small = Self {
            client: self.client.with_answer_bytes_max(bytes_max),
            ..self.clone()
        };
        match small.get(path).await {
            Ok(response) => Ok(Some(response)),
            Err(Error::Read { source, .. }) if Cause::of(&source) == Cause::TooLarge => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Runs a blocking query that waits up to 30 seconds for the index to change, and returns the current index.
    pub(crate) async fn next_index(&self, path: &str, index: u64) -> Result<u64, Error> {
        let join = if path.contains('?') { '&' } else { '?' };
        let path = format!("{path}{join}index={index}&wait=30s");
        let response = self.client.get(&path).await;
        let response = response.map_err(|source| self.failed(&path, source))?;
        // The KV store answers with 404 as long as it is empty.
        if response.status == StatusCode::NOT_FOUND {
            return Ok(response.index().unwrap_or(0));
        }
        let response = (response.success()).map_err(|source| self.failed(&path, source))?;
        Ok(response.index().unwrap_or(0))
    }

    /// The JSON of a 2xx answer, and its index.
    pub(crate) async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<(T, u64), Error> {
        let response = self.get(path).await?;
        self.decode(path, response)
    }

    /// Like [`ReadOnly::json`], for a response that has already been received.
    pub(crate) fn decode<T: DeserializeOwned>(
        &self,
        path: &str,
        response: Response,
    ) -> Result<(T, u64), Error> {
        let index = response.index().unwrap_or(0);
        let response = (response.success()).map_err(|source| self.failed(path, source))?;
        let value = serde_json::from_slice(&response.body).map_err(|source| Error::Decode {
            side: self.side,
            path: path.to_owned(),
            source,
        })?;
        Ok((value, index))
    }

    fn failed(&self, path: &str, source: agent_client::Error) -> Error {
        Error::Read {
            side: self.side,
            path: path.to_owned(),
            source: Box::new(source),
        }
    }
}

/// The cluster that receives the copy.
pub struct Target {
    client: Client,
    reader: ReadOnly,
}

/// Why a write failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) reason: String,
    /// Whether the write may succeed once the cluster has recovered.
    pub(crate) is_outage: bool,
}

impl Refusal {
    /// A permanent rejection, which retries cannot fix.
    pub(crate) fn lasting(reason: String) -> Self {
        let is_outage = false;
        Self { reason, is_outage }
    }
}

impl Target {
    /// The cluster that this client reaches.
    pub fn new(client: Client, random: Arc<dyn Random>) -> Self {
        Self {
            reader: ReadOnly::new(client.clone(), Side::New, random),
            client,
        }
    }

    /// The same cluster, for reading.
    pub(crate) fn reader(&self) -> &ReadOnly {
        &self.reader
    }

    /// Sends a write, and retries it during an outage if that is safe.
    pub(crate) async fn send(&self, request: &Request) -> Result<Response, Refusal> {
        let outage_max = if request.is_repeatable {
            OUTAGE_TIME_MAX
        } else {
            Duration::ZERO
        };
        let send = || {
            let method = request.method.clone();
            let body = request.body.clone();
            self.client.request(method, &request.path, body.into())
        };
        // Other errors are not retried here: the write may depend on other writes, so the caller retries it later.
        let result = until_final(self.reader.random(), outage_max, Duration::ZERO, send).await;
        let is_outage = judge(&result) == Verdict::Outage;
        let result = result.and_then(Response::success);
        result.map_err(|error| Refusal {
            reason: match error {
                agent_client::Error::Status { body, .. } if !body.is_empty() => body,
                error => error.to_string(),
            },
            is_outage,
        })
    }
}
