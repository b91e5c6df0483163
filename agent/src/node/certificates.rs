//! Certificates that a node asks for or hands out. The CA is in `crate::ca`, and TLS itself in `crate::tls`.

pub(super) mod certify;
pub(super) mod leaf;
pub(super) mod own_certificate;

pub(crate) use leaf::LeafWatch;
