//! The target and the blocking query of a watch, shared by `agent watch` and the watches in configuration files.

use std::time::Duration;

use serde_json::Value;

use agent_client::api::{self, Request};
use agent_client::{Client, Response};
use agent_state::CheckStatus;
use agent_types::event;

/// How long a blocking query waits.
const WAIT: &str = "300s";

/// Client timeout of a blocking query. It is longer than the wait time, because the server adds jitter to that time.
pub const TIME_MAX: Duration = Duration::from_secs(360);

/// Initial delay of the exponential backoff after a failure.
pub const RETRY: Duration = Duration::from_secs(5);
/// Maximum delay of the backoff that starts at [`RETRY`].
pub const RETRY_MAX: Duration = Duration::from_secs(180);

/// The parameters of a watch. An empty string means unset.
#[derive(Debug, Clone, Copy, Default)]
pub struct Target<'a> {
    /// `key`, `keyprefix`, `services`, `nodes`, `service`, `checks`, `event`, `connect_roots`, `connect_leaf` or
    /// `agent_service`.
    pub kind: &'a str,
    /// Key, for `key`.
    pub key: &'a str,
    /// Name of the event, for `event`.
    pub name: &'a str,
    /// Whether only instances with passing checks count, for `service`.
    pub passing_only: bool,
    /// Prefix of the keys, for `keyprefix`.
    pub prefix: &'a str,
    /// Name of the service, or its id for `agent_service`.
    pub service: &'a str,
    /// State of the checks, for `checks`.
    pub state: &'a str,
    /// Tags of the instances, for `service`.
    pub tags: &'a [String],
}

/// Why the parameters of a watch are invalid. The texts are Consul's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TargetError {
    /// The type is not set.
    #[error("Watch type must be specified")]
    NoType,
    /// The type is unknown.
    #[error("Unsupported watch type: {0}")]
    UnknownType(String),
    /// The type requires this parameter.
    #[error("Must specify a single {0} to watch")]
    MissingParameter(&'static str),
    /// A watch of checks has both a service and a state.
    #[error("Cannot specify service and state")]
    ServiceAndState,
}

/// The query of a watch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watched {
    /// The request, without the parameters that make it block.
    request: Request<Value>,
    /// Whether the response is a list with one element, which is the watched data.
    is_single: bool,
    /// Whether the response is a list of keys.
    has_keys: bool,
    /// Whether the response is a list of events, of which only the new ones are passed to the handler.
    has_events: bool,
}

/// Identifies the last response of a watch: by its index, or by its content hash for the type `agent_service`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Seen {
    /// `X-Consul-Index`.
    pub index: u64,
    /// `X-Consul-ContentHash`.
    pub hash: String,
}

/// Returns a warning if `state` is not a valid check state, because such a watch would never fire.
pub fn state_warning(state: &str) -> Option<String> {
    let is_known = matches!(state, "" | "any") || CheckStatus::parse(state).is_some();
    (!is_known)
        .then(|| format!("no check has the state {state:?}: use passing, warning, critical or any"))
}

impl Target<'_> {
    /// The query for this target.
    ///
    /// # Errors
    /// A parameter is missing, or contradicts another.
    pub fn query(&self) -> Result<Watched, TargetError> {
        Ok(Watched {
            request: self.request()?,
            is_single: self.kind == "key",
            has_keys: matches!(self.kind, "key" | "keyprefix"),
            has_events: self.kind == "event",
        })
    }

    fn request(&self) -> Result<Request<Value>, TargetError> {
        Ok(match self.kind {
            "key" => api::kv::get(required(self.key, "key")?).returning(),
            "keyprefix" => api::kv::list(required(self.prefix, "prefix")?).returning(),
            "services" => api::catalog::services().returning(),
            "nodes" => api::catalog::nodes().returning(),
            "service" => {
                let tags = self.tags.iter().map(|tag| ("tag", Some(tag.as_str())));
                let request = api::health::service(required(self.service, "service")?).params(tags);
                if self.passing_only {
                    request.param("passing", "1")
                } else {
                    request
                }
            }
            "checks" => match (self.service, self.state) {
                ("", "") => api::health::state("any"),
                ("", state) => api::health::state(state),
                (service, "") => api::health::checks(service),
                _ => return Err(TargetError::ServiceAndState),
            },
            "event" if self.name.is_empty() => api::event::list(),
            "event" => api::event::list().param("name", self.name),
            "connect_roots" => api::connect::agent_ca_roots(),
            "connect_leaf" => api::connect::leaf(required(self.service, "service name")?),
            "agent_service" => {
                api::service::read(required(self.service, "service ID")?).returning()
            }
            "" => return Err(TargetError::NoType),
            other => return Err(TargetError::UnknownType(other.to_owned())),
        })
    }
}

/// Returns the value of a parameter that must be set.
fn required<'a>(value: &'a str, name: &'static str) -> Result<&'a str, TargetError> {
    match value {
        "" => Err(TargetError::MissingParameter(name)),
        value => Ok(value),
    }
}

