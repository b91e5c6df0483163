//! `/v1/session/`

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::time::Instant;
use uuid::Uuid;

use crate::blocking::{check_scope, read};
use crate::endpoint::Permission::CheckedByServer;
use crate::endpoint::{Endpoint, OtherParams, Selection, endpoint};
use crate::error::Error;
use crate::json;
use crate::request::Request;
use crate::response::Response;
use crate::{Context, Settings};
use agent_state::queries::{self, TypedQuery};
use agent_state::{Behavior, Command, Outcome, SERF_HEALTH, ServiceCheck, Session};
use agent_types::duration;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(PUT, "/v1/session/create", CheckedByServer, create),
    endpoint!(PUT, "/v1/session/destroy/", CheckedByServer, destroy),
    // Refusing a renewal for a parameter would lose a lock.
    endpoint!(PUT, "/v1/session/renew/", CheckedByServer, renew).other_params(OtherParams::Ignored),
    endpoint!(GET, "/v1/session/info/", CheckedByServer, info)
        .blocks_on(Selection::ByFilterOrToken),
    endpoint!(GET, "/v1/session/node/", CheckedByServer, list_of_node)
        .blocks_on(Selection::ByFilterOrToken),
    endpoint!(GET, "/v1/session/list", CheckedByServer, list).blocks_on(Selection::ByFilterOrToken),
];

/// The default lock delay: how long keys refuse new locks after their session was invalidated.
const LOCK_DELAY: Duration = Duration::from_secs(15);
/// Maximum TTL of a session.
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Smallest lock delay that is taken as nanoseconds. Smaller numbers are taken as seconds, as in Consul.
const LOCK_DELAY_NANOSECONDS_MIN: u64 = 1000;

/// Lock delays below this are treated as zero. Some client libraries replace 0 with the default delay, so their users ask for one
/// millisecond to free the lock immediately. The leader would take longer than that to end the delay.
const LOCK_DELAY_MIN: Duration = Duration::from_millis(10);

/// Fields of a new session that have no effect. Clients send the ID of a session that they have read.
const IGNORED_FIELDS: &[&str] = &["id", "token"];

/// Parses a session id; `None` if it is not a UUID in the usual form.
pub(crate) fn parse_id(text: &str) -> Option<Uuid> {
    // Accept only the hyphenated form, which is the form that the API returns.
    if text.len() != 36 {
        return None;
    }
    Uuid::try_parse(text).ok()
}

async fn create(context: &Context, request: &Request) -> Result<Response, Error> {
    let settings = context.settings();
    check_scope(&request.params)?;
    let body = request.json_body(settings).await?;
    let body: Creation = if body.is_empty() {
        Creation::default()
    } else {
        json::decode_strict(&body, IGNORED_FIELDS)?
    };

    if !body.datacenter.is_empty() && !body.datacenter.eq_ignore_ascii_case(context.datacenter()) {
        return Err(Error::bad_request(format!(
            "The field Datacenter does not select a datacenter: send the request with ?dc={}",
            body.datacenter
        )));
    }

    let session = body.into_session(settings, context.random().uuid())?;
    let session = Command::SessionCreate(Box::new(session));
    let id = match context.write(session).await? {
        Outcome::SessionId(id) => id,
        Outcome::Error { text, .. } => {
            return Err(Error::internal(format!("apply failed: {text}")));
        }
        _ => return Err(agent_node::Error::UNEXPECTED_RESPONSE.into()),
    };

    #[derive(Serialize)]
    struct Created {
        #[serde(rename = "ID")]
        id: Uuid,
    }

    Ok(context.json(&request.params, &Created { id }))
}

async fn destroy(context: &Context, request: &Request) -> Result<Response, Error> {
    check_scope(&request.params)?;
    // Treat a malformed ID like an unknown session: the request succeeds.
    if let Some(id) = parse_id(&request.name("Missing session")?) {
        context.apply(Command::SessionDestroy { id }).await?;
    }
    Ok(context.json(&request.params, &true))
}

/// Restarts the session's TTL.
async fn renew(context: &Context, request: &Request) -> Result<Response, Error> {
    let text = request.name("Missing session")?;
    let unknown = || Error::not_found(format!("Session id '{text}' not found"));
    check_scope(&request.params)?;
    let id = parse_id(&text).ok_or_else(unknown)?;
    let started = Instant::now();
    let session = context.node().renew_session(id).await?;
    let took = started.elapsed().as_secs_f64() * 1000.0;
    context.metrics().sample("session.renew", &[], took);
    let session = session.ok_or_else(unknown)?;
    Ok(context.json(&request.params, &[session]))
}

/// A list with the session, or an empty list.
async fn info(context: &Context, request: &Request) -> Result<Response, Error> {
    let text = request.name("Missing session")?;
    // A malformed ID becomes the nil UUID, which no session has, so it gets the same headers as an unknown session.
    let id = parse_id(&text).unwrap_or_default();
    let (session, headers) = read(context, &request.params, &queries::session(id)).await?;
    Ok(headers.add_to(context.json(&request.params, &session.as_slice())))
}

