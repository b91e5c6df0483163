//! ACLs, TLS and gossip encryption.

mod acl;
mod audit;
mod auto_encrypt;
mod documented_tests;
mod gossip_keys;
pub(crate) mod tls;
mod wire;
