//! Lists and watches across namespaces, for tests that run the controllers as `operator run` does.
//!
//! Label selectors are ignored. An edit of an object is an event only if it has a new resource version.

use std::io::{Error, ErrorKind};
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::StreamBody;
use hyper::body::Frame;
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};

use super::api::{ok, parameter, refuse};
use super::{FakeKube, Objects, PLACE};

type Chunk = Result<Frame<Bytes>, Error>;

/// How watches break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Break {
    /// The connections are reset.
    Reset,
    /// The watches end with 410 Gone.
    Expired,
    /// The connections are reset, and new connections are refused.
    Outage,
    /// The watches end, and new lists and watches are refused with this status.
    Refused(StatusCode),
}

/// An API server with watches. Clones share the same server.
#[derive(Clone)]
pub(crate) struct Watched(Arc<Mutex<Server>>);

pub(crate) struct Server {
    platform: FakeKube,
    /// Method and path of all requests, except those of watches.
    pub(crate) requests: Vec<String>,
    /// Number of lists and watches that were requested.
    pub(crate) attempts: usize,
    published: Objects,
    /// Resource version, plural and event.
    history: Vec<(u64, String, Value)>,
    /// The oldest version from which a watch can start.
    oldest: u64,
    open: Vec<(String, UnboundedSender<Chunk>)>,
    /// The current fault, and the prefix of the plurals that it affects.
    fault: Option<(Break, &'static str)>,
}

impl Watched {
    pub(crate) fn new(platform: &FakeKube) -> Self {
        Watched(Arc::new(Mutex::new(Server {
            platform: platform.clone(),
            requests: Vec::new(),
            attempts: 0,
            published: platform.world().objects.clone(),
            history: Vec::new(),
            oldest: 0,
            open: Vec::new(),
            fault: None,
        })))
    }

    pub(crate) fn server(&self) -> MutexGuard<'_, Server> {
        self.0.lock().unwrap()
    }

    pub(crate) fn client(&self) -> Client {
        let watched = self.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let watched = watched.clone();
            async move {
                let (parts, body) = request.into_parts();
                let body = body.collect_bytes().await.unwrap();
                watched.server().serve(&parts, &body)
            }
        });
        Client::new(service, PLACE.0)
    }
}

impl Server {
    /// Breaks the watches of all plurals that start with `prefix`, until [`Server::recover`].
    pub(crate) fn fail(&mut self, fault: Break, prefix: &'static str) {
        self.fault = Some((fault, prefix));
        for (_, watch) in self
            .open
            .extract_if(.., |(plural, _)| plural.starts_with(prefix))
        {
            match fault {
                Break::Reset | Break::Outage => {
                    let _ = watch.unbounded_send(Err(ErrorKind::ConnectionReset.into()));
                }
                Break::Expired => send(&watch, &expired()),
                Break::Refused(_) => {}
            }
        }
    }

    pub(crate) fn recover(&mut self) {
        self.fault = None;
    }

    /// Forgets all events, as a restart does.
    pub(crate) fn compact(&mut self) {
        self.oldest = self.platform.world().version;
    }

    pub(crate) fn open_watches(&self) -> usize {
        self.open
            .iter()
            .filter(|(_, watch)| !watch.is_closed())
            .count()
    }

    /// Gives an object a new resource version.
    pub(crate) fn touch(&self, plural: &str, name: &str) {
        let mut world = self.platform.world();
        world.version += 1;
        let version = world.version.to_string();
        world.edit(plural, name)["metadata"]["resourceVersion"] = json!(version);
    }

