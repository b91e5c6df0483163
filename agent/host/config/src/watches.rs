//! Watches in configuration files. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use super::Error;
use super::build::invalid;
use super::layer::{HttpHandlerLayer, Layer, WatchLayer};
use crate::watch::{Target, TargetError, Watched, state_warning};
use agent_types::Secret;
use agent_types::duration::GoDuration;

/// Time limit for the request of an HTTP handler that does not set `timeout`.
const HTTP_TIMEOUT: Duration = Duration::from_secs(10);

/// A watch. The agent runs its handler once at the start, and then whenever the watched data changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    /// Type, for messages.
    pub kind: String,
    /// The query. Keys `type`, `datacenter`, `stale`, `filter` and the type-specific keys.
    pub watched: Watched,
    /// Token for the query. Default: the agent's default token.
    pub token: Secret,
    /// The handler to run.
    pub handler: WatchHandler,
}

/// The handler of a watch, which receives the data as JSON.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchHandler {
    /// A shell command line. Key `handler`, deprecated by Consul.
    Script(String),
    /// A program and its arguments. Key `args`.
    Program(Vec<String>),
    /// An HTTP request. Block `http_handler_config`, with `handler_type = "http"`.
    Http(HttpHandler),
}

/// The request of an HTTP handler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpHandler {
    /// URL. Key `path`.
    pub url: String,
    /// The HTTP method. Default POST.
    pub method: String,
    /// Additional headers. Default none.
    pub header: BTreeMap<String, Vec<String>>,
    /// Time limit of the request. Default 10s.
    pub timeout: Duration,
    /// Whether to accept any certificate. Key `tls_skip_verify`. Default false.
    pub skip_verify: bool,
}

/// Why a watch is invalid.
#[derive(Debug, thiserror::Error)]
enum WatchError {
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error("{0} is not valid for this type of watch")]
    KeyNotAllowed(&'static str),
    #[error("Handler type '{0}' not recognized")]
    UnknownHandlerType(String),
    #[error("http_handler_config needs handler_type = \"http\"")]
    MissingHandlerType,
    #[error("Must define a watch handler")]
    NoHandler,
    #[error("Only one watch handler allowed")]
    SeveralHandlers,
    #[error("http_handler_config.path must be a URL with http:// or https://")]
    InvalidUrl,
}

pub(super) fn check(layer: &Layer, warnings: &mut Vec<String>) -> Result<Vec<Watch>, Error> {
    let watches = layer.watches.iter().enumerate().map(|(i, watch)| {
        let place = format!("watches (number {}, type {:?})", i + 1, text(&watch.kind));
        warnings.extend(state_warning(text(&watch.state)).map(|why| format!("{place}: {why}")));
        to_watch(watch).or_else(|why| invalid(format!("{place}: {why}")))
    });
    watches.collect()
}

fn text(value: &Option<String>) -> &str {
    value.as_deref().unwrap_or("")
}

fn to_watch(layer: &WatchLayer) -> Result<Watch, WatchError> {
    let kind = text(&layer.kind);
    let target = Target {
        kind,
        key: text(&layer.key),
        name: text(&layer.name),
        passing_only: layer.passingonly == Some(true),
        prefix: text(&layer.prefix),
        service: match kind {
            "agent_service" => text(&layer.service_id),
            _ => text(&layer.service),
        },
        state: text(&layer.state),
        tags: &layer.tag,
    };
    let mut watched = target.query()?;
    check_keys(layer, kind)?;
    for (name, value) in [("dc", &layer.datacenter), ("filter", &layer.filter)] {
        if !text(value).is_empty() {
            watched = watched.with(name, value.as_deref());
        }
    }
    if layer.stale == Some(true) {
        watched = watched.with("stale", None);
    }
    Ok(Watch {
        kind: kind.to_owned(),
        watched,
        token: Secret(text(&layer.token).to_owned()),
        handler: handler(layer)?,
    })
}

/// Refuses keys that have no meaning for the type.
fn check_keys(layer: &WatchLayer, kind: &str) -> Result<(), WatchError> {
    let allowed: &[&str] = match kind {
        "key" => &["key", "stale"],
        "keyprefix" => &["prefix", "stale"],
        "services" | "nodes" => &["filter", "stale"],
        "service" => &["filter", "passingonly", "service", "stale", "tag"],
        "checks" => &["filter", "service", "stale", "state"],
        "event" => &["name"],
        "connect_leaf" => &["service"],
        "agent_service" => &["service_id"],
        _ => &[],
    };
    for (key, is_set) in [
        ("filter", layer.filter.is_some()),
        ("key", layer.key.is_some()),
        ("name", layer.name.is_some()),
        ("passingonly", layer.passingonly.is_some()),
        ("prefix", layer.prefix.is_some()),
        ("service", layer.service.is_some()),
        ("service_id", layer.service_id.is_some()),
        ("stale", layer.stale.is_some()),
        ("state", layer.state.is_some()),
        ("tag", !layer.tag.is_empty()),
    ] {
        if is_set && !allowed.contains(&key) {
            return Err(WatchError::KeyNotAllowed(key));
        }
    }
    Ok(())
}

