use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;

use crate::http::Connection;

/// Duration of one watch request. The next request resumes from the last resource version.
const WATCH_SECONDS: u64 = 5;

/// Time limit for each read.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// A change of an object.
#[derive(Debug, Clone)]
pub struct Event {
    /// Time at which the event arrived.
    pub at: Instant,
    /// `ADDED`, `MODIFIED` or `DELETED`.
    pub event_type: String,
    /// The object after the change.
    pub object: Value,
}

/// Watches a list of objects and reports every change in order, from the time the watch is created.
pub struct Watch {
    stop: Arc<AtomicBool>,
    events: Arc<Mutex<Vec<Event>>>,
    thread: Option<JoinHandle<()>>,
}

impl Watch {
    /// Starts to watch the list at `path`. `on_event` is called with every event; if it panics, [`Watch::stop`] panics,
    /// too.
    pub fn start(
        address: SocketAddr,
        path: String,
        mut on_event: impl FnMut(&Event) + Send + 'static,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let events = Arc::new(Mutex::new(Vec::new()));
        let thread = std::thread::spawn({
            let stop = Arc::clone(&stop);
            let events = Arc::clone(&events);
            move || {
                let mut watcher = ListWatcher::new(address, path);
                while !stop.load(Ordering::Relaxed) {
                    watcher.run_once(&stop, &mut |event| {
                        on_event(&event);
                        events.lock().push(event);
                    });
                }
            }
        });
        Self {
            stop,
            events,
            thread: Some(thread),
        }
    }

    /// All events so far.
    pub fn events(&self) -> Vec<Event> {
        self.events.lock().clone()
    }

    /// Stops the watch and returns all events.
    ///
    /// # Panics
    /// If a call of `on_event` panicked.
    #[track_caller]
    pub fn stop(mut self) -> Vec<Event> {
        self.stop.store(true, Ordering::Relaxed);
        if let Some(thread) = self.thread.take() {
            thread.join().expect("the watcher does not panic");
        }
        self.events()
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

struct ListWatcher {
    address: SocketAddr,
    path: String,
    /// Resource version to continue from. Empty: list the objects first.
    version: String,
    objects: BTreeMap<String, Value>,
}

impl ListWatcher {
    fn new(address: SocketAddr, path: String) -> Self {
        Self {
            address,
            path,
            version: String::new(),
            objects: BTreeMap::new(),
        }
    }

    /// Watches until the server ends the request or an error occurs. The next call continues.
    fn run_once(&mut self, stop: &AtomicBool, on_event: &mut dyn FnMut(Event)) {
        if self.version.is_empty() && self.list(on_event).is_err() {
            std::thread::sleep(super::POLL);
            return;
        }
        if self.watch(stop, on_event).is_err() {
            // The version may be too old: list the objects again and compare them with the known ones.
            self.version.clear();
        }
    }

    fn list(&mut self, on_event: &mut dyn FnMut(Event)) -> std::io::Result<()> {
        let reply =
            Connection::open(self.address, READ_TIMEOUT)?.request("GET", &self.path, b"")?;
        let mut list: Value = serde_json::from_slice(&reply.body)?;
        let Value::Array(items) = list["items"].take() else {
            return Err(std::io::Error::other("no list"));
        };
        let mut removed = std::mem::take(&mut self.objects);
        for object in items {
            let before = removed.remove(&uid(&object));
            if before.as_ref() != Some(&object) {
                let event_type = if before.is_some() {
                    "MODIFIED"
                } else {
                    "ADDED"
                };
                on_event(event(event_type, object.clone()));
            }
            self.objects.insert(uid(&object), object);
        }
        for object in removed.into_values() {
            on_event(event("DELETED", object));
        }
        self.version = text(&list["metadata"]["resourceVersion"]);
        Ok(())
    }

    fn watch(&mut self, stop: &AtomicBool, on_event: &mut dyn FnMut(Event)) -> std::io::Result<()> {
        let join = if self.path.contains('?') { '&' } else { '?' };
        let path = format!(
            "{}{join}watch=1&allowWatchBookmarks=true&timeoutSeconds={WATCH_SECONDS}&resourceVersion={}",
            self.path, self.version
        );
        let mut connection = Connection::open(self.address, READ_TIMEOUT)?;
        connection.open_stream(&path)?;
        while let Some(lines) = connection.next_lines()? {
            for line in lines.split(|byte| *byte == b'\n').filter(|l| !l.is_empty()) {
                self.handle(serde_json::from_slice(line)?, on_event)?;
            }
            if stop.load(Ordering::Relaxed) {
                break;
            }
        }
        Ok(())
    }

    fn handle(
        &mut self,
        mut message: Value,
        on_event: &mut dyn FnMut(Event),
    ) -> std::io::Result<()> {
        let event_type = text(&message["type"]);
        let object = message["object"].take();
        if event_type == "ERROR" {
            return Err(std::io::Error::other(object.to_string()));
        }
        self.version = text(&object["metadata"]["resourceVersion"]);
        match event_type.as_str() {
            "BOOKMARK" => return Ok(()),
            "DELETED" => drop(self.objects.remove(&uid(&object))),
            _ => drop(self.objects.insert(uid(&object), object.clone())),
        }
        on_event(event(&event_type, object));
        Ok(())
    }
}

fn event(event_type: &str, object: Value) -> Event {
    Event {
        at: Instant::now(),
        event_type: event_type.to_owned(),
        object,
    }
}

fn uid(object: &Value) -> String {
    text(&object["metadata"]["uid"])
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}