    /// Sends the events for all changes since the last call.
    pub(crate) fn publish(&mut self) {
        let mut world = self.platform.world();
        let before = std::mem::replace(&mut self.published, world.objects.clone());
        let mut events = Vec::new();
        for (plural, name, object) in self.published.iter() {
            let old = before.get(plural, name);
            if old.is_none_or(|old| version(old) != version(object)) {
                // The catalog sync watches whole objects.
                let is_whole = matches!(plural, "services" | "endpointslices");
                let object = if is_whole {
                    Value::clone(object)
                } else {
                    metadata(object)
                };
                events.push((plural, "MODIFIED", object));
            }
        }
        for (plural, name, object) in before.iter() {
            if self.published.get(plural, name).is_some() {
                continue;
            }
            world.version += 1;
            let mut object = metadata(object);
            object["metadata"]["resourceVersion"] = json!(world.version.to_string());
            events.push((plural, "DELETED", object));
        }

        for (plural, kind, object) in events {
            let event = json!({"type": kind, "object": object});
            for (_, watch) in self.open.iter().filter(|(watched, _)| *watched == plural) {
                send(watch, &event);
            }
            self.history
                .push((version(&object), plural.to_owned(), event));
        }
    }

    fn serve(
        &mut self,
        parts: &Parts,
        body: &[u8],
    ) -> Result<Response<StreamBody<UnboundedReceiver<Chunk>>>, Error> {
        let path = parts.uri.path();
        let query = parts.uri.query().unwrap_or_default();
        let plural = path.rsplit('/').next().unwrap();
        let is_watch = parameter(query, "watch").is_some();
        let is_list = parameter(query, "limit").is_some() && !path.contains("/namespaces/");
        self.attempts += usize::from(is_watch || is_list);

        let (sender, receiver) = unbounded();
        let mut response = Response::new(StreamBody::new(receiver));
        let (status, text) = match self.fault.filter(|(_, prefix)| plural.starts_with(prefix)) {
            Some((Break::Outage, _)) => return Err(ErrorKind::ConnectionRefused.into()),
            Some((Break::Refused(status), _)) if is_watch || is_list => refuse(status, "refused"),
            // The poll of the operator's namespace is not about any cluster, so it is not recorded.
            _ if path.strip_prefix("/api/v1/namespaces/") == Some(PLACE.0) => {
                let world = self.platform.world();
                ok(world
                    .get("namespaces", PLACE.0)
                    .unwrap_or(&json!({"metadata": {}})))
            }
            _ if is_watch => {
                let from = parameter(query, "resourceVersion").unwrap();
                self.watch(plural, from.parse().unwrap(), sender);
                return Ok(response);
            }
            _ if is_list => {
                let world = self.platform.world();
                let items: Vec<_> = world.list(plural).map(metadata).collect();
                ok(
                    &json!({"metadata": {"resourceVersion": world.version.to_string()}, "items": items}),
                )
            }
            _ => {
                self.requests.push(format!("{} {path}", parts.method));
                let answer = self.platform.world().carry_out(parts, body);
                if !parts.method.is_safe() {
                    self.publish();
                }
                answer
            }
        };
        *response.status_mut() = status;
        sender.unbounded_send(Ok(Frame::data(text.into()))).unwrap();
        Ok(response)
    }

    fn watch(&mut self, plural: &str, from: u64, watch: UnboundedSender<Chunk>) {
        if from < self.oldest {
            return send(&watch, &expired());
        }
        for (version, kind, event) in &self.history {
            if *version > from && kind == plural {
                send(&watch, event);
            }
        }
        self.open.push((plural.to_owned(), watch));
    }
}

fn send(watch: &UnboundedSender<Chunk>, event: &Value) {
    // The operator may have closed the watch.
    let _ = watch.unbounded_send(Ok(Frame::data(format!("{event}\n").into())));
}

fn expired() -> Value {
    json!({"type": "ERROR", "object": {"status": "Failure", "message": "too old resource version", "reason": "Expired", "code": 410}})
}

fn metadata(object: &Value) -> Value {
    json!({"metadata": object["metadata"]})
}

fn version(object: &Value) -> u64 {
    let version = object["metadata"]["resourceVersion"].as_str();
    version.map_or(0, |version| version.parse().unwrap())
}
