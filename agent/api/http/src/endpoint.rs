//! The row that describes an endpoint: one method on one path.
//!
//! Each file in `endpoints/` begins with the rows of its handlers. Routing, authorization, the check of parameters, the manual's
//! list of endpoints and the access checker all read these rows.

use futures::future::BoxFuture;

use crate::Context;
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_acl::{Access, Resource};

/// Declares an [`Endpoint`]: its method, its path, its [`Permission`] and its handler, which is an
/// `async fn(&Context, &Request) -> Result<Response, Error>`. A handler of several rows can take a third argument from the row.
macro_rules! endpoint {
    ($method:ident, $path:literal, $permission:expr, $handler:expr $(, $argument:expr)?) => {
        $crate::endpoint::Endpoint::new(
            stringify!($method),
            $path,
            $permission,
            |context, request| Box::pin($handler(context, request $(, $argument)?)),
        )
    };
}
pub(crate) use endpoint;

/// The future of a handler. Each is boxed separately, so that no request allocates as much as the largest handler needs.
pub(crate) type ResponseFuture<'a> = BoxFuture<'a, Result<Response, Error>>;

type Handler = for<'a> fn(&'a Context, &'a Request) -> ResponseFuture<'a>;

/// An endpoint of the HTTP API.
pub struct Endpoint {
    /// The HTTP method.
    pub method: &'static str,
    /// The path. If it ends in `/`, it also matches everything below it.
    pub path: &'static str,
    /// The permission that a request needs.
    pub permission: Permission,
    /// The query parameters, apart from those that all requests, all reads or all blocking queries have.
    pub params: &'static [&'static str],
    /// Whether the endpoint takes `?index=` and `?wait=`.
    pub blocks: bool,
    pub(crate) handler: Handler,
    pub(crate) other_params: OtherParams,
    pub(crate) refuses_empty_cas: bool,
    pub(crate) selection: Option<Selection>,
    pub(crate) datacenter: Datacenter,
    pub(crate) remote_check: Option<RemoteCheck>,
    pub(crate) needs_acls: bool,
    pub(crate) limit: Limit,
    pub(crate) subject: Option<Subject>,
    pub(crate) is_stream: bool,
}

/// The permission that an endpoint requires, and where it is checked.
///
/// Cluster state is authorized by the server that answers the request, even if another agent forwards it. State of this agent is
/// authorized here.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// None: the endpoint is public.
    Public,
    /// Checked by the server that answers the request: `agent_acl` has the permission of each query and command.
    CheckedByServer,
    /// This access to this resource, checked before the handler runs. The resource's name is this agent's node name.
    Agent(Resource, Access),
    /// Like [`Permission::Agent`], for administering this agent. Only the agent's own ACL settings apply.
    Host(Resource, Access),
    /// Checked by the handler, because the permission depends on the request or the response is filtered. The handler must pass
    /// the token's permissions to get any data.
    CheckedByHandler,
    /// Like [`Permission::CheckedByHandler`], for a TTL check update, which must not wait for unavailable servers.
    Report,
    /// `operator:read`, for the cluster diagnosis, which must also work during an outage.
    Diagnosis,
}

/// What happens to a query parameter that the endpoint does not use.
#[derive(Clone, Copy)]
pub(crate) enum OtherParams {
    /// It is listed in a warning header. The default for `GET`.
    Ignored,
    /// The request is refused, because the parameter may be meant as a condition or a limit of the write. The listed names are
    /// only ignored. The default for other methods.
    RefusedExcept(&'static [&'static str]),
}

/// When a response has only some of the rows that its blocking query waits on, so that a write may leave it unchanged.
#[derive(Clone, Copy)]
pub(crate) enum Selection {
    Always,
    /// With `?filter=`, `?tag=` or `?node-meta=`, or if ACLs hide rows.
    ByFilterOrToken,
    /// If ACLs hide rows of `?recurse` or `?keys`.
    ByTokenInPrefix,
}

/// The datacenter that handles a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Datacenter {
    /// The one that `?dc=` or its alias `?datacenter=` names, or else the agent's own. The default.
    Requested,
    /// Like [`Datacenter::Requested`], but the alias has no effect, as in Consul.
    RequestedByDc,
    /// Always the agent's own, because the request concerns this agent or all datacenters. `?dc=` must name a known one.
    Own,
    /// Always the primary, from which the others replicate config entries and intentions.
    Primary,
    /// The requested one, or the primary if the requested one replicates its ACL objects from there.
    AclSource,
}

