//! Consul's own objects as Kubernetes resources: config entries, ACL policies, roles, tokens and auth methods.
//! The decisions, as pure functions of the resource and of what Consul has.
//!
//! - `declared`: a resource of any kind, in one form
//! - `content`: the object that its spec wants, as Consul's API accepts it
//! - `requests`: how the object is read, written and deleted
//! - `differences`: in which fields the object in Consul differs
//! - `decide`: whether to write it, and who owns it
//! - `token`: renewal of tokens, and their Secrets
//! - `auth_method`, `issuer`: logins of pods, and the keys that verify them
//! - `verdict`: what the resource reports

mod auth_method;
mod content;
mod decide;
mod declared;
mod differences;
mod issuer;
mod requests;
mod token;
mod verdict;

pub use auth_method::{BINDING_RULES, SIGNING_KEYS};
pub use content::Content;
pub use decide::{
    Claim, Decision, decide, handover, is_to_delete, owns, ready_cluster, remains,
    unconfirmed_deletion,
};
pub use declared::ObjectKind;
pub use declared::{Declared, FINALIZER};
pub use issuer::Issuer;
pub use requests::{Answer, Request, answer_to_read, answer_to_write};
pub use token::{
    TOKEN_RECORD, is_owned, is_restored, recorded_accessor, renewal_time, secret, token_record,
};
pub use verdict::{Verdict, conditions, pause};

#[cfg(test)]
mod tests;
