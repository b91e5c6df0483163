//! Settings of the DNS server. Pure.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::Error;
use super::build::{at_least, invalid, parse_ip, parse_value, within};
use super::layer::{DnsLayer, Layer, Number};
use agent_types::duration::GoDuration;

/// Settings of the DNS server. Block `dns_config` and related top-level keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dns {
    /// Listen addresses, UDP and TCP. Keys `client_addr`, `addresses.dns`, `ports.dns`. Default 127.0.0.1:8600; empty
    /// if the port is -1.
    pub addresses: Vec<SocketAddr>,
    /// An alternative domain that serves the same names as `domain`. Key `alt_domain`. Default none.
    pub alt_domain: Option<String>,
    /// Upstream resolvers for names outside the domain, in this order. Key `recursors`; the default port is 53. Default none: such queries are refused.
    pub recursors: Vec<SocketAddr>,
    /// Whether the recursors are queried in random order (`recursor_strategy`). Default false: sequential.
    pub recursors_in_random_order: bool,
    /// Time limit for each recursor. Key `recursor_timeout`. At least 1ms. Default 2s.
    pub recursor_timeout: Duration,
    /// Whether a server answers from its own state, without asking the leader. Default true.
    pub allow_stale: bool,
    /// With `allow_stale`: query the leader if the last contact with it is older than this. Default 87600h.
    pub max_stale: Duration,
    /// Whether reads that are forwarded to another agent use the agent cache. Default false.
    pub use_cache: bool,
    /// With `use_cache`: the maximum age of a cached prepared query result. Default 0s: no limit.
    pub cache_max_age: Option<Duration>,
    /// TTL of answers about nodes. Default 0s.
    pub node_ttl: Duration,
    /// TTL of answers about services, by service name; a name may end in `*`. The longest match wins. Default: no entries, which
    /// means a TTL of 0s.
    pub service_ttl: BTreeMap<String, Duration>,
    /// Whether instances with a warning check are omitted. Default false.
    pub only_passing: bool,
    /// Whether a truncated UDP answer sets the flag TC. Default false.
    pub enable_truncate: bool,
    /// Maximum number of answers in a UDP response without EDNS. At least 1. Default 3.
    pub udp_answer_limit: usize,
    /// Maximum number of A or AAAA records in a response; 0 means unlimited. Default 0.
    pub a_record_limit: usize,
    /// Whether name compression is disabled. Default false.
    pub disable_compression: bool,
    /// Whether answers with a node's address also contain its metadata as TXT records. Default true.
    pub enable_additional_node_meta_txt: bool,
    /// Values in SOA records. Block `soa`.
    pub soa: Soa,
}

/// Values in SOA records, in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Soa {
    /// Refresh interval. Default 3600.
    pub refresh: i32,
    /// Retry interval. Default 600.
    pub retry: i32,
    /// Expiry time. Default 86400.
    pub expire: i32,
    /// How long a negative answer may be cached. Default 0.
    pub min_ttl: u32,
}

pub(super) fn check(layer: &Layer, port: Option<u16>) -> Result<Dns, Error> {
    let DnsLayer {
        a_record_limit,
        allow_stale,
        cache_max_age,
        disable_compression,
        enable_additional_node_meta_txt,
        enable_truncate,
        max_stale,
        node_ttl,
        only_passing,
        recursor_strategy,
        recursor_timeout,
        service_ttl,
        soa,
        udp_answer_limit,
        use_cache,
    } = &layer.dns_config;
    let count = |key, value: &Option<Number>, default, min| {
        within(key, *value, default, min, i64::from(u16::MAX))
    };
    let seconds = |key, value: &Option<Number>, default: i32| {
        within(key, *value, default, 0, i64::from(i32::MAX))
    };
    let ttl = |GoDuration(ttl): &GoDuration| *ttl;
    Ok(Dns {
        addresses: addresses(layer, port)?,
        alt_domain: match &layer.alt_domain {
            Some(domain) if !domain.trim_matches('.').is_empty() => {
                Some(super::names::normalize_domain("alt_domain", domain)?)
            }
            _ => None,
        },
        recursors: recursors(layer)?,
        recursors_in_random_order: match recursor_strategy.as_deref() {
            None | Some("" | "sequential") => false,
            Some("random") => true,
            Some(other) => {
                return invalid(format!(
                    "dns_config.recursor_strategy: Invalid recursor strategy: {other:?}"
                ));
            }
        },
        recursor_timeout: at_least(
            "dns_config.recursor_timeout",
            *recursor_timeout,
            Duration::from_secs(2),
            Duration::from_millis(1),
        )?,
        allow_stale: allow_stale.unwrap_or(true),
        max_stale: max_stale
            .as_ref()
            .map_or(Duration::from_secs(87_600 * 3600), ttl),
        use_cache: use_cache.unwrap_or(false),
        cache_max_age: cache_max_age.as_ref().map(ttl).filter(|age| !age.is_zero()),
        node_ttl: node_ttl.as_ref().map_or(Duration::ZERO, ttl),
        service_ttl: service_ttl
            .iter()
            .map(|(name, time)| (name.to_lowercase(), ttl(time)))
            .collect(),
        only_passing: only_passing.unwrap_or(false),
        enable_truncate: enable_truncate.unwrap_or(false),
        udp_answer_limit: count("dns_config.udp_answer_limit", udp_answer_limit, 3, 1)?,
        a_record_limit: count("dns_config.a_record_limit", a_record_limit, 0, 0)?,
        disable_compression: disable_compression.unwrap_or(false),
        enable_additional_node_meta_txt: enable_additional_node_meta_txt.unwrap_or(true),
        soa: Soa {
            refresh: seconds("dns_config.soa.refresh", &soa.refresh, 3600)?,
            retry: seconds("dns_config.soa.retry", &soa.retry, 600)?,
            expire: seconds("dns_config.soa.expire", &soa.expire, 86_400)?,
            min_ttl: within(
                "dns_config.soa.min_ttl",
                soa.min_ttl,
                0,
                0,
                i64::from(i32::MAX),
            )?,
        },
    })
}

