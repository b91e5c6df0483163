//! A seeded simulation of valid edits on a healthy Kubernetes, with drains, late nodes, autoscalers, temporary outages, and objects
//! that are applied in any order.
//!
//! It checks that no resource is ever `Stalled`, that the operator never causes a loss of quorum, and that each edit takes effect
//! in bounded time. In the end, the objects must equal those of a fresh installation. The checks use only what a user can see.

mod chart;
mod days;
mod fields;
mod mishaps;
mod outcome;
mod script;

use serde_json::json;

use crate::support::cluster::{settled, unprotected};
use crate::support::simulator::{self, Runner, Simulator};
use days::Days;
use outcome::Outcome;
use script::{Action, Day, Script};

/// Seeds of an ordinary run.
const SEEDS: u64 = 4;

/// Seeds that have failed. Seed 126 replaces the claim of the first server.
const FOUND: [u64; 1] = [126];

/// Long enough for a pod to start, so that the fresh installation needs few reconciles.
const FRESH_REACTION_SECONDS: i64 = 8;

struct Simulation {
    script: Script,
    days: Days,
}

impl Simulator for Simulation {
    const TEST: &'static str = "simulation_delivers_every_edit";

    async fn draw(seed: u64) -> Self {
        let script = Script::draw(seed);
        let mut days = match &script.formed {
            Some(spec) => Days::new(settled(spec.clone()).await, script.reaction_seconds),
            None => Days::empty(script.reaction_seconds),
        };
        script.site.build(&mut days.platform.world());
        days.runner.check_copies();
        days.runner
            .note(&format!("{:?} {:?}", script.features, script.site));
        Simulation { script, days }
    }

    async fn play(&mut self) {
        let Simulation { script, days } = self;
        for day in &script.days {
            days.play(day).await;
        }
        days.await_periodic_reconciles().await;
        let servers = days.platform.world().agents.desired.servers;
        days.runner.check_end(servers);

        let mut fresh = Days::empty(FRESH_REACTION_SECONDS);
        fresh.play(&script.chart.calm_installation()).await;

        let outcome = |days: &Days| Outcome::of(&mut days.platform.world(), &script.chart);
        let differences = outcome(days).differences(&outcome(&fresh));
        assert!(
            differences.is_empty(),
            "a fresh installation differs:\n{}",
            differences.join("\n")
        );
    }

    fn runner(&self) -> &Runner {
        &self.days.runner
    }
}

#[test]
fn simulation_delivers_every_edit_and_never_stalls() {
    simulator::run::<Simulation>(&simulator::seeds(SEEDS, &FOUND));
}

#[tokio::test]
#[should_panic(expected = "the quorum is lost")]
async fn a_simulated_day_fails_if_the_quorum_is_lost() {
    let platform = settled(unprotected(3)).await;
    let leader = platform.world().cluster()["status"]["leader"].clone();
    for server in ["demo-server-0", "demo-server-1", "demo-server-2"] {
        if leader != server {
            platform.world().lose_node(server);
        }
    }
    Days::new(platform, 3).play(&Day::default()).await;
}

#[tokio::test]
#[should_panic(expected = "an edit has not taken effect")]
async fn a_simulated_day_fails_if_an_edit_is_never_rolled_out() {
    let mut spec = unprotected(3);
    let platform = settled(spec.clone()).await;
    spec["image"] = json!("agent:2");
    spec["paused"] = json!(true);

    let day = Day {
        ages: false,
        actions: vec![(0, Action::ApplyCluster(spec))],
    };
    Days::new(platform, 8).play(&day).await;
}
