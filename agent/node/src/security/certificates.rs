//! Certificates that a node asks for or hands out. The CA is in `agent_ca`, and TLS itself in `agent_tls`.

pub(crate) mod certify;
pub(crate) mod leaf;
pub(crate) mod own_certificate;

pub use leaf::LeafWatch;
