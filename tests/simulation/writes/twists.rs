//! Executes the changes that happen between two copies of a write.

use std::time::Duration;

use agent_entries::rate_limit;
use bytes::Bytes;
use serde_json::json;

use super::objects::{Request, delete, put};
use super::plan::{Blow, Obstacle, Twist};
use super::programs::send;
use super::setup::{PROGRAM_ACCESSOR, QUOTA_BYTES, ROOT_TOKEN};
use super::{Broken, Run};
use crate::promise::describe;

const SNAPSHOT_PATH: &str = "/v1/snapshot";

impl Run {
    pub(super) fn begin_twist(&mut self, twist: Twist, origin: u8, snapshot: Option<Bytes>) {
        self.note(format!("{twist:?}"));
        match twist {
            Twist::Obstacle(obstacle) => self.add_obstacle(obstacle),
            Twist::Restore => self.restore(snapshot.expect("a saved snapshot")),
            Twist::Restart => self.restart(origin),
        }
    }

    fn restart(&mut self, origin: u8) {
        self.strike(origin, Blow::Kill);
        // Other hosts may write through this one, so all get time to reconnect. The origin itself has that until the fault ends.
        let now = self.now();
        self.served.values_mut().for_each(|since| *since = now);
        self.cluster.restart(origin);
    }

    pub(super) fn save(&mut self) -> Bytes {
        let leader = self.leader();
        let api = self.api(leader, ROOT_TOKEN);
        match self.finish(async move { api.get(SNAPSHOT_PATH).await?.success() }) {
            Ok(response) => response.body,
            Err(error) => self.fail(Broken::Cluster, format!("no snapshot: {error}")),
        }
    }

    /// A restore is outside of rule 28, so it may fail.
    fn restore(&mut self, snapshot: Bytes) {
        let leader = self.leader();
        let api = self.api(leader, ROOT_TOKEN);
        self.ledger.borrow_mut().restored_at = Duration::MAX;
        let result = self.finish(async move { api.put(SNAPSHOT_PATH, snapshot).await });
        self.note(format!("the restore ends: {}", describe(&result)));
        if result.is_ok_and(|response| response.status == 200) {
            self.ledger.borrow_mut().restored_at = self.now();
        }
    }

    fn add_obstacle(&mut self, obstacle: Obstacle) {
        self.ledger
            .borrow_mut()
            .obstacles
            .insert(obstacle, Duration::MAX);
        match obstacle {
            Obstacle::Permission => drop(self.command(|| set_policies(&[]))),
            Obstacle::RateLimit => drop(self.command(|| set_zero_rates(&[PROGRAM_ACCESSOR]))),
            Obstacle::Quota => {
                // The quota refuses the last of these values if the programs have stored enough.
                let leader = self.leader();
                for number in 0..3 {
                    let api = self.api(leader, ROOT_TOKEN);
                    let leak = put(format!("/v1/kv/leak/{number}"), "x".repeat(QUOTA_BYTES / 3));
                    drop(self.finish(async move { send(&api, leak).await }));
                }
            }
        }
    }

    pub(super) fn remove_obstacles(&mut self) {
        let obstacles = self.ledger.borrow().obstacles.clone();
        for (obstacle, _) in obstacles
            .into_iter()
            .filter(|(_, removed)| *removed == Duration::MAX)
        {
            self.command(|| match obstacle {
                Obstacle::Permission => set_policies(&["global-management"]),
                Obstacle::RateLimit => set_zero_rates(&[]),
                Obstacle::Quota => delete("/v1/kv/leak/?recurse"),
            });
            self.ledger
                .borrow_mut()
                .obstacles
                .insert(obstacle, self.now());
        }
    }
}

/// Replaces the policies of the programs' token.
fn set_policies(names: &[&str]) -> Request {
    let policies = Vec::from_iter(names.iter().map(|name| json!({"Name": name})));
    put(
        format!("/v1/acl/token/{PROGRAM_ACCESSOR}"),
        json!({"Policies": policies}),
    )
}

/// Replaces the tokens whose requests the servers refuse.
fn set_zero_rates(accessors: &[&str]) -> Request {
    let clients = Vec::from_iter(
        accessors
            .iter()
            .map(|id| json!({"AccessorID": id, "Rate": 0})),
    );
    let entry =
        json!({"Kind": "rate-limit", "Name": rate_limit::NAME, "config": {"Clients": clients}});
    put("/v1/config", entry)
}