fn handler(layer: &WatchLayer) -> Result<WatchHandler, WatchError> {
    let is_http = match layer.handler_type.as_deref() {
        None | Some("" | "script") => false,
        Some("http") => true,
        Some(other) => return Err(WatchError::UnknownHandlerType(other.to_owned())),
    };
    let has_request = layer.http_handler_config != HttpHandlerLayer::default();
    match (text(&layer.handler), &layer.args[..], is_http) {
        ("", [], false) if has_request => Err(WatchError::MissingHandlerType),
        ("", [], false) => Err(WatchError::NoHandler),
        ("", [], true) => http_handler(&layer.http_handler_config).map(WatchHandler::Http),
        (script, [], false) => Ok(WatchHandler::Script(script.to_owned())),
        ("", args, false) => Ok(WatchHandler::Program(args.to_vec())),
        _ => Err(WatchError::SeveralHandlers),
    }
}

fn http_handler(layer: &HttpHandlerLayer) -> Result<HttpHandler, WatchError> {
    let url = text(&layer.path);
    match url::Url::parse(url) {
        Ok(parsed) if matches!(parsed.scheme(), "http" | "https") && parsed.has_host() => {}
        _ => return Err(WatchError::InvalidUrl),
    }
    let method = match text(&layer.method) {
        "" => "POST".to_owned(),
        method => method.to_uppercase(),
    };
    Ok(HttpHandler {
        url: url.to_owned(),
        method,
        header: layer.header.clone(),
        timeout: layer.timeout.map_or(HTTP_TIMEOUT, |GoDuration(time)| time),
        skip_verify: layer.tls_skip_verify == Some(true),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::load_text;
    use crate::tests::load_with;

    #[test]
    fn watches_are_parsed_from_consul_keys() {
        let text = r#"
            data_dir = "/d"
            watches = [
              { type = "key", key = "a/b", args = ["/bin/run", "x"], datacenter = "dc2", token = "secret", stale = true },
              { type = "agent_service", service_id = "web-1", handler = "run | me" }
            ]
            watches {
              type = "service"
              service = "web"
              tag = "v1"
              passingonly = true
              filter = "Service.Port == 80"
              handler_type = "http"
              http_handler_config {
                path = "https://127.0.0.1:9/hook"
                header { "X-One" = ["1", "2"] }
                timeout = "2s"
                tls_skip_verify = true
              }
            }
        "#;
        let watches = load_text("a.hcl", text).unwrap().config.watches;
        let urls: Vec<_> = watches.iter().map(|watch| watch.watched.url()).collect();
        assert_eq!(
            urls,
            [
                "/v1/kv/a/b?dc=dc2&stale",
                "/v1/agent/service/web-1",
                "/v1/health/service/web?tag=v1&passing=1&filter=Service.Port%20%3D%3D%2080",
            ]
        );
        assert_eq!(watches[0].token, Secret("secret".into()));
        let program = ["/bin/run", "x"].map(str::to_owned).to_vec();
        assert_eq!(watches[0].handler, WatchHandler::Program(program));
        assert_eq!(watches[1].handler, WatchHandler::Script("run | me".into()));
        let request = HttpHandler {
            url: "https://127.0.0.1:9/hook".into(),
            method: "POST".into(),
            header: [("X-One".into(), vec!["1".into(), "2".into()])].into(),
            timeout: Duration::from_secs(2),
            skip_verify: true,
        };
        assert_eq!(watches[2].handler, WatchHandler::Http(request));
    }

    #[test]
    fn error_for_an_invalid_watch_identifies_the_watch() {
        let nodes = r#"{"type": "nodes", "args": "x"}"#;
        for (watch, wanted) in [
            (r#""type": "zz""#, "Unsupported watch type: zz"),
            (
                r#""type": "key", "args": "x""#,
                "Must specify a single key to watch",
            ),
            (r#""type": "nodes""#, "Must define a watch handler"),
            (
                r#""type": "nodes", "args": "x", "handler": "y""#,
                "Only one watch handler allowed",
            ),
            (
                r#""type": "nodes", "args": "x", "key": "k""#,
                "key is not valid for this type of watch",
            ),
            (
                r#""type": "nodes", "handler_type": "zz""#,
                "Handler type 'zz' not recognized",
            ),
            (
                r#""type": "nodes", "http_handler_config": {"path": "http://a"}"#,
                "http_handler_config needs handler_type = \"http\"",
            ),
            (
                r#""type": "nodes", "handler_type": "http", "http_handler_config": {"path": "a:1"}"#,
                "http_handler_config.path must be a URL with http:// or https://",
            ),
        ] {
            let error = load_with(&format!(r#", "watches": [{nodes}, {{{watch}}}]"#)).unwrap_err();
            let error = error.to_string();
            assert!(error.contains(": watches (number 2, type "), "{error}");
            assert!(error.ends_with(wanted), "{error}");
        }
    }
}