fn addresses(layer: &Layer, port: Option<u16>) -> Result<Vec<SocketAddr>, Error> {
    let Some(port) = port else {
        return Ok(Vec::new());
    };
    let non_empty = |text: &Option<String>| text.clone().filter(|text| !text.trim().is_empty());
    let (key, text) = match (
        non_empty(&layer.addresses.dns),
        non_empty(&layer.client_addr),
    ) {
        (Some(text), _) => ("addresses.dns", text),
        (None, Some(text)) => ("client_addr", text),
        (None, None) => ("client_addr", Ipv4Addr::LOCALHOST.to_string()),
    };
    text.split_whitespace()
        .map(|text| parse_ip(key, text).map(|ip| SocketAddr::new(ip, port)))
        .collect()
}

fn recursors(layer: &Layer) -> Result<Vec<SocketAddr>, Error> {
    layer
        .recursors
        .iter()
        .filter(|text| !text.trim().is_empty())
        .map(|text| match parse_ip("recursors", text) {
            Ok(ip) => Ok(SocketAddr::new(ip, 53)),
            Err(_) => parse_value("recursors", text, "an ip address, or one with a port"),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::load_text;

    fn settings(text: &str) -> Result<(Dns, Vec<String>), Error> {
        let text = format!("data_dir = \"/d\"\nbind_addr = \"127.0.0.1\"\n{text}");
        let loaded = load_text("a.hcl", &text)?;
        Ok((loaded.config.dns, loaded.warnings))
    }

    #[test]
    fn defaults_match_consul() {
        let (dns, warnings) = settings("").unwrap();
        assert_eq!(warnings, Vec::<String>::new());
        assert_eq!(dns.addresses, ["127.0.0.1:8600".parse().unwrap()]);
        assert!(dns.allow_stale && !dns.only_passing && !dns.enable_truncate);
        assert_eq!((dns.udp_answer_limit, dns.a_record_limit), (3, 0));
        assert_eq!(dns.recursor_timeout, Duration::from_secs(2));
        assert_eq!(dns.soa.refresh, 3600);
        assert_eq!(dns.recursors, []);
    }

    #[test]
    fn every_dns_setting_is_parsed() {
        let (dns, warnings) = settings(
            r#"client_addr = "127.0.0.2 ::1"
               ports { dns = 53 }
               alt_domain = "Test.Example."
               recursors = ["8.8.8.8", "[::1]:5353"]
               dns_config {
                 allow_stale = false, max_stale = "5s", node_ttl = "1m", only_passing = true,
                 service_ttl { "Web" = "5s", "*" = "1s" }
                 enable_truncate = true, udp_answer_limit = 5, a_record_limit = 2
                 recursor_strategy = "random", recursor_timeout = "1s"
                 soa { refresh = 1, retry = 2, expire = 3, min_ttl = 4 }
                 use_cache = true
               }"#,
        )
        .unwrap();
        assert_eq!(
            dns.addresses,
            ["127.0.0.2:53", "[::1]:53"].map(|a| a.parse().unwrap())
        );
        assert_eq!(dns.alt_domain.as_deref(), Some("test.example."));
        assert_eq!(
            dns.recursors,
            ["8.8.8.8:53", "[::1]:5353"].map(|a| a.parse().unwrap())
        );
        assert_eq!(dns.service_ttl["web"], Duration::from_secs(5));
        assert!(dns.recursors_in_random_order && dns.only_passing && !dns.allow_stale);
        assert_eq!((dns.soa.expire, dns.soa.min_ttl), (3, 4));
        assert!(dns.use_cache && warnings.is_empty(), "{warnings:?}");
    }

    #[test]
    fn invalid_settings_are_refused() {
        for text in [
            "recursors = [\"here\"]",
            "dns_config { udp_answer_limit = -1 }",
            "dns_config { recursor_strategy = \"best\" }",
            "alt_domain = \"a b\"",
            "addresses { dns = \"unix:///x\" }",
        ] {
            assert!(settings(text).is_err(), "{text}");
        }
    }

    #[test]
    fn port_minus_one_disables_dns() {
        let (dns, _) = settings("ports { dns = -1 }").unwrap();
        assert_eq!(dns.addresses, []);
    }
}
