//! Code that the Kubernetes driver and the local process driver share.

pub mod agent_query;
