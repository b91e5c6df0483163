//! The custom resources with their validation, and the names of the objects that belong to them.
//!
//! May use the agent's groups from `data` down, and no other crate of the operator.

pub mod crd;
pub mod k8s;
pub mod names;
pub mod readiness;
#[doc(hidden)]
pub mod shared_instances;
pub mod watch;

/// The parts of the agent's crates that need no network, clock or random source. Pure planning crates import them from here, so
/// that they cannot depend on the agent's client or runtime.
pub mod agent {
    pub use agent_client::{Address, api};
    pub use agent_consul_snapshot::{SERVER_MEMORY_VARIABLE, lack_of_memory};
    pub use agent_encryption::Recipients;
    pub use agent_io::{Random, SeededRandom, text_file};

    /// Certificates.
    pub mod tls {
        pub use agent_client::tls::{digest, digest_of, pem};

        /// Only the types are re-exported, because the issuing functions generate random keys.
        pub mod issue {
            pub use agent_client::tls::issue::{Authority, Names, Pair};
        }
    }
}
