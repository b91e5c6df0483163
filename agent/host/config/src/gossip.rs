//! Timing of gossip, in the LAN and the WAN pool. Pure.

use std::time::Duration;

use super::Error;
use super::build::{MILLISECOND, at_least, within};
use super::layer::GossipLayer;
use agent_types::duration::GoDuration;

/// Timing of gossip: blocks `gossip_lan` and `gossip_wan`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GossipTimes {
    /// Time between two rounds of gossip. At least 1ms. Default 200ms, in the WAN pool 500ms.
    pub gossip_interval: Duration,
    /// Time between two probes of a random member. At least 1ms. Default 1s, in the WAN pool 5s.
    pub probe_interval: Duration,
    /// Timeout of a direct probe, after which indirect probes are sent. Must be less than `probe_interval`. Default 500ms, in the
    /// WAN pool 3s.
    pub probe_timeout: Duration,
    /// Multiplier for the suspicion timeout: a suspect member is declared failed after this number, times the logarithm of the
    /// number of members, times `probe_interval`. At least 1. Default 4, in the WAN pool 6.
    pub suspicion_mult: u32,
}

impl GossipTimes {
    /// Consul's defaults for the LAN pool.
    pub const LAN: Self = Self {
        gossip_interval: Duration::from_millis(200),
        probe_interval: Duration::from_secs(1),
        probe_timeout: Duration::from_millis(500),
        suspicion_mult: 4,
    };
    /// Consul's defaults for the WAN pool.
    pub const WAN: Self = Self {
        gossip_interval: Duration::from_millis(500),
        probe_interval: Duration::from_secs(5),
        probe_timeout: Duration::from_secs(3),
        suspicion_mult: 6,
    };

    /// Overrides these defaults with the settings of the block `name`.
    pub(super) fn with(
        self,
        name: &str,
        block: &GossipLayer,
        warnings: &mut Vec<String>,
    ) -> Result<Self, Error> {
        let time = |key: &str, value, default| {
            at_least(&format!("{name}.{key}"), value, default, MILLISECOND)
        };

        let interval = time("probe_interval", block.probe_interval, self.probe_interval)?;
        // If the user shortens the interval without setting a timeout, shorten the default timeout too, so that it stays below
        // the interval.
        let timeout = self
            .probe_timeout
            .min(interval / 2)
            .max(Duration::from_nanos(1));
        let default = if interval == self.probe_interval {
            self.probe_timeout
        } else {
            timeout
        };
        let mut timeout = block.probe_timeout.map_or(default, |GoDuration(d)| d);
        if timeout >= interval {
            timeout = default;
            warnings.push(format!(
                "{name}.probe_timeout must be below {name}.probe_interval, so {} is used",
                GoDuration(timeout)
            ));
        }

        let mult = block.suspicion_mult;
        Ok(Self {
            gossip_interval: time(
                "gossip_interval",
                block.gossip_interval,
                self.gossip_interval,
            )?,
            probe_interval: interval,
            probe_timeout: timeout,
            suspicion_mult: within(
                &format!("{name}.suspicion_mult"),
                mult,
                self.suspicion_mult,
                1,
                1000,
            )?,
        })
    }
}