impl Watched {
    /// Adds a parameter to the query.
    #[must_use]
    pub fn with(mut self, name: &str, value: Option<&str>) -> Self {
        self.request = self.request.params([(name, value)]);
        self
    }

    /// The request path with the query's own parameters.
    pub fn url(&self) -> &str {
        &self.request.path
    }

    /// Waits for data that is newer than `seen`. `params` are added to the query.
    ///
    /// # Errors
    /// The query failed.
    pub async fn look(
        &self,
        client: &Client,
        params: Vec<(&str, Option<&str>)>,
        seen: &Seen,
    ) -> Result<(Value, Seen), agent_client::Error> {
        let mut request = self.request.clone().params(params);
        if seen.index > 0 {
            request = request.blocking(seen.index, WAIT);
        }
        if !seen.hash.is_empty() {
            request = request.param("hash", &seen.hash).param("wait", WAIT);
        }

        loop {
            let response = client.response_to(&request).await?;
            let next = Seen {
                index: response.index().unwrap_or(0),
                hash: response.content_hash().unwrap_or_default().to_owned(),
            };
            if self.has_events && seen.index > 0 && next.index == seen.index {
                // The blocking query timed out without a new event.
                continue;
            }
            // A missing key is a valid result.
            if response.status.as_u16() == 404 && response.body.is_empty() {
                return Ok((Value::Null, next));
            }
            let response = Response::success(response)?;
            let value: Value = serde_json::from_slice(&response.body).map_err(|source| {
                agent_client::Error::Decode {
                    url: request.path,
                    source,
                }
            })?;
            return Ok((self.selected(value, seen), next));
        }
    }

    /// Extracts the part of a response that is passed to the handler.
    fn selected(&self, mut value: Value, seen: &Seen) -> Value {
        if self.has_keys {
            // The API omits an empty `Session`, but Consul passes it to handlers.
            let keys = value.as_array_mut().into_iter().flatten();
            for key in keys.filter_map(Value::as_object_mut) {
                key.entry("Session").or_insert_with(|| "".into());
            }
        }
        match value {
            Value::Array(mut list) if self.is_single => list.pop().unwrap_or(Value::Null),
            Value::Array(mut list) if self.has_events => {
                let is_last_seen = |event: &Value| {
                    let id = event["ID"].as_str().and_then(|id| id.parse().ok());
                    id.is_some_and(|id| event::index_of(id) == seen.index)
                };
                if let Some(at) = list.iter().position(is_last_seen) {
                    list.drain(..=at);
                }
                Value::Array(list)
            }
            value => value,
        }
    }

    /// Forgets the index after an error: the next response may come from a new cluster, whose indexes are lower.
    pub fn reset(&self, seen: &mut Seen) {
        if !self.has_events {
            *seen = Seen::default();
        }
    }

    /// Whether the index went backwards from `seen` to `next`, as after a snapshot restore. Always false for events, whose index
    /// is not a counter.
    pub fn has_restarted(&self, seen: &Seen, next: &Seen) -> bool {
        !self.has_events && next.index < seen.index
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn handler_receives_only_new_events() {
        let target = Target {
            kind: "event",
            ..Target::default()
        };
        let watched = target.query().unwrap();
        let first = json!({"ID": "00000000-0000-0003-0000-000000000004"});
        let second = json!({"ID": "00000000-0000-0005-0000-000000000006"});
        let select = |index| {
            let seen = Seen {
                index,
                ..Seen::default()
            };
            watched.selected(json!([first, second]), &seen)
        };
        assert_eq!(select(0), json!([first, second]));
        assert_eq!(select(7), json!([second]));
        // The last seen event is no longer in the list.
        assert_eq!(select(9), json!([first, second]));
    }

    #[test]
    fn watch_restarts_when_the_index_goes_backwards_except_for_event_watches() {
        let seen = |index| Seen {
            index,
            ..Seen::default()
        };
        for (kind, wanted) in [("nodes", true), ("event", false)] {
            let target = Target {
                kind,
                ..Target::default()
            };
            let watched = target.query().unwrap();
            assert_eq!(watched.has_restarted(&seen(7), &seen(3)), wanted);
            assert!(!watched.has_restarted(&seen(3), &seen(7)));
            let mut after_error = seen(7);
            watched.reset(&mut after_error);
            assert_eq!(after_error == seen(0), wanted);
        }
    }

    #[test]
    fn handler_receives_a_session_field_for_every_watched_key() {
        let select = |kind, response| {
            let target = Target {
                kind,
                key: "a",
                prefix: "a",
                ..Target::default()
            };
            target.query().unwrap().selected(response, &Seen::default())
        };
        assert_eq!(select("key", json!([{}])), json!({"Session": ""}));
        assert_eq!(
            select("keyprefix", json!([{}, {"Session": "s"}])),
            json!([{"Session": ""}, {"Session": "s"}])
        );
        assert_eq!(select("nodes", json!([{}])), json!([{}]));
    }
}
