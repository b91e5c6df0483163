//! The operator's decisions about a cluster: an observation goes in, and the next step and the status come out.
//!
//! Start reading at [`plan::plan`].
//!
//! May use `operator-api` and the agent's types, but no client and no clock.

pub mod agent_config;
pub mod autoscalers;
pub mod common_metadata;
pub mod events;
pub mod findings;
pub mod live_settings;
pub mod observe;
pub mod placement;
pub mod plan;
pub mod pods;
pub mod problem;
pub mod security;
pub mod status;
