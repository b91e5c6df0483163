//! Consul's own objects as Kubernetes resources: config entries, ACL policies, roles, tokens and auth methods.
//! This crate makes the decisions, as pure functions of the resource and of the state in Consul.
//!
//! - `plan`: the steps of one reconcile
//! - `declared`: a common form for resources of all kinds
//! - `content`: the desired object, in the format of Consul's API
//! - `requests`: how the object is read, written and deleted
//! - `differences`: in which fields the object in Consul differs
//! - `decide`: whether to write it, and who owns it
//! - `mark`, `takeover`: how an object names its resource, and when a resource of that name takes it over
//! - `token`: renewal of tokens, and their Secrets
//! - `auth_method`, `issuer`: logins of pods, and the keys that verify them
//! - `failure`, `verdict`: the resource's conditions
//!
//! May use the operator's pure crates and the agent's group `data`, but no client and no clock.

mod auth_method;
mod content;
mod decide;
mod declared;
mod differences;
mod failure;
mod issuer;
mod mark;
mod plan;
mod requests;
mod takeover;
mod token;
mod verdict;

pub use auth_method::{BINDING_RULES, SIGNING_KEYS};
pub use content::Content;
pub use decide::{Claim, remains};
pub use declared::{Declared, FINALIZER, ObjectKind};
pub use failure::{Failure, OutageReaction, react_to_outage};
pub use issuer::Issuer;
pub use operator_api::agent::api::Request;
pub use plan::{Checked, Observed, Plan, Step, check, confirm, plan};
pub use requests::{answer_to_read, answer_to_write};
pub use takeover::has_owner;
pub use token::{SecretWrite, TOKEN_RECORD};
pub use verdict::{Verdict, conditions, requeue_delay, stalled_reason};

#[cfg(test)]
mod tests;
