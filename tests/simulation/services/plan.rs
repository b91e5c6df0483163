//! What happens in a run, as data, and how it is printed.

use std::fmt;
use std::time::Duration;

use agent_state::CheckStatus;

use super::definitions::{Check, Edit, Id, Service};
use super::obstacles::{Limit, Quota, Token};

/// The client that gets most steps, and whose agent token may be narrow.
pub(super) const CLIENT: u8 = 1;

/// The client that watchers and DNS queries use, and that remote aliases refer to.
pub(super) const NEIGHBOUR: u8 = 2;

/// The first server.
pub(super) const SERVER: u8 = 3;

#[derive(Debug, Clone, Copy)]
pub(super) struct Setup {
    pub(super) servers: u8,
    /// Hosts 1 to this one get services.
    pub(super) agents: u8,
    /// The agent token of [`CLIENT`]; `None` without ACLs.
    pub(super) agent_token: Option<Token>,
    pub(super) token_ttl: &'static str,
}

pub(super) struct Step {
    pub(super) action: Action,
    pub(super) then: Then,
}

/// What comes between a step and the next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    /// Nothing, so the next step meets a sync in progress.
    Hurry,
    /// The catalog and the watchers catch up.
    Settle,
    /// Also, all agents, DNS and the status are checked.
    Audit,
}

#[derive(Debug, Clone)]
pub(super) enum Action {
    Call(u8, Call),
    /// The power fails after so many disk operations of the call.
    TornCall(u8, Call, u64),
    Reload(u8, Vec<Edit>),
    /// The files are edited while the agent is down for this time.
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
    /// Does what the status of each agent says.
    FollowRemedies,
}

/// A request to the API of an agent.
#[derive(Debug, Clone)]
pub(super) enum Call {
    Register(Service),
    /// With `replace-existing-checks`.
    Replace(Service),
    Deregister(Id),
    RegisterCheck(Check),
    DeregisterCheck(Id),
    Report(Id, CheckStatus),
    /// Of a service, or of the node if the ID is empty.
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
            write!(f, ", and at once")?;
        }
        Ok(())
    }
}
