//! The steps of a run as data, and their display format.

use std::fmt;
use std::time::Duration;

use agent_state::CheckStatus;

use super::definitions::{Check, Edit, Id, Service};
use super::obstacles::{Limit, Quota, Token};

/// The client on which most steps run. Its agent token may have limited permissions.
pub(super) const CLIENT: u8 = 1;

/// The client that watchers and DNS queries use, and that remote aliases refer to.
pub(super) const NEIGHBOUR: u8 = 2;

/// The first server.
pub(super) const SERVER: u8 = 3;

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) servers: u8,
    /// Services are registered on hosts 1 to `agents`.
    pub(super) agents: u8,
    /// The agent token of [`CLIENT`]; `None` without ACLs.
    pub(super) agent_token: Option<Token>,
    pub(super) token_ttl: &'static str,
}

pub(super) struct Step {
    pub(super) action: Action,
    pub(super) then: Then,
}

/// What happens between a step and the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    /// The next step starts immediately, so it overlaps with a sync in progress.
    Hurry,
    /// The catalog and the watchers catch up.
    Settle,
    /// Like `Settle`, and then all agents, DNS and the status are checked.
    Audit,
}

#[derive(Debug, Clone)]
pub(super) enum Action {
    Call(u8, Call),
    /// A call during which power is lost after the given number of disk operations.
    TornCall(u8, Call, u64),
    Reload(u8, Vec<Edit>),
    /// Stops the agent for the given time, and edits its files while it is down.
    Restart(u8, Stop, Duration, Vec<Edit>),
    /// Opens or closes the port of TCP checks.
    TogglePort(u8),
    Wait(Duration),
    DeleteToken(Token),
    ExpireToken,
    SetLimit(Option<Limit>),
    SetQuota(Quota),
    FillDisk,
    FreeDisk,
    KillServers,
    CutOffServers,
    ReturnServers,
    Save,
    Restore,
    /// Follows the remedies in the status of each agent.
    FollowRemedies,
}

/// A request to the API of an agent.
#[derive(Debug, Clone)]
pub(super) enum Call {
    Register(Service),
    /// A registration with `replace-existing-checks`.
    Replace(Service),
    Deregister(Id),
    RegisterCheck(Check),
    DeregisterCheck(Id),
    Report(Id, CheckStatus),
    /// Enables maintenance for a service, or for the node if the ID is empty.
    BeginMaintenance(Id, Token),
    EndMaintenance(Id),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Stop {
    Terminate,
    /// A graceful leave, which removes the node from the catalog.
    Leave,
    Kill,
    PowerLoss,
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.action {
            Action::Call(host, call) => write!(f, "n{host}: {call:?}"),
            Action::TornCall(host, call, after) => {
                write!(f, "n{host}: {call:?}, power loss at disk operation {after}")
            }
            Action::Reload(host, edits) => write!(f, "n{host}: Reload with {edits:?}"),
            Action::Restart(host, stop, pause, edits) => {
                write!(f, "n{host}: {stop:?}, start after {pause:?} with {edits:?}")
            }
            other => write!(f, "{other:?}"),
        }?;
        if self.then == Then::Hurry {
            write!(f, ", then immediately the next step")?;
        }
        Ok(())
    }
}
