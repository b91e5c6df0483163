//! `?dc=`: forwards requests to other datacenters.

use crate::endpoint::{Datacenter, Endpoint, RemoteCheck};
use crate::error::Error;
use crate::request::{Params, Request};
use crate::response::Response;
use crate::{Context, Settings};
use agent_node as node;

/// Where to handle a request that is not simply for the local datacenter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination<'a> {
    /// In the named remote datacenter.
    Remote(&'a str),
    /// In the primary datacenter, which may be this one.
    Primary,
    /// On this agent, because the endpoint concerns the agent itself. The named datacenter must exist.
    Local(&'a str),
}

/// Converts `?datacenter=` to `?dc=`. As in Consul, the alias takes precedence.
pub(super) fn apply_alias(endpoint: &Endpoint, params: &mut Params) {
    if let Some(name) = params.non_empty("datacenter").map(str::to_ascii_lowercase)
        && !matches!(
            endpoint.datacenter,
            Datacenter::RequestedByDc | Datacenter::Own
        )
    {
        params.set("dc", &name);
    }
}

/// Where a request is handled; `None` for this datacenter. Pure.
pub(super) fn destination<'a>(
    settings: &Settings,
    endpoint: &Endpoint,
    params: &'a Params,
) -> Option<Destination<'a>> {
    let other = params
        .non_empty("dc")
        .filter(|dc| *dc != settings.datacenter);
    match endpoint.datacenter {
        Datacenter::Requested | Datacenter::RequestedByDc | Datacenter::AclSource => {
            other.map(Destination::Remote)
        }
        Datacenter::Own => other.map(Destination::Local),
        Datacenter::Primary => Some(Destination::Primary),
    }
}

impl Context {
    /// As [`Context::primary_datacenter`], but a client asks its leader instead of assuming that its datacenter is the primary.
    async fn confirmed_primary(&self) -> Result<String, Error> {
        if let Some(primary) = self.node().membership().announced_primary() {
            return Ok(primary);
        }
        let settings = self.settings();
        if !settings.server && settings.primary_datacenter == settings.datacenter {
            let source = self.node().acl_replication_status().await?.source;
            if !source.is_empty() {
                return Ok(source);
            }
        }
        Ok(settings.primary_datacenter.clone())
    }

    /// Runs the handler at a [`Destination`].
    pub(super) async fn call_at(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        to: Destination<'_>,
    ) -> Result<Response, Error> {
        match to {
            Destination::Remote(datacenter) => {
                let remote = self.for_datacenter(datacenter);
                match endpoint.remote_check {
                    // Boxed: 2,376 bytes, which every query to another datacenter would hold.
                    Some(check) => Box::pin(remote.call_checked(endpoint, request, check)).await,
                    None => remote.call(endpoint, request).await,
                }
            }
            Destination::Primary => {
                let primary = self.for_datacenter(&self.confirmed_primary().await?);
                primary.call(endpoint, request).await
            }
            Destination::Local(datacenter) => {
                let known = self.node().datacenters().await?;
                if !known.iter().any(|candidate| candidate.name == datacenter) {
                    return Err(Error::from(node::Error::NoPath));
                }
                self.call(endpoint, request).await
            }
        }
    }

    /// Runs the handler in another datacenter, which checks the token first, and again after a wait.
    async fn call_checked(
        &self,
        endpoint: &Endpoint,
        request: &Request,
        check: RemoteCheck,
    ) -> Result<Response, Error> {
        self.authorize_remotely(check).await?;
        let response = self.call(endpoint, request).await?;
        if endpoint.is_get() && request.params.has("index") {
            self.authorize_remotely(check).await?;
        }
        Ok(response)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoint_of;
    use crate::tests::settings;

    #[test]
    fn datacenter_parameter_becomes_a_lowercase_dc_except_for_authorize_and_keyring() {
        for (method, path, wanted) in [
            ("PUT", "/v1/txn", Some("dc2")),
            ("POST", "/v1/agent/connect/authorize", None),
            ("GET", "/v1/operator/keyring", None),
        ] {
            let mut params = Params::parse("datacenter=DC2");
            apply_alias(endpoint_of(method, path).unwrap(), &mut params);
            assert_eq!(params.get("dc"), wanted, "{path}");
        }
    }

    #[test]
    fn requests_are_forwarded_to_the_right_datacenter() {
        let remote = Some(Destination::Remote("dc2"));
        let own = Some(Destination::Local("dc2"));
        let primary = Some(Destination::Primary);
        for (method, path, query, wanted) in [
            ("GET", "/v1/kv/", "", None),
            ("GET", "/v1/kv/", "dc=dc1", None),
            ("PUT", "/v1/kv/", "dc=dc2", remote),
            ("PUT", "/v1/event/fire/", "dc=dc2", remote),
            ("GET", "/v1/event/list", "dc=dc2", own),
            ("GET", "/v1/agent/self", "dc=dc2", own),
            ("GET", "/v1/agent/self", "dc=dc1", None),
            ("GET", "/v1/catalog/datacenters", "", None),
            ("GET", "/v1/config/", "dc=dc2", remote),
            ("GET", "/v1/config/", "", None),
            ("DELETE", "/v1/config/", "dc=dc2", primary),
            ("PUT", "/v1/config", "", primary),
            ("PUT", "/v1/config", "dc=dc7", primary),
            ("POST", "/v1/connect/intentions", "", primary),
            ("GET", "/v1/connect/intentions", "", None),
        ] {
            let endpoint = endpoint_of(method, path).unwrap();
            assert_eq!(
                destination(&settings(), endpoint, &Params::parse(query)),
                wanted,
                "{method} {path}?{query}"
            );
        }
    }
}
