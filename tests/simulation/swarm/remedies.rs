//! Simulates an administrator who follows the remedy steps of `agent status` literally.
//!
//! Commands run exactly as printed. Prose steps are recognized by a key phrase, and a step without a known phrase does nothing.
//! The administrator only knows which machines exist, and only makes the decisions that a step leaves open.
//!
//! Add a phrase for each new remedy. `recover` and `set-aside` use the real disk, so they are only imitated here.

use agent_raft::recovery::LostServer;
use agent_types::alarm::AlarmKind;
use agent_types::diagnosis::{Problem, Step};

use super::ending::status;
use super::services::STOP_TIME_MAX;
use super::topology::{RECOVERY_TOKEN, is_remote, name};
use super::{Broken, Swarm};

/// The first round of remedies in which the administrator gives up on voters that are running but still have not rejoined.
const GIVE_UP_ROUND: usize = 2;

/// Whether a step has changed anything, or the error of its command.
pub(super) type Outcome = Result<bool, String>;

impl Swarm {
    /// Follows the remedy for a problem that the host `asked` reports. Returns whether the remedy changed anything.
    pub(super) fn follow(&mut self, asked: u8, problem: &Problem, round: usize) -> bool {
        let mut has_changed = false;
        for step in &problem.steps {
            // The remaining steps are an alternative that only applies to permanently lost servers.
            if step.text.starts_with("Only if") && !self.has_lost_quorum() && round < GIVE_UP_ROUND
            {
                break;
            }
            let outcome = match step.verb.as_str() {
                "" => self.follow_words(asked, &step.text),
                _ => self.run_command(asked, step),
            };
            if outcome != Ok(false) {
                let kind = problem.kind;
                let text = &step.text;
                let command = &step.command;
                self.note(format!(
                    "n{asked} shows {kind:?}: {text} {command} -> {outcome:?}"
                ));
            }
            has_changed |= outcome == Ok(true);
        }
        self.start_disabled();
        has_changed
    }

    pub(super) fn run_command(&mut self, asked: u8, step: &Step) -> Outcome {
        let host = self.host_named(&step.node).unwrap_or(asked);
        let last = step.command.rsplit(' ').next().unwrap_or_default();
        let argument = last.trim_matches('\'').to_owned();
        let api = self.api(host);

        let done = match step.verb.as_str() {
            "status" | "watch" => return Ok(false),
            "leave" => return self.run_leave(host),
            "operator raft set-aside" => return self.set_aside(host),
            "operator raft recover" => return self.recover(host).map(|()| true),
            "force-leave" if step.command.contains("-prune") => {
                if !self.has_only_empty_servers() {
                    return Ok(false);
                }
                self.call(async move {
                    let api = api.with_token(RECOVERY_TOKEN)?;
                    api.force_leave(&argument, true).await
                })
            }
            "force-leave" if self.host_named(&argument).is_some() => return Ok(false),
            "force-leave" if step.command.contains("-wan") => return Ok(false),
            "force-leave" => self.call(async move { api.force_leave(&argument, false).await }),
            "join" if step.command.contains("-accept-primary") => {
                self.call(async move { api.join_new_primary(&argument).await })
            }
            "join" => {
                let joined = self.call(async move { api.join(&argument).await });
                // A join is often suggested only because it might help, so the next remedy is followed as well.
                return joined.map(|()| false).map_err(|error| error.to_string());
            }
            "operator raft remove-peer" => {
                let id = argument.trim_start_matches("-id=").to_owned();
                let mut hosts = self.topology.agents().into_iter();
                if hosts.any(|host| self.cluster.node_id(host) == id.parse().ok()) {
                    return Ok(false);
                }
                self.call(async move { api.raft_remove_peer_by_id(&id).await })
            }
            verb => panic!("the scenario cannot run `agent {verb}`"),
        };
        done.map(|()| true).map_err(|error| error.to_string())
    }

