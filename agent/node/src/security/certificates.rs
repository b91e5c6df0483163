//! Certificates that a node requests or issues. The CA is in `agent_ca`, and TLS itself in `agent_tls`.

pub(crate) mod certify;
pub(crate) mod leaf;
pub(crate) mod own_certificate;

pub use leaf::LeafWatch;
