//! ACL checks, logins, the agent's own tokens, gossip keys and certificates.

#[allow(
    clippy::disallowed_methods,
    reason = "this module authenticates callers"
)]
pub(super) mod access;
pub(super) mod certificates;
pub(super) mod keyring;
pub(super) mod login;
pub(super) mod tokens;
