//! A node's telemetry: the output of `info`, and metrics.

pub(super) mod gauges;
pub(super) mod info;
pub(super) mod member_metrics;
pub(super) mod writes;
