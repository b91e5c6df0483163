//! Settings of the WAN pool, which connects the servers of all datacenters. Pure.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::AclReplication;
use super::build::{HOUR, MILLISECOND, SECOND, at_least, check_join, invalid, parse_ip, within};
use super::gossip::GossipTimes;
use super::layer::Layer;
use super::{Config, Error, names};
use agent_types::cidr::IpNet;

/// Settings of the WAN pool, which connects the servers of all datacenters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Wan {
    /// Bind address of gossip. Key `serf_wan`, flag `-serf-wan-bind`. Default `bind_addr`.
    pub bind: IpAddr,
    /// Address advertised to servers of other datacenters, for gossip and RPC. Key `advertise_addr_wan`, flag
    /// `-advertise-wan`. Default `advertise_addr`.
    pub advertise: IpAddr,
    /// Addresses to join at start, retried until one succeeds. Key `retry_join_wan`. Default none.
    pub retry_join: Vec<String>,
    /// Pause between two attempts of `retry_join`. Key `retry_interval_wan`. At least 1 ms. Default 30s.
    pub retry_interval: Duration,
    /// Number of failed `retry_join` attempts after which the agent exits with code 1; 0 means unlimited. Key `retry_max_wan`.
    /// Default 0.
    pub retry_max: u32,
    /// Timing of gossip. Block `gossip_wan`.
    pub gossip: GossipTimes,
    /// Networks from which members are accepted. Key `serf_wan_allowed_cidrs`. Default: as for the LAN pool.
    pub allowed_cidrs: Vec<IpNet>,
    /// How long a failed member is kept before it is removed. Key `reconnect_timeout_wan`. At least 8h. Default 72h.
    pub reconnect_timeout: Duration,
}

/// Validates the settings. Clients, which are not in the pool, get a warning if they set addresses to join.
pub(super) fn check(
    layer: &Layer,
    server: bool,
    port: Option<u16>,
    bind: IpAddr,
    advertise: IpAddr,
    warnings: &mut Vec<String>,
) -> Result<Wan, Error> {
    let address = |key, text: &Option<String>| match text.as_deref().unwrap_or("") {
        "" => Ok(None),
        text => parse_ip(key, text).map(Some),
    };
    let advertise_wan = address("advertise_addr_wan", &layer.advertise_addr_wan)?;
    if advertise_wan.is_some_and(|address| address.is_unspecified()) {
        return invalid("advertise_addr_wan: Advertise WAN address cannot be 0.0.0.0, :: or [::]");
    }
    let joins = !layer.retry_join_wan.is_empty();
    if joins && !server {
        warnings.push("retry_join_wan has no effect here: only servers join the WAN pool".into());
    } else if joins && port.is_none() {
        warnings.push(
            "retry_join_wan has no effect here: 'ports.serf_wan = -1' disables the WAN pool".into(),
        );
    }
    Ok(Wan {
        bind: address("serf_wan", &layer.serf_wan)?.unwrap_or(bind),
        advertise: advertise_wan.unwrap_or(advertise),
        retry_join: check_join("retry_join_wan", &layer.retry_join_wan, warnings)?,
        retry_interval: at_least(
            "retry_interval_wan",
            layer.retry_interval_wan,
            SECOND * 30,
            MILLISECOND,
        )?,
        retry_max: within("retry_max_wan", layer.retry_max_wan, 0, 0, u32::MAX.into())?,
        gossip: GossipTimes::WAN.with("gossip_wan", &layer.gossip_wan, warnings)?,
        allowed_cidrs: super::http::networks(
            "serf_wan_allowed_cidrs",
            &layer.serf_wan_allowed_cidrs,
        )?,
        reconnect_timeout: at_least(
            "reconnect_timeout_wan",
            layer.reconnect_timeout_wan,
            HOUR * 72,
            HOUR * 8,
        )?,
    })
}

/// The name of the primary datacenter.
pub(super) fn primary(layer: &Layer, own: &str) -> Result<String, Error> {
    match layer.primary_datacenter.as_deref().unwrap_or("") {
        "" => Ok(own.to_owned()),
        name => names::normalize_datacenter("primary_datacenter", name),
    }
}

