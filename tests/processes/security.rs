//! ACLs, TLS and gossip encryption.

mod acl;
mod auto_encrypt;
pub(crate) mod tls;
mod wire;
