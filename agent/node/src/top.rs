//! Reports which clients send the most requests, from the counts in `agent_rpc::traffic`.
//!
//! A request is counted where it first enters a server: at its HTTP or DNS port, or as an RPC from a client agent or another
//! datacenter. Servers mark the requests that they forward to each other, so the sum over the servers is the datacenter's total.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::{Caller, Error, Node};
use agent_acl::{Access, Permissions, Resource};
use agent_gossip::Status;
use agent_rpc::{TrafficReport, TrafficRow, call};

/// Timeout of a request to one server, which may be slow because it is flooded with requests.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_secs(3);

const HIDDEN: &str = "(hidden by ACLs)";

impl Node {
    /// The requests of the last minute: those that this agent has received, or with `all_servers` those of the
    /// datacenter. Works without a leader.
    ///
    /// # Errors
    /// Without `operator:read`, or if no server responds.
    pub async fn traffic(&self, all_servers: bool) -> Result<TrafficReport, Error> {
        if self.scope.remote_datacenter.is_none() && !all_servers {
            return self.own_traffic().await;
        }
        if self.route().local_server().is_some() {
            return self.gather_traffic().await;
        }
        self.route().call(call::Traffic { all_servers }).await
    }

    async fn gather_traffic(&self) -> Result<TrafficReport, Error> {
        let mut report = self.own_traffic().await?;
        let deadline = Instant::now() + ASK_TIMEOUT;
        let others = self.membership().other_servers();
        let asked = others.iter().map(|(_, address)| {
            let request = call::Traffic { all_servers: false };
            self.route().call_server(*address, request, deadline)
        });
        let answers = join_all(asked.collect::<Vec<_>>()).await;
        for ((name, _), answer) in others.into_iter().zip(answers) {
            let Ok(mut other) = answer else {
                report.silent_servers.push(name);
                continue;
            };
            report.seconds = report.seconds.max(other.seconds);
            for (list, more) in report.lists_mut().into_iter().zip(other.lists_mut()) {
                list.append(more);
            }
        }
        report.condense();
        Ok(report)
    }

    /// This agent's counts, without secrets and without the names that the caller may not read.
    async fn own_traffic(&self) -> Result<TrafficReport, Error> {
        let node = self.clone().without_rate_limits();
        let permissions = node.permissions().await?;
        permissions.need(Resource::Operator, "", Access::Read)?;
        let may_read = |resource, name: &str| permissions.may(resource, name, Access::Read);

        let mut report = self.inner.limiter.traffic.report(Instant::now());
        let describes = may_read(Resource::Acl, "");
        let named = report
            .tokens
            .iter_mut()
            .map(|row| node.name_token(row, describes));
        join_all(named.collect::<Vec<_>>()).await;

        for (list, resource) in [
            (&mut report.keys, Resource::Key),
            (&mut report.services, Resource::Service),
        ] {
            for row in list.iter_mut().filter(|row| !may_read(resource, &row.name)) {
                HIDDEN.clone_into(&mut row.name);
            }
        }

        for member in self
            .members()
            .iter()
            .filter(|member| member.status == Status::Alive)
        {
            let address = member.addr.ip().to_string();
            let row = report.addresses.iter_mut().find(|row| row.name == address);
            if let Some(row) = row
                && may_read(Resource::Node, &member.name)
            {
                row.description.clone_from(&member.name);
            }
        }
        report.condense();
        Ok(report)
    }

    /// Replaces the secret ID in a row's name with the token's accessor ID, and optionally adds its description.
    async fn name_token(&self, row: &mut TrafficRow, with_description: bool) {
        let secret = std::mem::replace(&mut row.name, "(unknown token)".to_owned());
        let node = self.with_caller(Caller::Token(secret.as_str().into()));
        if let Ok(Ok(Permissions::Token(token))) =
            timeout(ASK_TIMEOUT / 3, node.permissions()).await
        {
            row.name = token.accessor().to_string();
        }

        if with_description
            && let Some(server) = self.server()
            && let Some(token) = server.shared.load().acl().token_of(&secret)
        {
            row.description.clone_from(&token.description);
        }
    }
}
