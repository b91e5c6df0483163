//! Joins at startup: known members and `retry_join`, in the LAN and the WAN pool.

use std::fmt;
use std::time::Duration;

use futures::future::join_all;

use crate::Membership;
use agent_config::Bootstrap;
use agent_config::discovery;
use agent_env::{doubled, with_jitter};
use agent_gossip::{Gossip, Status};
use agent_types::alarm::Alarm;

/// Pause after the first failed join. It is short, because agents are often started together, and one listens a moment later
/// than another.
const FIRST_PAUSE: Duration = Duration::from_secs(1);

/// A gossip pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pool {
    /// The agents of the datacenter.
    Lan,
    /// The servers of all datacenters.
    Wan,
}

/// A failure of the initial join, after which the agent must exit.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FatalJoinError {
    /// The pool has refused this agent as a duplicate of a member.
    #[error("{0}")]
    Duplicate(Box<Alarm>),
    #[error("({pool}) max join retry exhausted, exiting: tried {attempts} times {addresses:?}")]
    RetriesExhausted {
        pool: Pool,
        attempts: u32,
        /// The configured addresses, without credentials.
        addresses: Vec<String>,
    },
}

impl fmt::Display for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Pool::Lan => "LAN",
            Pool::Wan => "WAN",
        })
    }
}

/// Settings of `retry_join`.
pub(crate) struct Retry<'a> {
    pub(crate) addresses: &'a [String],
    pub(crate) interval: Duration,
    /// Maximum number of attempts; 0 for no limit.
    pub(crate) max_attempts: u32,
}

/// The result of one round of joining the `retry_join` addresses.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Answers {
    /// Number of other nodes that responded.
    pub(crate) others: usize,
    /// Whether one of the addresses is this node itself.
    pub(crate) own: bool,
    /// Whether a discovery provider lookup failed, so that some addresses are unknown.
    pub(crate) has_failed_search: bool,
}

impl Membership {
    /// The pool, and the default port of its members. `None` if this node is not in it.
    pub(crate) fn pool(&self, pool: Pool) -> Option<(&Gossip, u16)> {
        let ports = &self.config.ports;
        match pool {
            Pool::Lan => Some((&self.lan, ports.serf_lan)),
            Pool::Wan => {
                let wan = self.wan.as_ref()?;
                Some((&wan.gossip, ports.serf_wan?))
            }
        }
    }

    /// Tries every address once, and logs failures.
    pub(crate) async fn join_all(&self, pool: Pool, addresses: &[String]) -> Answers {
        let Some((gossip, port)) = self.pool(pool) else {
            return Answers::default();
        };
        let join = |address: String| async move {
            let results = gossip.join_each(&address, port).await;
            (address, results)
        };
        // Resolve and join each entry independently, so that a slow provider does not delay the others.
        let attempts = addresses.iter().map(|entry| async move {
            let found = discovery::addresses(&self.env, entry).await?;
            Some(join_all(found.into_iter().map(join)).await)
        });
        let results = join_all(attempts).await;

        let has_failed_search = results.iter().any(Option::is_none);
        let mut nodes = Vec::new();
        for (address, results) in results.into_iter().flatten().flatten() {
            let before = nodes.len();
            let mut failure = None;
            for mut joined in results {
                // A client may switch to a restored cluster only after all addresses were tried, because any of them may lead to
                // the client's original cluster.
                if !has_failed_search {
                    joined = gossip.follow_restore(joined).await;
                }
                match joined {
                    Ok(node) => nodes.push(node),
                    Err(error) => failure = Some(error),
                }
            }
            if let Some(error) = failure
                && nodes.len() == before
            {
                tracing::warn!(target: "agent", "({pool}) couldn't join: {address}: {error}");
            }
        }

        let own = gossip.local().id;
        Answers {
            others: nodes.iter().filter(|id| **id != own).count(),
            own: nodes.contains(&own),
            has_failed_search,
        }
    }

    /// Runs and logs the first round of `retry_join`.
    async fn first_join_round(&self, pool: Pool, addresses: &[String]) -> Answers {
        if addresses.is_empty() {
            return Answers::default();
        }
        let name = pool.to_string().to_lowercase();
        tracing::info!(target: "agent", "({pool}) joining: {name}_addresses={:?}", discovery::redacted(addresses));
        self.join_all(pool, addresses).await
    }

