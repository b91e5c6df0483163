//! `?dc=`: forwards requests to other datacenters.

use super::route::{Catalog, Connect, Coordinate, Event, Operator, Route, Tokens};
use super::{Context, ResponseFuture};
use crate::Settings;
use crate::error::Error;
use crate::request::{Params, Request};
use agent_node as node;

/// Where to handle a request that is not simply for the local datacenter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Destination {
    /// In the named remote datacenter.
    Remote(String),
    /// In the primary datacenter, which may be this one.
    Primary,
    /// On this agent, because the route concerns the agent itself. The named datacenter must exist.
    Local(String),
}

/// Converts `?datacenter=` to `?dc=`. As in Consul, the alias takes precedence. Routes about this agent or about all datacenters
/// ignore it.
pub(super) fn apply_alias(route: Route, params: &mut Params) {
    if let Some(name) = params.non_empty("datacenter").map(str::to_ascii_lowercase)
        && !matches!(
            route,
            Route::Connect(Connect::Authorize) | Route::Operator(Operator::Keyring)
        )
        && !is_about_agent(route)
    {
        params.put_first("dc", &name);
    }
}

fn is_about_agent(route: Route) -> bool {
    matches!(
        route,
        Route::Agent(_)
            | Route::Local(_)
            | Route::Tokens(Tokens::SetAgentToken)
            | Route::Event(Event::List)
            | Route::Catalog(Catalog::Datacenters)
            | Route::Coordinate(Coordinate::Datacenters)
    )
}

/// Where a request is handled; `None` for this datacenter. Pure.
///
/// `requested` is the value of `?dc=`.
pub(crate) fn destination(
    settings: &Settings,
    route: Route,
    method: &str,
    requested: Option<&str>,
) -> Option<Destination> {
    let requested = requested.unwrap_or(&settings.datacenter);
    let is_read = matches!(method, "GET" | "HEAD");
    if is_about_agent(route) && requested != settings.datacenter {
        return Some(Destination::Local(requested.to_owned()));
    }

    match route {
        // Config entries, and intentions, which are part of them, are always written in the primary datacenter. The
        // others replicate them from there.
        Route::Config(_) | Route::Connect(Connect::Intentions | Connect::Intention) if !is_read => {
            Some(Destination::Primary)
        }
        Route::Kv
        | Route::Snapshot
        | Route::Txn
        | Route::History(_)
        | Route::Undo(_)
        | Route::Status(_)
        | Route::Agent(_)
        | Route::Local(_)
        | Route::Catalog(_)
        | Route::Health(_)
        | Route::Session(_)
        | Route::Operator(_)
        | Route::Query(_)
        | Route::Coordinate(_)
        | Route::Config(_)
        | Route::Connect(_)
        | Route::Event(_)
        | Route::Mesh(_)
        | Route::Ui(_)
        | Route::Acl(_)
        | Route::Tokens(_)
        | Route::Unsupported(_) => {
            (requested != settings.datacenter).then(|| Destination::Remote(requested.to_owned()))
        }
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

    /// Dispatches a request to its [`Destination`].
    pub(crate) fn dispatch_to(
        &self,
        to: Destination,
        route: Route,
        request: Request,
        rest: String,
    ) -> ResponseFuture<'_> {
        Box::pin(async move {
            match to {
                Destination::Remote(datacenter) => {
                    let remote = self.for_datacenter(&datacenter);
                    let method = request.method.clone();
                    let may_wait = method == "GET" && request.params.has("index");
                    // Boxed, to keep the future of a blocking query small.
                    Box::pin(remote.authorize_remotely(route, method.as_str())).await?;
                    let response = remote.dispatch(route, request, rest).await?;
                    if may_wait {
                        Box::pin(remote.authorize_remotely(route, "GET")).await?;
                    }
                    Ok(response)
                }
                Destination::Primary => {
                    let primary = self.for_datacenter(&self.confirmed_primary().await?);
                    primary.dispatch(route, request, rest).await
                }
                Destination::Local(datacenter) => {
                    let known = self.node().datacenters().await?;
                    if !known.iter().any(|candidate| candidate.name == datacenter) {
                        return Err(Error::from(node::Error::NoPath));
                    }
                    self.dispatch(route, request, rest).await
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::route::{Agent, Config};
    use super::*;
    use crate::tests::settings;

    #[test]
    fn datacenter_parameter_becomes_a_lowercase_dc_except_for_authorize_and_keyring() {
        for (route, wanted) in [
            (Route::Txn, Some("dc2")),
            (Route::Connect(Connect::Authorize), None),
            (Route::Operator(Operator::Keyring), None),
        ] {
            let mut params = Params::parse("datacenter=DC2");
            apply_alias(route, &mut params);
            assert_eq!(params.get("dc"), wanted, "{route:?}");
        }
    }

    fn to(route: Route, method: &str, asked: Option<&str>) -> Option<Destination> {
        destination(&settings(), route, method, asked)
    }

    #[test]
    fn requests_are_forwarded_to_the_right_datacenter() {
        let remote = |dc: &str| Some(Destination::Remote(dc.into()));
        let own = |dc: &str| Some(Destination::Local(dc.into()));
        for (route, method, asked, wanted) in [
            (Route::Kv, "GET", None, None),
            (Route::Kv, "GET", Some("dc1"), None),
            (Route::Kv, "PUT", Some("dc2"), remote("dc2")),
            (Route::Event(Event::Fire), "PUT", Some("dc2"), remote("dc2")),
            (Route::Event(Event::List), "GET", Some("dc2"), own("dc2")),
            (
                Route::Agent(Agent::SelfInfo),
                "GET",
                Some("dc2"),
                own("dc2"),
            ),
            (Route::Agent(Agent::SelfInfo), "GET", Some("dc1"), None),
            (Route::Catalog(Catalog::Datacenters), "GET", None, None),
            (
                Route::Config(Config::Entries),
                "GET",
                Some("dc2"),
                remote("dc2"),
            ),
            (Route::Config(Config::Entries), "GET", None, None),
            (
                Route::Config(Config::Entries),
                "DELETE",
                Some("dc2"),
                Some(Destination::Primary),
            ),
            (
                Route::Config(Config::Apply),
                "PUT",
                None,
                Some(Destination::Primary),
            ),
            (
                Route::Config(Config::Apply),
                "PUT",
                Some("dc7"),
                Some(Destination::Primary),
            ),
            (
                Route::Connect(Connect::Intentions),
                "POST",
                None,
                Some(Destination::Primary),
            ),
            (Route::Connect(Connect::Intentions), "GET", None, None),
        ] {
            assert_eq!(
                to(route, method, asked),
                wanted,
                "{route:?} {method} {asked:?}"
            );
        }
    }
}