/// How a request to another datacenter is authorized, where the token may have other permissions than at this agent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RemoteCheck {
    /// The servers there check the handler's queries and commands.
    ByServer,
    /// The handler's queries need less than `operator:read`, so the agent first sends one that needs it.
    OperatorRead,
    /// The agent first sends a query that needs `acl:read`, so that it reads a huge body only for such a token.
    AclRead,
}

/// How a client's rate limit applies.
#[derive(Clone, Copy)]
pub(crate) enum Limit {
    /// The default.
    Applies,
    /// The limit applies unless the handler exempts the request, for example because it reports a failure. See
    /// [`Context::admit_command`], [`Context::admit_entry`] and [`Context::admit_check_status`].
    UnlessBadNews,
    /// The limit applies unless this function returns true.
    Unless(fn(&Request) -> bool),
    Exempt,
}

/// What the rest of the path names, for `agent top`.
#[derive(Clone, Copy)]
pub(crate) enum Subject {
    Key,
    Service,
}

impl Endpoint {
    /// Use [`endpoint!`], which boxes the handler's future.
    pub(crate) const fn new(
        method: &'static str,
        path: &'static str,
        permission: Permission,
        handler: Handler,
    ) -> Self {
        Self {
            method,
            path,
            permission,
            handler,
            params: &[],
            blocks: false,
            other_params: match method.as_bytes() {
                b"GET" => OtherParams::Ignored,
                _ => OtherParams::RefusedExcept(&[]),
            },
            refuses_empty_cas: false,
            selection: None,
            datacenter: Datacenter::Requested,
            remote_check: None,
            needs_acls: false,
            limit: Limit::Applies,
            subject: None,
            is_stream: false,
        }
    }

    /// Whether the method is `GET`.
    pub(crate) const fn is_get(&self) -> bool {
        matches!(self.method.as_bytes(), b"GET")
    }

    pub(crate) const fn params(self, params: &'static [&'static str]) -> Self {
        Self { params, ..self }
    }

    pub(crate) const fn other_params(self, other_params: OtherParams) -> Self {
        Self {
            other_params,
            ..self
        }
    }

    /// Refuses an empty `?cas=`, as from an unset shell variable, which the handler would take for no condition.
    pub(crate) const fn refuses_empty_cas(self) -> Self {
        Self {
            refuses_empty_cas: true,
            ..self
        }
    }

    pub(crate) const fn blocks(self) -> Self {
        Self {
            blocks: true,
            ..self
        }
    }

    /// Like [`Endpoint::blocks`], and the query keeps waiting while writes leave its response unchanged.
    pub(crate) const fn blocks_on(self, selection: Selection) -> Self {
        assert!(self.is_get(), "only a read may be repeated");
        Self {
            selection: Some(selection),
            ..self.blocks()
        }
    }

    pub(crate) const fn datacenter(self, datacenter: Datacenter) -> Self {
        assert!(
            self.needs_acls || !matches!(datacenter, Datacenter::AclSource),
            "call `needs_acls` first: only ACL endpoints look up their source"
        );
        Self { datacenter, ..self }
    }

    /// Replaces the check of the [`Permission`] for a request to another datacenter.
    pub(crate) const fn remote_check(self, check: RemoteCheck) -> Self {
        Self {
            remote_check: Some(check),
            ..self
        }
    }

    /// Marks an endpoint of the ACL system, which answers 401 while ACLs are disabled.
    pub(crate) const fn needs_acls(self) -> Self {
        Self {
            needs_acls: true,
            ..self
        }
    }

    /// Like [`Endpoint::needs_acls`], for stored ACL objects, which the servers of another datacenter guard themselves.
    pub(crate) const fn acl_objects(self) -> Self {
        self.needs_acls().remote_check(RemoteCheck::ByServer)
    }

    pub(crate) const fn limit(self, limit: Limit) -> Self {
        Self { limit, ..self }
    }

    pub(crate) const fn subject(self, subject: Subject) -> Self {
        Self {
            subject: Some(subject),
            ..self
        }
    }

    /// Marks a response that lasts until the client disconnects.
    pub(crate) const fn streams(self) -> Self {
        Self {
            is_stream: true,
            ..self
        }
    }
}
