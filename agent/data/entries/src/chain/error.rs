//! The errors of the discovery chain compiler. Their texts are part of replicated outcomes, and must not change.

use super::{DEPTH_MAX, FAILOVERS_MAX, SPLITS_MAX};

/// Why a discovery chain does not compile.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error(
        "discovery chain {chain:?} uses inconsistent protocols; service {service:?} has {protocol:?} which is not {expected:?}"
    )]
    InconsistentProtocols {
        chain: String,
        service: String,
        protocol: String,
        expected: String,
    },
    #[error(
        "discovery chain {chain:?} uses a protocol {protocol:?} that does not permit advanced routing or splitting behavior"
    )]
    RoutingWithoutHttp { chain: String, protocol: String },
    #[error("discovery chain {chain:?} has more than {DEPTH_MAX} nested splitters")]
    SplittersTooDeep { chain: String },
    #[error(
        "discovery chain {chain:?} has a splitter with more than {SPLITS_MAX} splits, including nested ones"
    )]
    TooManySplits { chain: String },
    #[error(
        "discovery chain {chain:?} has more than {FAILOVERS_MAX} failover targets, counted for each subset that is used and several times if a name or filter is long: shorten the Failover of the service-resolver {service:?}"
    )]
    TooManyFailovers { chain: String, service: String },
    #[error("detected circular reference: [{}]", .nodes.join(" -> "))]
    CircularReference { nodes: Vec<String> },
    #[error("detected circular resolver redirect: [{}]", .targets.join(" -> "))]
    CircularRedirect { targets: Vec<String> },
    #[error("service {service:?} does not have a subset named {subset:?}")]
    UnknownSubset { service: String, subset: String },
    #[error(
        "service {service:?} has an external SNI set; cannot define {setting} for external services"
    )]
    ExternalServiceSetting {
        service: String,
        setting: &'static str,
    },
}
