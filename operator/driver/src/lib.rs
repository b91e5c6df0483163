//! Code that the Kubernetes driver and the local process driver share.
//!
//! May use `operator-plan` and `agent-client`, but nothing of Kubernetes' client.

pub mod agent_query;
