//! Joins the primary datacenter through the leader, and publishes this datacenter's record to the other operators.

use agent_client::api::{acl, agent};

use super::{Context, Purpose, Task};
use crate::Error;
use crate::read::federation::REMOTE_TIME_MAX;
use operator_apply::{Call, Write};
use operator_plan::security::federation::Record;

/// Makes the leader join the WAN pool through any address of the primary datacenter.
pub(super) fn join_primary(context: &Context<'_>) -> Result<Write, Error> {
    let leader = context.leader()?;
    let addresses = &context.observed.federation.primary_addresses;
    if addresses.is_empty() {
        let text = "the Secret in spec.federation.secretName has no addresses";
        return Err(Error::Incomplete(text.to_owned()));
    }
    let join = |address: &String| Call::new(leader.clone(), agent::join_wan(address));
    Ok(Write::CallAny(addresses.iter().map(join).collect()))
}

/// An attempt to reach the primary datacenter. It has a time limit, so that an unreachable datacenter does not delay local steps.
pub(super) fn reconnect(attempt: Result<Write, Error>) -> Task {
    let writes = attempt.map(|write| vec![Write::Within(REMOTE_TIME_MAX, Box::new(write))]);
    Task::attempt(Purpose::Reconnect, writes)
}

/// Writes the federation record of this datacenter. A secondary datacenter forwards the write to the primary.
pub(super) fn publish_record(context: &Context<'_>, record: &Record) -> Result<Vec<Write>, Error> {
    let own = &context.desired.datacenter;
    let policy = record.policy(own, context.desired.secondary_of.as_ref().unwrap_or(own));
    let answers = context.snapshot.details.security.as_ref();
    let id = answers.and_then(|answers| answers.record_id.as_deref());
    Ok(vec![context.call_leader(acl::write(
        acl::Kind::Policy,
        id,
        &policy,
    ))?])
}