impl Config {
    /// Listen address of gossip in the WAN pool; `None` on a client, or if the pool is disabled.
    pub fn wan_bind(&self) -> Option<SocketAddr> {
        if !self.server {
            return None;
        }
        let port = self.ports.serf_wan?;
        Some(SocketAddr::new(self.wan.bind, port))
    }

    /// Address at which servers of other datacenters reach this server's gossip.
    pub fn wan_advertise(&self) -> Option<SocketAddr> {
        if !self.server {
            return None;
        }
        let port = self.ports.serf_wan?;
        Some(SocketAddr::new(self.wan.advertise, port))
    }

    /// Whether this datacenter replicates policies, roles and tokens from the primary datacenter.
    pub fn copies_tokens(&self) -> bool {
        self.acl_replication() == AclReplication::Tokens
    }

    /// Which ACL objects this datacenter replicates from the primary datacenter.
    pub fn acl_replication(&self) -> AclReplication {
        if !(self.acl.enabled && self.is_secondary()) {
            return AclReplication::None;
        }
        self.acl.replication_in_secondary()
    }

    /// Whether this is a secondary datacenter, which replicates config entries and CA roots from the primary.
    pub fn is_secondary(&self) -> bool {
        self.primary_datacenter != self.datacenter
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::load_text;
    use crate::tests::load_with;

    fn refused(more: &str) -> String {
        load_with(more).unwrap_err().message()
    }

    #[test]
    fn only_servers_are_in_the_wan_pool() {
        let server = load_with(r#", "server": true"#).unwrap().config;
        assert_eq!(server.wan_bind().map(|a| a.port()), Some(8302));
        assert_eq!(server.wan.gossip, GossipTimes::WAN);
        assert_eq!(server.primary_datacenter, "dc1");
        assert!(!server.is_secondary());
        assert_eq!(load_with("").unwrap().config.wan_bind(), None);
        let off = load_with(r#", "server": true, "ports": {"serf_wan": -1}"#).unwrap();
        assert_eq!(off.config.wan_bind(), None);
    }

    #[test]
    fn every_wan_setting_is_parsed() {
        let text = r#"{"data_dir": "/d", "bind_addr": "127.0.0.1", "server": true, "serf_wan": "127.0.0.2",
            "advertise_addr_wan": "9.9.9.9", "ports": {"serf_wan": 5}, "start_join_wan": ["a"], "retry_join_wan": ["b"],
            "retry_interval_wan": "1s", "retry_max_wan": 3, "gossip_wan": {"probe_interval": "2s", "suspicion_mult": 9},
            "reconnect_timeout_wan": "9h", "primary_datacenter": "DC9", "translate_wan_addrs": true}"#;
        let config = load_text("a.json", text).unwrap().config;
        assert_eq!(config.wan_bind(), "127.0.0.2:5".parse().ok());
        assert_eq!(config.wan_advertise(), "9.9.9.9:5".parse().ok());
        assert_eq!(config.wan.retry_join, ["b", "a"]);
        assert_eq!(config.wan.retry_interval, SECOND);
        assert_eq!(config.wan.retry_max, 3);
        assert_eq!(config.wan.gossip.probe_interval, SECOND * 2);
        assert_eq!(config.wan.gossip.probe_timeout, SECOND);
        assert_eq!(config.wan.gossip.suspicion_mult, 9);
        assert_eq!(config.wan.reconnect_timeout, HOUR * 9);
        assert_eq!(config.primary_datacenter, "dc9");
        assert!(config.is_secondary() && config.translate_wan_addrs);
    }

    #[test]
    fn wan_settings_are_refused_if_invalid_and_warned_about_if_ineffective() {
        let without_pool =
            r#", "server": true, "ports": {"serf_wan": -1}, "retry_join_wan": ["a"]"#;
        assert!(load_with(without_pool).unwrap().warnings[0].contains("disables the WAN pool"));
        assert_eq!(
            refused(r#", "advertise_addr_wan": "0.0.0.0""#),
            "advertise_addr_wan: Advertise WAN address cannot be 0.0.0.0, :: or [::]"
        );
        assert_eq!(
            refused(r#", "primary_datacenter": "a.b""#),
            "primary_datacenter can only contain lowercase alphanumeric, - or _ characters, at most 63"
        );
        let client = load_with(r#", "retry_join_wan": ["a"]"#).unwrap();
        assert!(
            client.warnings[0].contains("only servers join"),
            "{:?}",
            client.warnings
        );
    }
}
