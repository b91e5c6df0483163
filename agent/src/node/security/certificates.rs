//! Certificates that a node asks for or hands out. The CA is in `crate::ca`, and TLS itself in `crate::tls`.

pub(in crate::node) mod certify;
pub(in crate::node) mod leaf;
pub(in crate::node) mod own_certificate;

pub(crate) use leaf::LeafWatch;
