//! The errors of validating a single config entry.

use std::collections::BTreeSet;

use agent_types::name::{NotPrintable, StraySpace};

use super::{MATCH_TYPES, META_KEY_MAX, META_MAX, META_VALUE_MAX};
use crate::error::together;
use crate::{Kind, UnknownKind};

/// Why the values of an entry are invalid, in the words of Consul where it has the same check.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum ValidationError {
    // All kinds.
    #[error("sameness-groups are an enterprise-only feature")]
    SamenessGroup,
    #[error("bound-api-gateway config entries cannot be written")]
    BoundApiGateway,
    #[error(transparent)]
    UnknownKind(UnknownKind),
    #[error(transparent)]
    NameNotPrintable(NotPrintable),
    #[error(transparent)]
    StraySpace(StraySpace),
    #[error("{}", together(.0))]
    Several(Vec<ValidationError>),
    #[error("invalid name ({name:?}), only {only:?} is supported")]
    ProxyDefaultsName { name: String, only: &'static str },
    #[error("{kind} Name must be {only:?}")]
    FixedName { kind: Kind, only: &'static str },
    #[error("Name is required")]
    NameRequired,
    #[error("Name must be the name of a service, and not a wildcard")]
    WildcardName,
    #[error("Meta exceeds maximum element count {META_MAX}")]
    TooManyMetaKeys,
    #[error("Meta key {key:?} exceeds maximum length {META_KEY_MAX}")]
    MetaKeyTooLong { key: String },
    #[error("Meta value for key {key:?} exceeds maximum length {META_VALUE_MAX}")]
    MetaValueTooLong { key: String },
    #[error("{path} must be one of {allowed:?}, not {value:?}")]
    NotOneOf {
        path: String,
        allowed: Vec<&'static str>,
        value: String,
    },
    #[error("{path}: invalid port number {port}")]
    InvalidPort { path: String, port: i64 },

    // service-defaults, and proxy settings in other kinds.
    #[error("invalid value for balance_inbound_connections: {balance}")]
    InvalidInboundBalance { balance: String },
    #[error("Destination must have at least one address")]
    DestinationWithoutAddress,
    #[error("UpstreamConfig.Overrides[{index}]: Name is required")]
    OverrideWithoutName { index: usize },
    #[error("error in upstream defaults: Name must be empty")]
    UpstreamDefaultsWithName,
    #[error("passive health check {key} must be between 0 and {}", u32::MAX)]
    HealthCheckCount { key: &'static str },
    #[error("passive health check {key} must be a percentage between 0 and 100")]
    HealthCheckPercentage { key: &'static str },
    #[error("{path}.{name} cannot be negative")]
    NegativeLimit { path: String, name: &'static str },
    #[error("{path}: MaxRequestHeadersKB must be between 1 and 8192, not {size}")]
    RequestHeadersSize { path: String, size: i64 },

    // service-router.
    #[error(
        "Route[{index}] should only contain at most one of PathExact, PathPrefix, or PathRegex"
    )]
    RouteWithSeveralPaths { index: usize },
    #[error("Route[{index}] {field} doesn't start with '/': {path:?}")]
    RouteWithRelativePath {
        index: usize,
        field: &'static str,
        path: String,
    },
    #[error(
        "Route[{index}] cannot make use of PrefixRewrite without configuring either PathExact or PathPrefix"
    )]
    RewriteWithoutPath { index: usize },
    #[error("Route[{index}] Methods contains an invalid method {method:?}")]
    InvalidRouteMethod { index: usize, method: String },
    #[error("Route[{index}] Methods contains {method:?} more than once")]
    DuplicateRouteMethod { index: usize, method: String },
    #[error("{path}[{index}] missing required Name field")]
    ConditionWithoutName { path: String, index: usize },
    #[error("{path}[{index}] should contain exactly one of {}", MATCH_TYPES.join(", "))]
    NotOneMatchType { path: String, index: usize },

    // service-splitter.
    #[error("no splits configured")]
    NoSplits,
    #[error("split weight must be between 0 and 100, not {weight}")]
    SplitWeightRange { weight: f64 },
    #[error("split destination occurs more than once: service={service:?}, subset={subset:?}")]
    DuplicateSplit { service: String, subset: String },
    #[error("the sum of all split weights must be 100, not {sum:.6}")]
    SplitWeightSum { sum: f64 },

    // service-resolver.
    #[error("Subset defined with empty name")]
    SubsetWithoutName,
    #[error("Filter for subset {subset:?} is not a valid expression: {error}")]
    InvalidSubsetFilter {
        subset: String,
        error: agent_filter::Error,
    },
    #[error("Bad DefaultSubset {subset:?}: there is no such subset")]
    UnknownDefaultSubset { subset: String },
    #[error("Redirect and Failover cannot both be set")]
    RedirectWithFailover,
    #[error("Redirect is empty")]
    EmptyRedirect,
    #[error("Redirect.ServiceSubset defined without Redirect.Service")]
    RedirectSubsetWithoutService,
    #[error("Bad Failover {subset:?}: there is no such subset")]
    UnknownFailoverSubset { subset: String },
    #[error(
        "Bad Failover {subset:?}: one of Service, ServiceSubset, Namespace, Targets, SamenessGroup, or Datacenters is required"
    )]
    EmptyFailover { subset: String },

    // exported-services.
    #[error("Services[{index}]: service name cannot be empty")]
    ExportWithoutName { index: usize },
    #[error("Services[{index}]: must have at least one consumer")]
    ExportWithoutConsumers { index: usize },
    #[error("{path}: partitions are an enterprise-only feature")]
    ConsumerPartition { path: String },
    #[error("{path}: must define at least one of Peer, Partition, or SamenessGroup")]
    EmptyConsumer { path: String },
    #[error("{path}: exporting to all peers (wildcard) is not supported")]
    WildcardPeer { path: String },

    // jwt-provider.
    #[error("JSONWebKeySet is required")]
    KeySetRequired,
    #[error("must specify exactly one of Local or Remote JSON Web key set")]
    NotOneKeySet,
    #[error("must specify exactly one of String or filename for local keyset")]
    NotOneLocalKeySource,
    #[error("Remote JWKS URI is required")]
    RemoteKeySetWithoutUri,
    #[error("must set exactly one of: JWT location header, query param or cookie")]
    NotOneJwtLocation,

    // ingress-gateway.
    #[error("port {port} declared on two listeners")]
    DuplicateListenerPort { port: i64 },
    #[error(
        "protocol must be 'tcp', 'http', 'http2', or 'grpc'. '{protocol}' is an unsupported protocol"
    )]
    UnsupportedIngressProtocol { protocol: String },
    #[error("No service declared for listener with port {port}")]
    ListenerWithoutServices { port: i64 },
    #[error(
        "Multiple services per listener are only supported for L7 protocols, 'http', 'grpc' and 'http2' (listener on port {port})"
    )]
    TcpListenerWithSeveralServices { port: i64 },
    #[error("Service name cannot be blank")]
    IngressServiceWithoutName,
    #[error(
        "Wildcard service name is only valid for protocol = 'http', 'grpc' and 'http2' (listener on port {port})"
    )]
    TcpListenerWithWildcard { port: i64 },
    #[error(
        "Associating hosts to a service is not supported for the tcp protocol (listener on port {port})"
    )]
    TcpListenerWithHosts { port: i64 },

    // terminating-gateway.
    #[error("Service name cannot be blank.")]
    LinkedServiceWithoutName,
    #[error("Service {name:?} was specified more than once within a namespace")]
    DuplicateLinkedService { name: String },
    #[error(
        "Service {name:?} must have a CertFile, CAFile, and KeyFile specified for TLS origination"
    )]
    IncompleteTlsOrigination { name: String },

    // api-gateway, its routes and its certificates.
    #[error("multiple listeners with the name {name:?}")]
    DuplicateListenerName { name: String },
    #[error("unsupported listener protocol {protocol:?}, must be one of http, http2, grpc, tcp")]
    UnsupportedListenerProtocol { protocol: String },
    #[error("listener {listener:?}: TLS.SDS and TLS.Certificates cannot both be set")]
    SdsWithCertificates { listener: String },
    #[error("{path}.SDS must have both ClusterName and CertResource")]
    IncompleteSds { path: String },
    #[error("{path}.TLS.SDS.CertResource is required")]
    SdsWithoutCertificate { path: String },
    #[error("tcp-route currently only supports one service")]
    TcpRouteWithSeveralServices,
    #[error("Rule[{index}], Service: Name is required")]
    RuleServiceWithoutName { index: usize },
    #[error("Rule[{index}], Match: invalid method {method:?}")]
    InvalidRuleMethod { index: usize, method: String },
    #[error("Hostnames are required for services with TLS.SDS")]
    SdsWithoutHostnames,
    #[error(
        "the services of a route share its Hostnames, so they must have the same TLS.SDS.CertResource, not {certificates:?}"
    )]
    SeveralSdsCertificates { certificates: BTreeSet<String> },
    #[error("failed to parse {what} PEM")]
    InvalidPem { what: &'static str },
    #[error("certificate path is required")]
    CertificatePathRequired,
    #[error("private key path is required")]
    PrivateKeyPathRequired,

    // service-intentions.
    #[error("Name: wildcard character '*' cannot be used with partial values")]
    PartialWildcardDestination,
    #[error("At least one source is required.")]
    NoSources,
    #[error("{path}.Name is required")]
    SourceWithoutName { path: String },
    #[error("{path}.Name: wildcard character '*' cannot be used with partial values")]
    PartialWildcardSource { path: String },
    #[error("{path} defines {name:?} more than once")]
    DuplicateSource { path: String, name: String },
    #[error("{path}.Type must be set to 'consul'")]
    InvalidSourceType { path: String },
    #[error("{path}.Action must be set to 'allow' or 'deny'")]
    InvalidAction { path: String },
    #[error("{path}.Action must be omitted if Permissions are specified")]
    ActionWithPermissions { path: String },
    #[error("{path}.Permissions cannot be specified on intentions with wildcarded destinations")]
    PermissionsForWildcard { path: String },
    #[error("{path}.HTTP should only contain at most one of PathExact, PathPrefix, or PathRegex")]
    PermissionWithSeveralPaths { path: String },
    #[error("{path}.HTTP.{field} doesn't start with '/': {given:?}")]
    PermissionWithRelativePath {
        given: String,
        path: String,
        field: &'static str,
    },
    #[error(
        "{path}.HTTP.Header[{index}]: IgnoreCase needs one of Exact, Prefix, Suffix or Contains"
    )]
    IgnoreCaseWithoutText { path: String, index: usize },

    // Requests of the intentions API.
    #[error("{field} must be set")]
    RequestWithoutName { field: &'static str },
    #[error("{field}: wildcard character '*' cannot be used with partial values")]
    RequestWithPartialWildcard { field: &'static str },
    #[error("Action must be omitted if Permissions are specified")]
    RequestWithActionAndPermissions,
    #[error("Action must be set to 'allow' or 'deny'")]
    RequestWithInvalidAction,

    // rate-limit.
    #[error("Config is required")]
    ConfigRequired,
    #[error("Config.Clients[{index}] {reason}")]
    InvalidClientRate { index: usize, reason: &'static str },
    #[error("Config.{field} cannot be negative: omit it for no limit, or set 0 to refuse all")]
    NegativeRate { field: &'static str },
}
