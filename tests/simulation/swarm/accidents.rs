//! Mistakes of applications and administrators: an accidental delete followed by an undo, and a key leak that fills the quota.

use std::time::Duration;

use agent_client::Response;
use bytes::Bytes;
use hyper::Method;
use serde_json::Value;

use super::{Broken, Swarm};

/// Size of a leaked value. Three such values exceed the quota of [`super::topology::Topology::accidents`].
const LEAK_BYTES: usize = 360_000;

/// How long an administrator keeps trying to delete leaked keys. It is longer than any fault.
const DELETE_TIME_MAX: Duration = Duration::from_secs(120);

impl Swarm {
    /// Writes a key, deletes it, and undoes the delete. Stops at the first request that fails.
    pub(super) fn delete_and_undo(&mut self) -> Option<()> {
        let prefix = format!("undone/{}/", self.now().as_millis());
        let value = "first";
        let key = format!("/v1/kv/{prefix}a");
        self.send(Method::PUT, key.clone(), value.into())?;
        self.send(
            Method::DELETE,
            format!("/v1/kv/{prefix}?recurse"),
            Bytes::new(),
        )?;

        let undo = format!("/v1/undo/kv/{prefix}?recurse");
        let plan = self.send(Method::GET, undo.clone(), Bytes::new())?;
        let plan: Value = serde_json::from_slice(&plan.body).ok()?;
        // The undo history may have started after the delete.
        if plan["Count"] == 1 {
            let path = format!(
                "{undo}&to={}&read-at={}&count=1",
                plan["Index"], plan["ReadAt"]
            );
            let done = self.send(Method::PUT, path, Bytes::new())?;
            let read = self.send(Method::GET, format!("{key}?raw&consistent"), Bytes::new())?;
            if done.body != "true" || read.body != value {
                self.report(
                    Broken::LostWrite,
                    format!("{key} is {read:?} after the undo {done:?}"),
                );
            }
            self.note("undid a delete".to_owned());
        }
        Some(())
    }

    /// Writes keys until the quota must refuse them, and deletes them.
    pub(super) fn leak(&mut self) {
        let value = Bytes::from(vec![0; LEAK_BYTES]);
        let mut write =
            |number: &usize| self.send(Method::PUT, format!("/v1/kv/leak/{number}"), value.clone());
        let written = (0..4).take_while(|number| write(number).is_some()).count();
        self.note(format!("leaked {written} keys"));
        if written == 4 {
            self.report(Broken::FalseSuccess, "a write above the quota was accepted");
        }
        let until = self.now() + DELETE_TIME_MAX;
        while self
            .send(Method::DELETE, "/v1/kv/leak/?recurse".into(), Bytes::new())
            .is_none()
            && self.now() < until
        {
            self.run(super::CHECK_INTERVAL);
        }
    }

    /// Sends a request through a working server. Returns `None` unless the request succeeds or is a 404 for a key.
    fn send(&mut self, method: Method, path: String, body: Bytes) -> Option<Response> {
        let mut hosts = self.topology.servers().into_iter();
        let api = self.api(hosts.find(|host| self.is_working(*host) && self.is_ready(*host))?);
        let is_of_key = path.starts_with("/v1/kv/");
        let response = self
            .call(async move { api.request(method, &path, body).await })
            .ok()?;
        (response.status.is_success() || (is_of_key && response.status == 404)).then_some(response)
    }
}