    /// Contacts the known members and the `retry_join` addresses once, and then repeats `retry_join` until a node responds. Sets
    /// `join_attempted` when every address has been tried. On a server that could form a cluster alone, that also requires all
    /// discovery provider lookups to have succeeded. On an error, the agent must exit.
    pub(crate) async fn join_at_start(
        &self,
        has_cluster: impl Fn() -> bool,
    ) -> Result<(), FatalJoinError> {
        let config = &self.config;
        let (remembered, joined) = tokio::join!(
            self.lan.rejoin(),
            self.first_join_round(Pool::Lan, &config.retry_join)
        );
        log_rejoined(remembered);
        // Exit if the pool has refused this agent as a duplicate. If it kept running, it would replace the original agent at the
        // original's next restart.
        if let Some(refusal) = self.refusal_as_copy()
            && !self.has_other_members(Pool::Lan)
        {
            return Err(FatalJoinError::Duplicate(Box::new(refusal)));
        }

        // With `-join`, at least one address must respond before this server may form a cluster.
        let must_wait = config.join_before_bootstrap && !config.retry_join.is_empty();
        let may_form_alone = config.bootstrap == Bootstrap::Alone && !has_cluster();
        let report = |answers: Answers| {
            let has_answer = remembered > 0 || answers.others > 0 || answers.own;
            if !may_form_alone || (!answers.has_failed_search && (has_answer || !must_wait)) {
                self.join_attempted.send_replace(true);
            }
        };
        report(joined);

        let retry = Retry {
            addresses: &config.retry_join,
            interval: config.retry_interval,
            max_attempts: config.retry_max,
        };
        self.retry_join(Pool::Lan, retry, joined, &report).await?;
        // Retry failed provider lookups, which may find an existing cluster that the responding nodes do not know.
        let mut retries = 0;
        while !*self.join_attempted.borrow() {
            tokio::time::sleep(doubled(FIRST_PAUSE, config.retry_interval, retries)).await;
            retries += 1;
            report(self.join_all(Pool::Lan, &config.retry_join).await);
        }
        self.join_again().await;
        Ok(())
    }

    /// Contacts the known servers of the WAN pool, then continues with `retry_join_wan` until one answers.
    pub(crate) async fn join_wan_at_start(&self) -> Result<(), FatalJoinError> {
        let Some(wan) = &self.wan else {
            return Ok(());
        };
        log_rejoined(wan.gossip.rejoin().await);
        let config = &self.config.wan;
        // The primary may have been rebuilt, so use the join rounds that check for that first. They cannot be used with
        // `retry_max`, because they support no limit on attempts.
        if config.retry_max == 0 && self.remembers_primary().await {
            self.join_outsiders(Pool::Wan, &config.retry_join).await;
            self.join_wan_again().await;
            return Ok(());
        }
        let joined = self.first_join_round(Pool::Wan, &config.retry_join).await;
        let retry = Retry {
            addresses: &config.retry_join,
            interval: config.retry_interval,
            max_attempts: config.retry_max,
        };
        self.retry_join(Pool::Wan, retry, joined, |_| ()).await?;
        self.join_wan_again().await;
        Ok(())
    }

    /// Repeats the join until another node answers. An answer from this node itself is not enough: the list often contains its
    /// own address, and the other nodes may start later. `answers` is the result of the first attempt, and `report` gets the
    /// result of each further attempt. An error is the reason why the agent must exit.
    pub(crate) async fn retry_join(
        &self,
        pool: Pool,
        retry: Retry<'_>,
        mut answers: Answers,
        report: impl Fn(Answers),
    ) -> Result<(), FatalJoinError> {
        let Retry {
            addresses,
            interval,
            max_attempts,
        } = retry;
        let shown = discovery::redacted(addresses);
        let mut attempts = 1;
        while answers.others == 0 && !addresses.is_empty() {
            if answers.own && self.has_other_members(pool) {
                return Ok(());
            }
            // With `retry_max`, all pauses are equal, because users rely on the total duration of the configured attempts.
            let interval = match max_attempts {
                0 => doubled(FIRST_PAUSE, interval, attempts - 1),
                _ => interval,
            };
            let is_last = max_attempts > 0 && attempts >= max_attempts;
            match (answers.own, is_last) {
                // In Consul, joining oneself succeeds, so this agent keeps running.
                (true, true) => {
                    tracing::warn!(target: "agent", "({pool}) max join retry exhausted: only this agent answered at {shown:?}, so others have to join it");
                    return Ok(());
                }
                (true, false) if attempts == 1 => {
                    tracing::info!(target: "agent", "({pool}) only this agent answered, will retry until another one does: retry_interval={interval:?}");
                }
                (true, false) => {}
                (false, true) => {
                    return Err(FatalJoinError::RetriesExhausted {
                        pool,
                        attempts,
                        addresses: shown,
                    });
                }
                (false, false) => {
                    tracing::warn!(target: "agent", "({pool}) join failed, will retry: retry_interval={interval:?}");
                }
            }
            let pause = match max_attempts {
                0 => self.join_pause(interval),
                _ => interval,
            };
            tokio::time::sleep(pause).await;
            answers = self.join_all(pool, addresses).await;
            report(answers);
            attempts += 1;
        }
        if answers.others > 0 {
            let joined = answers.others;
            tracing::info!(target: "agent", "({pool}) joined: number_of_nodes={joined}");
        }
        Ok(())
    }

    /// The pause before the next join. Clients add jitter, because thousands may have failed at the same time.
    pub(super) fn join_pause(&self, interval: Duration) -> Duration {
        if self.config.server {
            return interval;
        }
        with_jitter(interval / 2, &*self.env.random)
    }

    /// Whether other members of the pool are alive.
    fn has_other_members(&self, pool: Pool) -> bool {
        let members = self.pool(pool).map(|(gossip, _)| gossip.member_list());
        members.is_some_and(|members| members.count(Status::Alive) > 1)
    }
}

fn log_rejoined(nodes: usize) {
    if nodes > 0 {
        tracing::info!(target: "serf", "re-joined to previously known nodes: number_of_nodes={nodes}");
    }
}
