//! Checks the [`Permission`] of an endpoint.

use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, Stream};
use futures::{FutureExt as _, StreamExt as _};

use super::datacenter::Destination;
use crate::Context;
use crate::endpoint::{Endpoint, Permission, RemoteCheck};
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_acl::{Access, Permissions, Resource};
use agent_node::{Error as NodeError, ReadOptions};
use agent_state::{GLOBAL_MANAGEMENT, queries};

/// Interval at which the token of a streaming response is checked again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Context {
    /// Checks the endpoint's permission, then runs the handler with the request's token.
    pub(super) async fn dispatch_with_token(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        to: Option<Destination<'_>>,
    ) -> Result<Response, Error> {
        let permission = self.permission_of(endpoint, to);
        let mut context = self.with_token(&request.token.0);
        if !matches!(permission, Permission::Public | Permission::CheckedByServer) {
            // Boxed: 864 bytes, which a blocking query would hold.
            let permissions = Box::pin(context.check(permission)).await?;
            context.set_permissions(permissions);
        }

        let response = context.dispatch_to(endpoint, request, to).await?;
        // The token may have lost the permission while the request waited.
        if matches!(permission, Permission::Agent(..))
            && endpoint.is_get()
            && request.params.non_empty("index").is_some()
        {
            Box::pin(context.check(permission)).await?;
        }
        Ok(response)
    }

    /// The permission that this agent checks for a request.
    fn permission_of(&self, endpoint: &Endpoint, to: Option<Destination<'_>>) -> Permission {
        let is_remote = match to {
            Some(Destination::Remote(_)) => true,
            // A secondary datacenter forwards most ACL writes to the primary.
            None => endpoint.needs_acls && !endpoint.is_get() && !self.is_of_primary(),
            Some(Destination::Primary | Destination::Local(_)) => false,
        };
        if is_remote && endpoint.remote_check.is_some() {
            return Permission::CheckedByServer;
        }
        endpoint.permission
    }

    /// Checks a permission for the request's token, and returns the permissions that the handler gets.
    async fn check(&self, permission: Permission) -> Result<Permissions, NodeError> {
        let node = self.node();
        let name = &self.settings().node_name;
        match permission {
            Permission::Public | Permission::CheckedByServer => Ok(Permissions::Unresolved),
            Permission::Agent(resource, access) => {
                let permissions = node.permissions().await?;
                permissions.need(resource, name, access)?;
                Ok(permissions)
            }
            Permission::Host(resource, access) => {
                let permissions = node.host_permissions().await?;
                permissions.need(resource, name, access)?;
                Ok(Permissions::Unresolved)
            }
            Permission::CheckedByHandler => node.permissions().await,
            Permission::Report => node.permissions_of_report().await,
            Permission::Diagnosis => self.check_diagnosis().await,
        }
    }

    /// While no server can resolve tokens, a client without ACL settings shows its diagnosis to any caller, as it does
    /// `/v1/agent/self`. The caller then has no permissions, so the names of other clients and of services stay hidden.
    async fn check_diagnosis(&self) -> Result<Permissions, NodeError> {
        let permissions = match self.node().permissions().await {
            Err(error) if is_outage(&error) && !self.settings().acl => {
                return Ok(Permissions::Unresolved);
            }
            resolved => resolved?,
        };
        permissions.need(Resource::Operator, "", Access::Read)?;
        Ok(permissions)
    }

    /// Checks that the request's token allows this access to the named resource. For [`Permission::CheckedByHandler`].
    ///
    /// # Errors
    /// 403 if it does not.
    pub(crate) fn authorize(
        &self,
        resource: Resource,
        name: &str,
        access: Access,
    ) -> Result<(), Error> {
        let checked = self.permissions().need(resource, name, access);
        Ok(checked.map_err(NodeError::from)?)
    }

    /// Sends the query with which another datacenter makes this check.
    ///
    /// # Errors
    /// 403 if the token lacks the permission in that datacenter.
    pub(crate) async fn authorize_remotely(&self, check: RemoteCheck) -> Result<(), Error> {
        match check {
            RemoteCheck::ByServer => {}
            RemoteCheck::OperatorRead => {
                self.node().route().raft_configuration(true).await?;
            }
            RemoteCheck::AclRead => {
                let query = queries::acl_policy(GLOBAL_MANAGEMENT);
                self.node().read(query, ReadOptions::default()).await?;
            }
        }
        Ok(())
    }

    /// Ends a streaming response when its token loses the permission.
    pub(crate) fn until_denied(
        &self,
        permission: Permission,
        lines: impl Stream<Item = Bytes> + Send + 'static,
    ) -> BoxStream<'static, Bytes> {
        if self.settings().server && !self.has_acls() {
            return lines.boxed();
        }

        let context = self.for_datacenter(self.datacenter());
        // A server agent can resolve the token locally, so it checks the token before each line. A line never waits for a lookup,
        // because the log matters most during an outage.
        let lines = lines.take_while(move |_| {
            let is_denied = context.settings().server
                && (context.node().has_deleted_token()
                    || context.is_denied(permission).now_or_never() == Some(true));
            std::future::ready(!is_denied)
        });

        let context = self.for_datacenter(self.datacenter());
        let denied = async move {
            while !context.is_denied(permission).await {
                tokio::time::sleep(RECHECK_INTERVAL).await;
            }
        };
        lines.take_until(denied).boxed()
    }

    async fn is_denied(&self, permission: Permission) -> bool {
        matches!(self.check(permission).await, Err(NodeError::Denied(_)))
    }
}

/// Whether a token lookup failed because no server could answer. A limit is no outage, because any caller can exhaust it.
fn is_outage(error: &NodeError) -> bool {
    matches!(
        error,
        NodeError::NoLeader | NodeError::NoServers | NodeError::Unknown(_)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_and_denials_do_not_open_the_diagnosis_as_an_outage_does() {
        for (error, expected) in [
            (NodeError::NoLeader, true),
            (NodeError::NoServers, true),
            (NodeError::TIMEOUT, true),
            (NodeError::RateExceeded, false),
            (NodeError::LeaderRateExceeded, false),
            (NodeError::CallRateExceeded, false),
            (NodeError::Busy, false),
            (NodeError::Denied("ACL not found".into()), false),
        ] {
            assert_eq!(is_outage(&error), expected, "{error:?}");
        }
    }
}