async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    list_of(context, request, queries::sessions()).await
}

/// The sessions of a node.
async fn list_of_node(context: &Context, request: &Request) -> Result<Response, Error> {
    let node = request.name("Missing node name")?;
    list_of(context, request, queries::node_sessions(node)).await
}

async fn list_of(
    context: &Context,
    request: &Request,
    query: TypedQuery<Vec<Arc<Session>>>,
) -> Result<Response, Error> {
    let (sessions, headers) = read(context, &request.params, &query).await?;
    Ok(headers.add_to(context.compact_json(&request.params, &sessions)))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Creation {
    /// Selects nothing, but must not contradict the request's datacenter.
    datacenter: String,
    name: String,
    node: String,
    lockdelay: Option<Value>,
    behavior: String,
    ttl: String,
    nodechecks: Option<Vec<String>>,
    /// The field of Consul before 1.7.
    checks: Option<Vec<String>>,
    servicechecks: Option<Vec<ServiceCheckBody>>,
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct ServiceCheckBody {
    id: String,
}

impl Creation {
    fn into_session(self, settings: &Settings, id: Uuid) -> Result<Session, Error> {
        let behavior = match self.behavior.as_str() {
            "" | "release" => Behavior::Release,
            "delete" => Behavior::Delete,
            other => {
                return Err(Error::internal(format!(
                    "Invalid Behavior setting '{other}'"
                )));
            }
        };
        check_ttl(&self.ttl, settings.session_ttl_min)?;
        let service_checks = self.servicechecks.map(|checks| {
            let checks = checks.into_iter();
            checks
                .map(|check| ServiceCheck {
                    id: check.id,
                    namespace: String::new(),
                })
                .collect()
        });
        Ok(Session {
            id,
            name: self.name,
            node: if self.node.is_empty() {
                settings.node_name.clone()
            } else {
                self.node
            },
            lock_delay: lock_delay(self.lockdelay.as_ref())?,
            behavior,
            ttl: self.ttl,
            node_checks: node_checks(self.nodechecks, self.checks),
            service_checks,
            create_index: 0,
            modify_index: 0,
        })
    }
}

/// Combines `NodeChecks` and the pre-1.7 `Checks` field into the checks that invalidate a session.
///
/// As in Consul, the checks in `Checks` are added to `NodeChecks`, which defaults to `serfHealth`. They do not replace that
/// default, so that a failed node's locks are released. An empty list in either field removes all checks.
fn node_checks(named: Option<Vec<String>>, old: Option<Vec<String>>) -> Vec<String> {
    let old = old.unwrap_or_else(|| vec![SERF_HEALTH.to_owned()]);
    if old.is_empty() {
        return old;
    }
    let mut checks = named.unwrap_or_else(|| vec![SERF_HEALTH.to_owned()]);
    // Ignore `Checks` if it has only `serfHealth`. That is its default value, and `NodeChecks` overrides the default.
    if !checks.is_empty() && old != [SERF_HEALTH] {
        for id in old {
            if !checks.contains(&id) {
                checks.push(id);
            }
        }
    }
    checks
}

fn check_ttl(ttl: &str, min: Duration) -> Result<(), Error> {
    if ttl.is_empty() {
        return Ok(());
    }
    let parsed = duration::parse(ttl)
        .map_err(|error| Error::internal(format!("Session TTL '{ttl}' invalid: {error}")))?;
    if parsed.is_zero() || (min..=TTL_MAX).contains(&parsed) {
        return Ok(());
    }
    Err(Error::internal(format!(
        "Invalid Session TTL '{}', must be between [{}={}]",
        parsed.as_nanos(),
        duration::print(min),
        duration::print(TTL_MAX)
    )))
}

/// Parses a lock delay to nanoseconds, from a Go duration or a number. Small numbers are seconds.
fn lock_delay(value: Option<&Value>) -> Result<u64, Error> {
    let failed = |reason: String| Error::bad_request(format!("Request decode failed: {reason}"));
    let nanoseconds = match value {
        None => return Ok(as_nanoseconds(LOCK_DELAY)),
        Some(Value::String(text)) => {
            as_nanoseconds(duration::parse(text).map_err(|error| failed(error.to_string()))?)
        }
        Some(Value::Number(number)) => {
            // Clients in dynamic languages send 15.0.
            let whole = number.as_f64().filter(|n| (0.0..9.2e18).contains(n));
            let number = number.as_u64().or(whole.map(|n| n as u64));
            number.ok_or_else(|| failed("LockDelay is out of range".into()))?
        }
        Some(_) => return Err(failed("LockDelay is neither a number nor a string".into())),
    };
    Ok(match nanoseconds {
        seconds if seconds < LOCK_DELAY_NANOSECONDS_MIN => seconds * 1_000_000_000,
        short if short < as_nanoseconds(LOCK_DELAY_MIN) => 0,
        nanoseconds => nanoseconds.min(json::NANOSECONDS_MAX),
    })
}

fn as_nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::settings;

    fn session(body: &str) -> Result<Session, Error> {
        let body: Creation = json::decode_strict(body.as_bytes(), &[])?;
        body.into_session(&settings(), Uuid::nil())
    }

    fn refused(body: &str) -> String {
        session(body).unwrap_err().text.into_owned()
    }

    #[test]
    fn session_defaults_to_the_local_node_serf_health_a_15s_lock_delay_and_release() {
        let session = session("{}").unwrap();
        assert_eq!(session.node, "a");
        assert_eq!(session.node_checks, ["serfHealth"]);
        assert_eq!(session.service_checks, None);
        assert_eq!(session.lock_delay, 15_000_000_000);
        assert_eq!(session.behavior, Behavior::Release);
        assert_eq!(session.ttl, "");
    }

    #[test]
    fn lock_delays_are_seconds_nanoseconds_or_go_durations() {
        let delay =
            |value: &str| session(&format!("{{\"LockDelay\":{value}}}")).map(|s| s.lock_delay);
        assert_eq!(delay("5"), Ok(5_000_000_000));
        assert_eq!(delay("999"), Ok(999_000_000_000));
        assert_eq!(delay("5.0"), Ok(5_000_000_000));
        assert_eq!(delay("20000000"), Ok(20_000_000));
        assert_eq!(delay("15000000000"), Ok(15_000_000_000));
        assert_eq!(delay("\"20s\""), Ok(20_000_000_000));
        assert_eq!(delay("\"90s\""), Ok(90_000_000_000));
        for none in ["0", "1000", "1000000", "\"0.001s\"", "\"1ms\""] {
            assert_eq!(delay(none), Ok(0), "{none}");
        }
        assert_eq!(
            delay("\"zz\"").unwrap_err().text,
            "Request decode failed: time: invalid duration \"zz\""
        );
        assert_eq!(
            delay("-1").unwrap_err().text,
            "Request decode failed: LockDelay is out of range"
        );
        assert_eq!(
            delay("true").unwrap_err().text,
            "Request decode failed: LockDelay is neither a number nor a string"
        );
    }

    #[test]
    fn session_checks_can_be_listed_explicitly_or_disabled() {
        let checks = |body: &str| session(body).unwrap().node_checks;
        assert!(checks(r#"{"NodeChecks":[]}"#).is_empty());
        assert!(checks(r#"{"Checks":[]}"#).is_empty());
        assert!(checks(r#"{"NodeChecks":[],"Checks":["a"]}"#).is_empty());
        assert_eq!(checks(r#"{"Checks":["a"]}"#), ["serfHealth", "a"]);
        assert_eq!(
            checks(r#"{"Checks":["serfHealth","a"]}"#),
            ["serfHealth", "a"]
        );
        assert_eq!(checks(r#"{"NodeChecks":["b"],"Checks":["a"]}"#), ["b", "a"]);
        assert_eq!(
            checks(r#"{"NodeChecks":["b"],"Checks":["serfHealth"]}"#),
            ["b"]
        );
        let session = session(r#"{"ServiceChecks":[{"ID":"service:web"}]}"#).unwrap();
        assert_eq!(session.node_checks, ["serfHealth"]);
        assert_eq!(session.service_checks.unwrap()[0].id, "service:web");
    }

    #[test]
    fn invalid_settings_are_refused_with_consuls_messages() {
        assert_eq!(
            refused(r#"{"Behavior":"zz"}"#),
            "Invalid Behavior setting 'zz'"
        );
        assert_eq!(
            refused(r#"{"TTL":"5s"}"#),
            "Invalid Session TTL '5000000000', must be between [10s=24h0m0s]"
        );
        assert_eq!(
            refused(r#"{"TTL":"25h"}"#),
            "Invalid Session TTL '90000000000000', must be between [10s=24h0m0s]"
        );
        assert_eq!(
            refused(r#"{"TTL":"zz"}"#),
            "Session TTL 'zz' invalid: time: invalid duration \"zz\""
        );
        for good in ["10s", "24h", "0", ""] {
            session(&format!("{{\"TTL\":\"{good}\"}}")).unwrap();
        }
    }

    #[test]
    fn only_hyphenated_uuids_are_session_ids() {
        assert!(parse_id("00000000-0000-0000-0000-000000000001").is_some());
        for other in [
            "",
            "bad",
            "00000000000000000000000000000001",
            "{00000000-0000-0000-0000-000000000001}",
        ] {
            assert_eq!(parse_id(other), None, "{other}");
        }
    }
}
