//! Requests to agents.

use futures::future::{FutureExt as _, join_all, select_ok};

use crate::Call;
use operator_kube::Error;
use operator_kube::agents::Agents;

/// Sends every request, even if one of them fails.
pub(crate) async fn call_all(agents: &Agents, calls: Vec<Call>) -> Result<(), Error> {
    let results = join_all(calls.into_iter().map(|call| send(agents, call))).await;
    results.into_iter().collect()
}

/// Returns the first success, or the last error. Succeeds if there is no request.
pub(crate) async fn call_any(agents: &Agents, calls: Vec<Call>) -> Result<(), Error> {
    if calls.is_empty() {
        return Ok(());
    }
    let attempts = calls.into_iter().map(|call| send(agents, call).boxed());
    select_ok(attempts).await.map(drop)
}

async fn send(agents: &Agents, call: Call) -> Result<(), Error> {
    let token = call.token.as_deref();
    agents.call(&call.target, call.request, token).await?;
    Ok(())
}
