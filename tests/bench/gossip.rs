//! What hollow clients cannot show: how fast news spreads among members that all run the real gossip, and how many of them
//! are declared failed when packets are lost. Time is simulated, and computing takes none of it.
//!
//! `BENCH_MEMBERS` (default `250,500,1000`) has the sizes of the pools. Memory grows with the square of a size.

mod network;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use agent_env::{Env, MemoryDisk, SeededRandom};
use agent_gossip::{Gossip, MemberList, Settings, Status, Tags, UserEvent};
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::table::{self, Goal, Row, row};
use network::Network;

/// The environment variable with the sizes.
pub(crate) const SIZES: &str = "BENCH_MEMBERS";

const SERVERS: usize = 3;
const PORT: u16 = 8301;

/// Time between two looks at the members, and longest wait for them.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const WAIT_MAX: Duration = Duration::from_secs(1800);

/// Pause between two steps, in which the queues drain.
const PAUSE: Duration = Duration::from_secs(45);

/// The shares of lost packets, and for how long each is.
const LOSS_PERCENT: [u64; 2] = [5, 20];
const LOSS_TIME: Duration = Duration::from_secs(60);

struct Pool {
    network: Network,
    /// Those that run.
    members: Vec<Gossip>,
}

pub(crate) fn measure() -> Vec<Row> {
    let sizes = std::env::var(SIZES).unwrap_or_else(|_| "250,500,1000".to_owned());
    let rows = sizes.split(',').flat_map(|size| {
        let size = size.parse();
        let size = size.unwrap_or_else(|_| panic!("{SIZES}={sizes:?}: not a list of numbers"));
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_time().start_paused(true).build();
        runtime.expect("a runtime").block_on(simulate(size))
    });
    rows.collect()
}

async fn simulate(size: usize) -> Vec<Row> {
    let mut pool = Pool {
        network: Network::new(),
        members: Vec::new(),
    };
    let mut rows = Vec::new();
    let mut add = |what: &str, unit: &str, figure: f64| {
        let what = format!("{} members: {what}", table::count(size));
        eprintln!("  {what}: {figure:.1} {unit}");
        let row = row(what, unit).ours(figure);
        rows.push(if unit.is_empty() {
            row.goal(Goal::AtMost(0.0))
        } else {
            row
        });
    };
    let alive = |count: usize| move |list: &MemberList| list.count(Status::Alive) == count;

    let begun = Instant::now();
    pool.start(0..size - 1).await;
    add(
        "all start at once, until each lists all",
        "s",
        pool.until_all(begun, alive(size - 1)).await,
    );

    let begun = Instant::now();
    pool.start(size - 1..size).await;
    add(
        "one joins, until all list it",
        "s",
        pool.until_all(begun, alive(size)).await,
    );

    add(
        "a user event, until all have it",
        "s",
        pool.spread_event().await,
    );

    for percent in LOSS_PERCENT {
        let before = pool.generations();
        pool.network.set_loss(percent);
        sleep(LOSS_TIME).await;
        pool.network.set_loss(0);
        sleep(PAUSE).await;
        let what = format!("{percent}% of the packets are lost for a minute: declared failed");
        add(&what, "", pool.returns_since(&before));
    }

    for (what, remaining) in [("one", size - 1), ("a third", size * 2 / 3)] {
        let (begun, before) = (Instant::now(), pool.generations());
        join_all(
            pool.members
                .split_off(remaining)
                .iter()
                .map(Gossip::shutdown),
        )
        .await;
        add(
            &format!("{what} dies, until all know"),
            "s",
            pool.until_all(begun, alive(remaining)).await,
        );
        add(
            "the same: others declared failed",
            "",
            pool.returns_since(&before),
        );
    }
    rows
}

impl Pool {
    /// Starts members, each of which joins all servers.
    async fn start(&mut self, numbers: std::ops::Range<usize>) {
        let ip = |number: usize| Ipv4Addr::from_bits(0x7f20_0001 + number as u32);
        let first = self.members.len();
        for number in numbers {
            let env = Env {
                net: Arc::new(self.network.clone()),
                disk: Arc::new(MemoryDisk::new()),
                random: Arc::new(SeededRandom::new((number as u64) << 40)),
                ..Env::real()
            };
            let (id, address) = (env.random.uuid(), SocketAddr::from((ip(number), PORT)));
            let settings = Settings {
                tags: tags(number, &id.to_string()),
                events: 4,
                ..Settings::lan(
                    format!("node-{number:06}"),
                    id,
                    address,
                    "/serf/snapshot".into(),
                )
            };
            let started = agent_gossip::start(env, settings).await;
            self.members.push(started.expect("valid settings"));
        }
        let joins = self.members[first..].iter().flat_map(|member| {
            (0..SERVERS).map(move |server| async move {
                let joined = member.join(&ip(server).to_string(), PORT).await;
                joined.expect("the servers run");
            })
        });
        join_all(joins).await;
    }

    /// The seconds from `begun` until the list of each member meets a condition. Pauses afterwards.
    async fn until_all(&self, begun: Instant, condition: impl Fn(&MemberList) -> bool) -> f64 {
        wait(begun, || {
            self.members.iter().all(|one| condition(&one.member_list()))
        })
        .await
    }

    async fn spread_event(&self) -> f64 {
        let mut waiting: Vec<_> = self.members.iter().map(Gossip::user_events).collect();
        let begun = Instant::now();
        self.members[SERVERS].fire(UserEvent::default()).await;
        wait(begun, || {
            waiting.retain(|events| events.is_empty());
            waiting.is_empty()
        })
        .await
    }

    fn generations(&self) -> Vec<u64> {
        self.members
            .iter()
            .map(|one| one.local().generation)
            .collect()
    }

    /// How many members have returned from being declared dead since they had these generations.
    fn returns_since(&self, before: &[u64]) -> f64 {
        let pairs = self.generations().into_iter().zip(before);
        pairs.filter(|(now, before)| now != *before).count() as f64
    }
}

async fn wait(begun: Instant, mut is_done: impl FnMut() -> bool) -> f64 {
    while !is_done() {
        assert!(begun.elapsed() < WAIT_MAX, "the pool does not converge");
        sleep(POLL_INTERVAL).await;
    }
    let seconds = begun.elapsed().as_secs_f64();
    sleep(PAUSE).await;
    seconds
}

/// As large as those of an agent.
fn tags(number: usize, id: &str) -> Tags {
    Tags::from([
        ("role", if number < SERVERS { "consul" } else { "node" }),
        ("dc", "dc1"),
        ("id", id),
        ("others", &"x".repeat(110)),
    ])
}
