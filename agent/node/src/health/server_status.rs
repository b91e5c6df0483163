//! What each server knows without a leader: the end of its log, and the health of the catalog in its state.

use std::sync::Arc;

use futures::future::join_all;
use tokio::time::{Instant, timeout_at};

use super::observations::ASK_TIMEOUT;
use crate::{Caller, Error, Node, Server};
use agent_acl::{Access, Resource};
use agent_gossip::{Member, Status};
use agent_leader::all_servers_support;
use agent_leader::peers::server_addr;
use agent_rpc::{Answer, Request, ServerStatus};
use agent_state::Query;
use agent_types::diagnosis::CatalogHealth;

impl Node {
    /// Answers [`Request::Status`] for this handle's datacenter.
    pub(crate) async fn answer_status(&self, catalog: bool) -> Result<Answer, Error> {
        match (&self.scope.remote_datacenter, &self.inner.server) {
            (Some(datacenter), _) => {
                let deadline = Instant::now() + ASK_TIMEOUT;
                let asked = self.route().ask_datacenter(
                    datacenter,
                    || Request::Status { catalog },
                    deadline,
                );
                asked.await
            }
            (None, Some(server)) => {
                let (raft, has_leader) = (
                    server.consensus.status(),
                    server.consensus.has_active_leader(),
                );
                Ok(Answer::Status(Box::new(ServerStatus {
                    id: self.membership().id,
                    has_leader,
                    last_term: raft.log_term,
                    last_index: raft.last_index,
                    catalog: match catalog {
                        true => Some(server.catalog_health(&self.scope.caller).await?),
                        false => None,
                    },
                })))
            }
            (None, None) => self.route().ask_servers(&Request::Status { catalog }).await,
        }
    }

    /// The status of this server, or of any other. `members` are those of this handle's datacenter.
    pub(crate) async fn any_server_status(&self, members: &[Arc<Member>]) -> Option<ServerStatus> {
        let is_own = self.is_server() && self.scope.remote_datacenter.is_none();
        if !(is_own || all_servers_support(members, agent_types::version::RELEASE_TAG)) {
            return None;
        }
        let answer = timeout_at(Instant::now() + ASK_TIMEOUT, self.answer_status(true)).await;
        status_of(answer.ok()?)
    }

    /// The statuses of those servers among `members` that answer.
    pub(crate) async fn server_statuses(&self, members: &[Arc<Member>]) -> Vec<ServerStatus> {
        let deadline = Instant::now() + ASK_TIMEOUT;
        // Gossip may be wrong about a failure, and a server that answers must not be given up.
        let servers = members.iter().filter(|member| {
            member.status != Status::Left
                && member.tags.contains_key(agent_types::version::RELEASE_TAG)
        });
        let asked = servers.map(async |member| {
            let answer = match member.id == self.membership().id {
                true if self.is_server() => self.answer_status(false).await,
                _ => {
                    self.route()
                        .ask(
                            server_addr(member)?,
                            &Request::Status { catalog: false },
                            deadline,
                        )
                        .await
                        .0
                }
            };
            status_of(answer).filter(|status| status.id == member.id)
        });
        let asked: Vec<_> = asked.collect();
        join_all(asked).await.into_iter().flatten().collect()
    }
}

impl Server {
    async fn catalog_health(&self, caller: &Caller) -> Result<CatalogHealth, Error> {
        self.check_request(caller, &Request::Status { catalog: true })?;
        let store = self.shared.load();
        let permissions = self.permissions(&store, caller)?;
        let sees_all = permissions.sees_catalog();
        if store.is_large(&Query::NodeInfos { node: None }) {
            agent_env::move_to_pool().await;
        }
        let sees = |resource: Resource, name: &str| {
            sees_all || permissions.may(resource, name, Access::Read)
        };
        let (services, nodes) = store
            .health_counts(&|name| sees(Resource::Service, name), &|name| {
                sees(Resource::Node, name)
            });
        Ok(CatalogHealth {
            services,
            nodes,
            stale: !self.consensus.has_active_leader(),
            filtered_by_acls: !sees_all,
        })
    }
}

fn status_of(answer: Result<Answer, Error>) -> Option<ServerStatus> {
    match answer {
        Ok(Answer::Status(status)) => Some(*status),
        _ => None,
    }
}
