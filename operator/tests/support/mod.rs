//! Helpers of the test targets `lifecycle` and `in_memory`. Both include this module, so a test in here would run twice.

pub(crate) mod cluster;
pub(crate) mod deadline;
pub(crate) mod images;
pub(crate) mod metadata;
pub(crate) mod rollout;
pub(crate) mod simulator;
pub(crate) mod timeline;
