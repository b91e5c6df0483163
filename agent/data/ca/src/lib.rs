//! The certificate authority (CA) of the service mesh (Consul's Connect).
//!
//! The replicated state stores the CA's configuration and roots (`agent_state`). This crate computes changes to them and signs
//! certificates, without a clock: callers pass the time and serial numbers. Private keys and signatures always use the operating
//! system's randomness, even in a simulation, so that a key can never be derived from a seed.
//!
//! May use the group `data` and those below it: `client`, `base`.

mod adopt;
mod cert;
mod change;
mod leaf_cache;
mod limit;
pub mod secondary;
pub mod settings;
mod sign;
pub use agent_types::spiffe;

pub use adopt::adopt;
pub use cert::{defect, intermediate_validity, user_provided_validity, validate_user_provided};
pub use change::{Update, change, change_secondary, current, expire_roots, initialize, sign_with};
pub use leaf_cache::Slot;
pub use leaf_cache::{Leaf, LeafCache, SharedLeaf, needs_renewal, renewal_time};
pub use limit::CsrLimit;
pub use settings::Settings;
pub use sign::{
    KeyAndCsr, Signed, SigningScope, Subject, request, request_of_agent, sign, subject_of,
};

/// Why a certificate was not issued or the CA was not changed. Users see the texts unchanged.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Connect is disabled in the servers' configuration.
    #[error("Connect must be enabled in order to use this endpoint")]
    Disabled,
    /// No leader has created a root yet.
    #[error("CA is uninitialized and unable to sign certificates yet: no root certificate")]
    Uninitialized,
    /// The signing certificate (root or intermediate) has expired.
    #[error("the certificate of the CA has expired: `agent status` says how to replace it")]
    Expired,
    /// The limit on certificate requests is reached.
    #[error("Rate limit reached, try again later")]
    RateLimited,
    /// The provider is not supported.
    #[error("unknown CA provider {0:?}: this version only supports the provider \"consul\"")]
    Provider(String),
    /// A secondary datacenter cannot create or update its CA because of the primary datacenter's state.
    #[error("{0}")]
    Primary(String),
    /// Invalid settings.
    #[error(transparent)]
    Settings(#[from] settings::Error),
    /// The current root cannot cross-sign the new root, for this reason.
    #[error(
        "the current root cannot sign the new one ({0}): ForceWithoutCrossSigning or `agent connect ca rotate -force` skips cross-signing, but clients that do not know the new root yet will fail to connect"
    )]
    CrossSign(Box<Error>),
    /// The certificate request was refused.
    #[error("{0}")]
    Request(String),
    /// Creating a certificate failed.
    #[error("cannot create a certificate: {0}")]
    Make(String),
}

impl From<settings::RootCertError> for Error {
    fn from(error: settings::RootCertError) -> Self {
        Error::Settings(settings::Error::RootCert(error))
    }
}

impl From<rcgen::Error> for Error {
    fn from(error: rcgen::Error) -> Self {
        Error::Make(error.to_string())
    }
}

#[cfg(test)]
mod tests;
