//! The target and the blocking query of a watch, shared by `agent watch` and the watches in configuration files.

use std::time::Duration;

use serde_json::Value;

use agent_client::{Client, Response, escape_path, query};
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
    /// Path of the API, without parameters.
    path: String,
    /// Parameters of the query.
    params: Vec<(&'static str, Option<String>)>,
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
        let required = |value: &str, name: &'static str| match value {
            "" => Err(TargetError::MissingParameter(name)),
            value => Ok(escape_path(value)),
        };
        let mut watched = Watched {
            path: String::new(),
            params: Vec::new(),
            is_single: self.kind == "key",
            has_keys: matches!(self.kind, "key" | "keyprefix"),
            has_events: self.kind == "event",
        };
        watched.path = match self.kind {
            "key" => format!("/v1/kv/{}", required(self.key, "key")?),
            "keyprefix" => {
                watched.params.push(("recurse", None));
                format!("/v1/kv/{}", required(self.prefix, "prefix")?)
            }
            "services" => "/v1/catalog/services".to_owned(),
            "nodes" => "/v1/catalog/nodes".to_owned(),
            "service" => {
                let tags = self.tags.iter().map(|tag| ("tag", Some(tag.clone())));
                watched.params.extend(tags);
                if self.passing_only {
                    watched.params.push(("passing", Some("1".to_owned())));
                }
                format!("/v1/health/service/{}", required(self.service, "service")?)
            }
            "checks" => match (self.service, self.state) {
                ("", "") => "/v1/health/state/any".to_owned(),
                ("", state) => format!("/v1/health/state/{}", escape_path(state)),
                (service, "") => format!("/v1/health/checks/{}", escape_path(service)),
                _ => return Err(TargetError::ServiceAndState),
            },
            "event" => {
                let name = Some(self.name).filter(|name| !name.is_empty());
                let name = name.map(|name| ("name", Some(name.to_owned())));
                watched.params.extend(name);
                "/v1/event/list".to_owned()
            }
            "connect_roots" => "/v1/agent/connect/ca/roots".to_owned(),
            "connect_leaf" => {
                let service = required(self.service, "service name")?;
                format!("/v1/agent/connect/ca/leaf/{service}")
            }
            "agent_service" => {
                let id = required(self.service, "service ID")?;
                format!("/v1/agent/service/{id}")
            }
            "" => return Err(TargetError::NoType),
            other => return Err(TargetError::UnknownType(other.to_owned())),
        };
        Ok(watched)
    }
}

impl Watched {
    /// Adds a parameter to the query.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: Option<String>) -> Self {
        self.params.push((name, value));
        self
    }

    /// The request path with the query's own parameters, followed by the parameters in `more`.
    pub fn url(&self, more: Vec<(&str, Option<&str>)>) -> String {
        let own = self.params.iter().map(|(n, v)| (*n, v.as_deref()));
        format!("{}{}", self.path, query(more.into_iter().chain(own)))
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
        let index = seen.index.to_string();
        // Rebind, so that the vector can also hold references to the local `index`.
        let mut all = params;
        if seen.index > 0 {
            all.extend([("index", Some(index.as_str())), ("wait", Some(WAIT))]);
        }
        if !seen.hash.is_empty() {
            all.extend([("hash", Some(seen.hash.as_str())), ("wait", Some(WAIT))]);
        }
        let path = self.url(all);
        loop {
            let response = client.get(&path).await?;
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
            let value: Value = serde_json::from_slice(&response.body)
                .map_err(|source| agent_client::Error::Decode { url: path, source })?;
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
