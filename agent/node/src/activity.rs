//! The totals of requests and commits on each server, for the charts of the web interface.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::{Error, Node, Server};
use agent_acl::{Access, Resource};
use agent_rpc::{Answer, Request, ServerActivity};

/// Timeout of a request to one server. The overview waits for the answers, and asks again after two seconds.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

impl Node {
    /// The totals of this server or, with `all_servers`, of every responding server in the datacenter. Works without a leader.
    ///
    /// # Errors
    /// Without `operator:read`, or if no server of 0.7.0 or later responds.
    pub async fn activity(&self, all_servers: bool) -> Result<Vec<ServerActivity>, Error> {
        let request = || Request::Activity { all_servers };
        let answer = match (&self.scope.remote_datacenter, &self.inner.server) {
            (Some(datacenter), _) => {
                let deadline = Instant::now() + ASK_TIMEOUT * 3;
                let route = self.route();
                route.ask_datacenter(datacenter, request, deadline).await
            }
            (None, Some(server)) => {
                let mut found = vec![self.own_activity(server).await?];
                if all_servers {
                    found.extend(self.activity_of_others().await);
                }
                return Ok(found);
            }
            (None, None) => {
                let route = self.route();
                route.ask_until_accepted(&request(), ASK_TIMEOUT * 2).await
            }
        };
        match answer? {
            Answer::Activity(found) => Ok(found),
            _ => Err(Error::Unknown),
        }
    }

    async fn own_activity(&self, server: &Server) -> Result<ServerActivity, Error> {
        let permissions = self.clone().without_rate_limits().permissions().await?;
        permissions.need(Resource::Operator, "", Access::Read)?;

        let (requests, uptime) = self.inner.limiter.traffic.total(Instant::now());
        let (commits, commit_time) = server.consensus.commit_totals();
        Ok(ServerActivity {
            name: self.config().node_name.clone(),
            uptime_milliseconds: uptime.as_millis() as u64,
            requests,
            commits,
            commit_microseconds: commit_time.as_micros() as u64,
        })
    }

    async fn activity_of_others(&self) -> Vec<ServerActivity> {
        let deadline = Instant::now() + ASK_TIMEOUT;
        let request = Request::Activity { all_servers: false };
        let mut asked = Vec::new();
        for (_, address) in self.membership().other_servers() {
            asked.push(self.route().ask(address, &request, deadline));
        }

        let mut found = Vec::new();
        for response in join_all(asked).await {
            if let Ok(Answer::Activity(activity)) = response.0 {
                found.extend(activity);
            }
        }
        found
    }
}
