//! The totals of requests and commits on each server, for the charts of the web interface.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;

use super::{Error, Node, Server};
use agent_acl::{Access, Resource};
use agent_rpc::{ServerActivity, call};

/// Timeout of a request to one server. It is short because the overview page waits for all answers, and polls every two seconds.
pub(crate) const ASK_TIMEOUT: Duration = Duration::from_millis(500);

impl Node {
    /// Returns the request and commit totals of this server or, with `all_servers`, of every responding server in the datacenter.
    /// Works without a leader.
    ///
    /// # Errors
    /// Without `operator:read`, or if no server responds.
    pub async fn activity(&self, all_servers: bool) -> Result<Vec<ServerActivity>, Error> {
        let route = self.route();
        let Some(server) = route.local_server() else {
            return route.call(call::Activity { all_servers }).await;
        };

        let mut found = vec![self.own_activity(server).await?];
        if all_servers {
            found.extend(self.activity_of_others().await);
        }
        Ok(found)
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
        let mut asked = Vec::new();
        for (_, address) in self.membership().other_servers() {
            let request = call::Activity { all_servers: false };
            asked.push(self.route().call_server(address, request, deadline));
        }

        let answered = join_all(asked).await.into_iter().filter_map(Result::ok);
        answered.flatten().collect()
    }
}
