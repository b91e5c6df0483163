//! Turns the planner's step into writes.

use agent_client::api::{Request, agent, raft};

use super::{
    Context, Draft, Keys, Purpose, Task, bootstrap, check_jobs, data_copy, foreign_volumes,
    hibernation, lost_server, recovery, reload, resize, safety_snapshot, scale, stop,
};
use crate::Error;
use operator_apply::Write;
use operator_plan::plan::Step;
use operator_plan::problem::Blocks;

/// The task that carries out the step.
pub(super) fn task(context: &Context<'_>, draft: &mut Draft, keys: Keys<'_>) -> Task {
    let writes = match context.step {
        Step::Wait(_) | Step::Steady | Step::Hibernated { .. } | Step::Stalled(_) => Ok(Vec::new()),

        Step::Reserve { server } => bootstrap::reserve(context, server, keys),
        Step::StartFirst(launch) => bootstrap::start_first(context, draft, &launch.name),
        Step::Record { cluster } => Ok(vec![bootstrap::record(context, *cluster)]),
        Step::RestartFirstWithoutBootstrap { server, leave } => {
            bootstrap::restart_first(context, draft, server, *leave)
        }
        Step::StopUnformed { server: _ } => bootstrap::stop_unformed(context),

        Step::StartServers(launches) => scale::start(context, draft, launches, 0),
        Step::StartAgain(launch) => scale::start(context, draft, std::slice::from_ref(launch), 0),
        // Every server that has a volume belongs to the cluster, so restart all of them with a single update of the StatefulSet.
        Step::RestartDead(launch) => scale::start(
            context,
            draft,
            std::slice::from_ref(launch),
            scale::with_volumes(context),
        ),
        Step::RemoveServer { server } => scale::remove_server(context, draft, server),
        Step::StartClients(_) => scale::clients(context, draft),

        Step::CheckImage { .. } | Step::CheckConfig { .. } => {
            return check_jobs::start_check(context, draft);
        }
        Step::CheckRollback { role } => return check_jobs::start_rollback_check(context, *role),
        Step::TakeSnapshot { name } => safety_snapshot::take(context, name),
        Step::ReplaceServer { server } => stop::replace_server(context, draft, server),
        Step::StopClient { client } => stop::stop_client(context, draft, client),
        Step::Resize { server } => resize::resize(context, server),
        Step::Reload { agents } => Ok(vec![reload::reload(context, agents)]),
        Step::StartCopy { from: _ } => data_copy::start(context),

        Step::RepairSecondBootstrap { server, cluster } => {
            recovery::set_aside(context, draft, server, *cluster)
        }
        Step::MoveAside { server, token } => recovery::move_aside(context, draft, server, token),
        Step::RecoverQuorum(alone) => recovery::recover(context, draft, alone),
        Step::ReplaceLostServer {
            server,
            node,
            discarded_volume,
        } => lost_server::replace(context, draft, server, node, discarded_volume.as_deref()),

        Step::StopCopies { from: _ } => foreign_volumes::stop_copies(context, draft),
        Step::CloneVolumes { from: _, voter } => {
            foreign_volumes::clone_volumes(context, draft, voter, keys.random.uuid())
        }
        Step::MoveVolumes { from } => foreign_volumes::move_volumes(context, draft, from),

        Step::StopClients => hibernation::stop_clients(context, draft),
        Step::Hibernate { servers } => hibernation::hibernate(draft, *servers),
        Step::EndHibernation => hibernation::end(draft),

        Step::Join { agent, address, .. } => tell(context, agent, agent::join(address)),
        Step::TransferLeader { from, to_id, .. } => {
            tell(context, from, raft::transfer_leader(Some(to_id)))
        }
        Step::RemoveGhost { id, leader, .. } => tell(context, leader, raft::remove_peer(id)),
        Step::ForgetServer { server, leader } => tell(context, leader, agent::force_leave(server)),
        Step::SetMinQuorum { leader, servers } => {
            let servers = *servers;
            let leader = context.snapshot.target(leader);
            leader.map(|leader| vec![Write::SetMinQuorum { leader, servers }])
        }
    };

    let mut agents = [Blocks::Servers, Blocks::Clients].into_iter();
    let needs = agents.find(|agents| agents.holds(context.step));
    Task::attempt(Purpose::Step, writes).needing(needs.unwrap_or(Blocks::Nothing))
}

/// Sends a request to an agent.
fn tell(context: &Context<'_>, node: &str, request: Request) -> Result<Vec<Write>, Error> {
    Ok(vec![Write::call(context.snapshot.target(node)?, request)])
}
