//! The CA of a secondary datacenter. The leader uses the primary datacenter's roots, and has the primary's leader sign an
//! intermediate certificate for its own signing key. If the primary's servers fail, it retries later.

use std::time::Duration;

use tokio::time::Instant;

use super::{Position, VerifiedPrimary, WAIT_MAX};
use crate::{Error, ReadOptions, Route, Server};
use agent_ca::secondary::{self, Step};
use agent_ca::settings::KeyKind;
use agent_raft::run_blocking;
use agent_rpc::{ReplicationProblem, call};
use agent_state::{CaCommand, CaRoots, Command, Outcome, queries};

/// Maximum number of attempts to apply one CA change. An attempt fails if another CA change is applied first.
const ATTEMPTS_MAX: usize = 5;

/// Timeout of one step.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// Waits for a change of the primary's roots, or until a renewal is due, and updates the local CA.
pub(super) async fn follow_primary_ca(
    server: &Server,
    primary: Route<'_>,
    position: &Position,
) -> Result<Position, ReplicationProblem> {
    let verified = VerifiedPrimary::new(primary, server).await?;
    let left = position.until_ms.saturating_sub(server.env.clock.unix_ms());
    // Read from the leader: a server that has just started has no roots yet.
    let options = ReadOptions {
        min_index: position.index,
        wait: Duration::from_millis(left).min(WAIT_MAX),
        ..ReadOptions::default()
    };
    let reply = primary.read(queries::ca_roots(), options).await?;
    let roots = reply.answer;
    verified.confirm(primary, server).await?;

    for _ in 0..ATTEMPTS_MAX {
        let deadline = Instant::now() + STEP_TIMEOUT;
        server.up_to_date(deadline).await?;
        let step = match next_step(server, &roots).await? {
            Step::Wait(until_ms) => {
                let index = reply.index;
                return Ok(Position {
                    index,
                    until_ms,
                    omission: None,
                });
            }
            Step::Apply(step) => step,
            Step::RequestIntermediate(kind, why) => {
                tracing::info!(target: "connect", "requesting an intermediate certificate from the primary datacenter: {why}");
                obtain_intermediate(server, primary, &roots, kind).await?
            }
        };
        let committed = server.commit_own(Command::Ca(step), None, deadline);
        if committed.await? == Outcome::Bool(true) {
            tracing::info!(target: "connect", "the CA now uses the primary datacenter's roots");
        }
    }
    Err(Error::Busy.into())
}

/// Decides the next step, on a blocking thread because it parses keys.
async fn next_step(server: &Server, roots: &CaRoots) -> Result<Step, Error> {
    let store = server.shared.load();
    let roots = roots.clone();
    let env = server.env.clone();
    let config = server.config.clone();
    let next = run_blocking(env.disk.wants_threads(), move || {
        secondary::next_step(&store, &roots, &config.connect.ca, env.clock.unix_ms())
    });
    Ok(next.await.map_err(|_| Error::ShuttingDown)??)
}

/// Requests an intermediate certificate for a new key, and returns the command that makes it the signing key.
async fn obtain_intermediate(
    server: &Server,
    primary: Route<'_>,
    roots: &CaRoots,
    kind: KeyKind,
) -> Result<CaCommand, Error> {
    let requested = secondary::request_intermediate(roots, kind)?;
    let csr = requested.csr.into();
    let signed = primary.call(call::SignIntermediate { csr }).await?;
    let signed = (requested.private_key, signed);
    let store = server.shared.load();
    let now_ms = server.env.clock.unix_ms();
    let settings = &server.config.connect.ca;
    Ok(secondary::install_intermediate(
        &store, roots, signed, settings, now_ms,
    )?)
}