    fn follow_words(&mut self, asked: u8, text: &str) -> Outcome {
        let has = |phrase: &str| text.contains(phrase);
        let mut words = text.split([' ', '.', ',']);
        let named = words
            .find_map(|word| self.host_named(word))
            .unwrap_or(asked);

        if has("Decide which history to keep") {
            self.give_up_other_history(asked)
        } else if has("Stop its agents") {
            self.give_up_other_cluster(asked)
        } else if has("remove `serf/local.snapshot`") || has("set-aside -data-dir") {
            self.discard_membership(named)
        } else if has("restore your latest snapshot") && self.has_only_empty_servers() {
            self.start_over()
        } else if has("Restore a snapshot") && self.snapshot.is_some() && self.losses.is_empty {
            self.restore();
            Ok(true)
        } else if has("run `agent join -wan` with it") {
            let api = self.api(asked);
            let other = if is_remote(asked) {
                1
            } else {
                self.topology.remote()[0]
            };
            let joined = self.call(async move { api.join_wan(&name(other)).await });
            joined.map(|()| true).map_err(|error| error.to_string())
        } else if has("run `agent join` with the address") {
            self.join_datacenter(asked)
        } else if has("restart the agent on") {
            self.terminate(named);
            Ok(true)
        } else if has("Start ") {
            Ok(self.start_disabled())
        } else {
            Ok(false)
        }
    }

    /// Follows the advice in a server's exit message once the other servers have a leader. A server that has left no longer knows
    /// its cluster or its members, so it may be unable to repair itself.
    pub(super) fn follow_exit_message(&mut self, host: u8, message: &str) {
        if !self.losses.unbound_clients.contains(&host) {
            self.fail(Broken::NotBack, format!("n{host} does not heal: {message}"));
        }

        self.losses.needs_person = true;
        let has_leader = self
            .topology
            .servers()
            .into_iter()
            .any(|other| self.is_ready(other));
        if has_leader && self.cluster.has_raft_folder(host) {
            self.note(format!(
                "the administrator sets the data of n{host} aside: {message}"
            ));
            self.cluster.move_raft_folder_aside(host);
        }
    }

    pub(super) fn host_named(&self, node: &str) -> Option<u8> {
        let mut hosts = self.topology.agents().into_iter();
        hosts.find(|host| name(*host) == node)
    }

    /// The servers of the datacenter of a host.
    fn servers_beside(&self, host: u8) -> Vec<u8> {
        if is_remote(host) {
            self.topology.remote()
        } else {
            self.topology.servers()
        }
    }

    /// The server whose data the administrator keeps. It prefers a server that has not joined a drill, then a server that accepts
    /// writes, and then the one with the highest commit index.
    fn best_server(&self, asked: u8) -> u8 {
        let rank = |host: &u8| {
            let committed = self.cluster.raft(*host).map(|raft| raft.committed);
            let is_stray = self.losses.strays.contains(host);
            (!is_stray, self.is_ready(*host), committed)
        };
        let servers = self.servers_beside(asked).into_iter();
        servers.max_by_key(rank).unwrap_or(asked)
    }

    fn give_up_other_history(&mut self, asked: u8) -> Outcome {
        let alarms = self
            .cluster
            .ask(self.best_server(asked), |node| node.own_health().alarms());
        let alarms = alarms.into_iter().flatten();
        let diverged = alarms.filter(|alarm| alarm.kind == AlarmKind::DivergedHistory);
        let others: Vec<u8> = diverged
            .filter_map(|alarm| self.host_named(&alarm.node))
            .collect();
        for host in &others {
            self.set_aside(*host)?;
        }
        Ok(!others.is_empty())
    }

    fn give_up_other_cluster(&mut self, asked: u8) -> Outcome {
        let best = self.best_server(asked);
        let cluster_of = |swarm: &Self, host: u8| {
            let member = swarm
                .cluster
                .ask(host, |node| node.membership().local_member())?;
            agent_gossip::affiliation::cluster_of(&member.tags)
        };
        let mut others = self.topology.agents();
        others.retain(|host| {
            let cluster = cluster_of(self, *host);
            is_remote(*host) == is_remote(best)
                && cluster.is_some()
                && cluster != cluster_of(self, best)
        });
        for host in &others {
            self.discard_membership(*host)?;
        }
        Ok(!others.is_empty())
    }

    fn has_only_empty_servers(&self) -> bool {
        let mut servers = self.topology.servers().into_iter();
        servers.all(|host| {
            self.cluster
                .raft(host)
                .is_some_and(|raft| raft.committed == 0)
        })
    }

