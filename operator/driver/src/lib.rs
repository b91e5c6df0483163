//! What the drivers for pods and for local processes share.

pub mod agent_query;
