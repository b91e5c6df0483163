//! A seeded simulation of valid edits on a healthy Kubernetes, with drains, late nodes, temporary outages, and objects that are
//! applied in any order.
//!
//! It checks that no resource is ever `Stalled`, that the operator never causes a loss of quorum, and that each edit takes effect
//! in bounded time. In the end, the objects must equal those of a fresh installation. The checks use only what a user can see.

mod chart;
mod fields;
mod outcome;
mod runner;
mod script;

use std::panic::AssertUnwindSafe;

use futures::FutureExt as _;
use serde_json::json;

use crate::image_check::settled;
use crate::security::unprotected;
use crate::simulation::number;
use outcome::Outcome;
use runner::{Runner, Totals};
use script::{Action, Day, Script};

/// Seeds of an ordinary run. `SEEDS=2000` runs more, from `FIRST` on.
const SEEDS: u64 = 4;

/// Long enough for a pod to start, so that the fresh installation needs few reconciles.
const FRESH_REACTION_SECONDS: i64 = 8;

async fn run(script: &Script, runner: &mut Runner) {
    for day in &script.days {
        runner.play(day).await;
    }
    runner.await_periodic_reconciles().await;
    let servers = runner.platform.world().agents.desired.servers;
    crate::ended(&runner.platform, servers, "the end");

    let mut fresh = Runner::empty(FRESH_REACTION_SECONDS);
    fresh.play(&script.chart.calm_installation()).await;

    let outcome = |runner: &Runner| Outcome::of(&mut runner.platform.world(), &script.chart);
    let differences = outcome(runner).differences(&outcome(&fresh));
    assert!(
        differences.is_empty(),
        "a fresh installation differs:\n{}",
        differences.join("\n")
    );
}

#[tokio::test]
async fn simulation_delivers_every_edit_and_never_stalls() {
    let first = number("FIRST").unwrap_or(0);
    let seeds = number("SEEDS").unwrap_or(SEEDS);
    let mut totals = Totals::default();
    let mut broken = Vec::new();
    for seed in first..first + seeds {
        let script = Script::draw(seed);
        let mut runner = match &script.formed {
            Some(spec) => Runner::new(settled(spec.clone()).await, script.reaction_seconds),
            None => Runner::empty(script.reaction_seconds),
        };

        let played = AssertUnwindSafe(Box::pin(run(&script, &mut runner)));
        if played.catch_unwind().await.is_err() {
            println!(
                "seed {seed}; again: FIRST={seed} SEEDS=1\n{:?}\n{}\n",
                script.features,
                runner.story()
            );
            broken.push(seed);
        }
        totals += runner.totals;
    }

    println!("{seeds} seeds: {totals}");
    assert_eq!(broken, [0; 0], "seeds that break a rule");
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
    Runner::new(platform, 3).play(&Day::default()).await;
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
    Runner::new(platform, 8).play(&day).await;
}