    /// Forms a new cluster while the clients run, and restores the snapshot.
    fn start_over(&mut self) -> Outcome {
        self.rebuild();
        self.restore();
        let _ = self.wait(STOP_TIME_MAX, |swarm| {
            if swarm.is_ready(1) {
                Ok(())
            } else {
                Err("no leader".to_owned())
            }
        });
        Ok(true)
    }

    /// Stops an agent, and removes the data that binds it to a cluster from its disk.
    fn discard_membership(&mut self, host: u8) -> Outcome {
        self.service(host).is_disabled = true;
        self.kill(host);
        if !self.topology.clients().contains(&host) {
            return self.set_aside(host);
        }
        self.cluster.remove_gossip_snapshot(host);
        Ok(true)
    }

    fn join_datacenter(&mut self, host: u8) -> Outcome {
        let api = self.api(host);
        let best = self.best_server(host);
        if best == host {
            return Ok(false);
        }
        let joined = self.call(async move { api.join(&name(best)).await });
        joined.map(|()| true).map_err(|error| error.to_string())
    }

    /// `agent leave -node=NAME`. The agent stays stopped.
    fn run_leave(&mut self, host: u8) -> Outcome {
        let api = self.api(host);
        self.service(host).is_disabled = true;
        let left = self.call(async move {
            api.self_().await?;
            api.leave().await
        });
        left.map_err(|error| error.to_string())?;
        self.expect_exit(host);
        self.wait(STOP_TIME_MAX * 2, |swarm| {
            if swarm.cluster.has_process(host) {
                Err("the agent does not exit".to_owned())
            } else {
                Ok(())
            }
        })?;
        Ok(true)
    }

    /// Imitates `agent operator raft set-aside`, which cannot run here because it uses the real disk.
    fn set_aside(&mut self, host: u8) -> Outcome {
        if self.cluster.has_process(host) {
            self.run_leave(host)?;
        }
        if !self.cluster.has_raft_folder(host) {
            return Err("the server has no Raft data".to_owned());
        }
        self.cluster.move_raft_folder_aside(host);
        self.service(host).bootstrap_expect = None;
        Ok(true)
    }

    /// Imitates `agent operator raft recover`, which cannot run here because it uses the real disk.
    pub(super) fn recover(&mut self, host: u8) -> Result<(), String> {
        let leader_before = self.leader_beside(host);
        let status = self.call(status(self.api(host)));
        let status = status.map_err(|error| error.to_string())?;
        let survivor = status
            .survivor
            .filter(|survivor| survivor.name == name(host));
        let survivor = survivor.ok_or("the server is not the survivor")?;
        if let Some(leader) =
            leader_before.filter(|leader| self.leader_beside(host) == Some(*leader))
        {
            let what = format!("n{host} may be recovered, although n{leader} leads and responds");
            self.fail(Broken::SecondCluster, what);
        }

        let committed = self.cluster.raft(host).map_or(0, |raft| raft.committed);
        // A leader with a slow disk may commit entries before it has written them itself.
        let committed = committed.min(survivor.last_index);
        self.accept_fork(committed, &format!("n{host} is recovered"));
        let given_up = status
            .servers
            .iter()
            .filter(|server| server.last_index.is_none());
        let given_up: Vec<_> = given_up
            .map(|server| LostServer {
                id: server.id,
                address: server.address,
            })
            .collect();
        self.cluster.order_recovery(host, &survivor, &given_up);
        Ok(())
    }

    /// A ready leader that `host` can reach at the address in its own Raft configuration.
    fn leader_beside(&self, host: u8) -> Option<u8> {
        let leader = self.leader.as_ref()?.host;
        let address = format!("{}:8300", self.cluster.address(leader));
        let is_recorded = self
            .cluster
            .server_info(host)?
            .configuration
            .contains(&address);
        let is_same_cluster =
            self.cluster.raft(host)?.cluster == self.cluster.raft(leader)?.cluster;
        let responds = self.faults.0.is_empty() && self.is_ready(leader);
        (is_recorded && is_same_cluster && responds).then_some(leader)
    }

    /// Starts the agents that the administrator has stopped. Returns whether there were any.
    fn start_disabled(&mut self) -> bool {
        let services = self.services.values_mut();
        let disabled =
            services.filter_map(|service| std::mem::take(&mut service.is_disabled).then_some(()));
        let has_any = disabled.count() > 0;
        if has_any {
            self.run(super::CHECK_INTERVAL);
        }
        has_any
    }
}
