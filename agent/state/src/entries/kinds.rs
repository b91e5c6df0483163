//! The schemas of all kinds of config entries, with Consul's fields.

mod gateways;

use super::shape::Shape::{
    self, Any, Bool, Duration, Float, Int, List, Map, Nanos, Object, Optional, Signed, Text,
    TextMap, Time,
};
use super::shape::{Field, alias, always, given, shown};
use super::{rate_limit, source_limit};
use gateways::{
    API_GATEWAY, BOUND_API_GATEWAY, CERTIFICATE, HTTP_ROUTE, INGRESS_GATEWAY, TCP_ROUTE,
    TERMINATING_GATEWAY,
};

/// A kind of config entry.
pub(super) struct Kind {
    pub(super) name: &'static str,
    /// The kind's fields, without kind, name, partition, namespace and indexes.
    pub(super) fields: &'static [Field],
    /// The only valid name; empty if any name is valid.
    pub(super) only: &'static str,
    /// Whether the JSON of its entries has a `Name` field.
    pub(super) named: bool,
}

const fn kind(name: &'static str, fields: &'static [Field]) -> Kind {
    Kind {
        name,
        fields,
        only: "",
        named: true,
    }
}

const TEXTS: Shape = List(&Text);
const MODE: Shape = Object(&[given("Mode", Text)]);

const TRANSPARENT_PROXY: Shape = Object(&[
    given("OutboundListenerPort", Int),
    given("DialedDirectly", Bool),
]);

const EXPOSE: Shape = Object(&[
    given("Checks", Bool),
    given(
        "Paths",
        List(&Object(&[
            given("ListenerPort", Int),
            given("Path", Text),
            given("LocalPathPort", Int),
            given("Protocol", Text),
            always("ParsedFromCheck", Bool),
        ])),
    ),
]);

const LIMITS: Shape = Object(&[
    given("MaxConnections", Optional(&Int)),
    given("MaxPendingRequests", Optional(&Int)),
    given("MaxConcurrentRequests", Optional(&Int)),
    given("PassiveHealthCheck", PASSIVE_HEALTH_CHECK),
]);

const PASSIVE_HEALTH_CHECK: Shape = Object(&[
    given("Interval", Nanos),
    given("MaxFailures", Int),
    given("EnforcingConsecutive5xx", Optional(&Int)),
    given("EnforcingConsecutiveGatewayFailure", Optional(&Int)),
    given("Consecutive5xx", Optional(&Int)),
    given("ConsecutiveGatewayFailure", Optional(&Int)),
    given("MaxEjectionPercent", Optional(&Int)),
    given("BaseEjectionTime", Optional(&Nanos)),
]);

const UPSTREAM: Shape = Object(&[
    given("Name", Text),
    given("Partition", Text),
    given("Namespace", Text),
    shown("Peer", Text),
    given("EnvoyListenerJSON", Text),
    given("EnvoyClusterJSON", Text),
    given("Protocol", Text),
    given("ConnectTimeoutMs", Int),
    given("Limits", LIMITS),
    given("PassiveHealthCheck", PASSIVE_HEALTH_CHECK),
    always("MeshGateway", MODE),
    given("BalanceOutboundConnections", Text),
]);

const EXTENSIONS: Shape = List(&Object(&[
    always("Name", Text),
    always("Required", Bool),
    always("Arguments", Any),
    always("ConsulVersion", Text),
    always("EnvoyVersion", Text),
]));

const RATE_LIMITS: Shape = Object(&[always(
    "InstanceLevel",
    Object(&[
        always("RequestsPerSecond", Int),
        always("RequestsMaxBurst", Int),
        always(
            "Routes",
            List(&Object(&[
                always("PathExact", Text),
                always("PathPrefix", Text),
                always("PathRegex", Text),
                always("RequestsPerSecond", Int),
                always("RequestsMaxBurst", Int),
            ])),
        ),
    ]),
)]);

const FAILOVER_POLICY: Shape = Object(&[given("Mode", Text), given("Regions", TEXTS)]);

const HEADERS: Shape = Object(&[
    given("Add", TextMap),
    given("Set", TextMap),
    given("Remove", TEXTS),
]);

const JWT: Shape = Object(&[given(
    "Providers",
    List(&Object(&[
        given("Name", Text),
        given(
            "VerifyClaims",
            List(&Object(&[given("Path", TEXTS), given("Value", Text)])),
        ),
    ])),
)]);

const HEADER_MATCH: &[Field] = &[
    always("Name", Text),
    given("Present", Bool),
    given("Exact", Text),
    given("Prefix", Text),
    given("Suffix", Text),
    given("Contains", Text),
    given("Regex", Text),
    given("Invert", Bool),
    given("IgnoreCase", Bool),
];

const PERMISSIONS: Shape = List(&Object(&[
    always("Action", Text),
    given(
        "HTTP",
        Object(&[
            given("PathExact", Text),
            given("PathPrefix", Text),
            given("PathRegex", Text),
            given("Header", List(&Object(HEADER_MATCH))),
            given("Methods", TEXTS),
        ]),
    ),
    given("JWT", JWT),
]));

const DIRECTION: Shape = Object(&[
    given("TLSMinVersion", Text),
    given("TLSMaxVersion", Text),
    given("CipherSuites", TEXTS),
]);

const RATES: Shape = Object(&[always("ReadRate", Float), always("WriteRate", Float)]);

const LOCALITY: Shape = MODE;

/// Every kind of the community edition.
pub(super) static KINDS: &[Kind] = &[
    kind("service-defaults", SERVICE_DEFAULTS),
    Kind {
        only: "global",
        ..kind("proxy-defaults", PROXY_DEFAULTS)
    },
    kind("service-router", SERVICE_ROUTER),
    kind("service-splitter", SERVICE_SPLITTER),
    kind("service-resolver", SERVICE_RESOLVER),
    kind("ingress-gateway", INGRESS_GATEWAY),
    kind("terminating-gateway", TERMINATING_GATEWAY),
    kind("service-intentions", SERVICE_INTENTIONS),
    Kind {
        only: "mesh",
        named: false,
        ..kind("mesh", MESH)
    },
    Kind {
        only: "default",
        ..kind("exported-services", EXPORTED_SERVICES)
    },
    kind("api-gateway", API_GATEWAY),
    kind("bound-api-gateway", BOUND_API_GATEWAY),
    kind("inline-certificate", CERTIFICATE),
    kind("file-system-certificate", CERTIFICATE),
    kind("http-route", HTTP_ROUTE),
    kind("tcp-route", TCP_ROUTE),
    kind("jwt-provider", JWT_PROVIDER),
    kind(source_limit::KIND, REQUEST_LIMIT),
    Kind {
        only: rate_limit::NAME,
        ..kind(rate_limit::KIND, RATE_LIMIT)
    },
];

const META: Field = given("Meta", TextMap);

const SERVICE_DEFAULTS: &[Field] = &[
    shown("Protocol", Text),
    given("Mode", Text),
    always("TransparentProxy", TRANSPARENT_PROXY),
    given("MutualTLSMode", Text),
    always("MeshGateway", MODE),
    always("Expose", EXPOSE),
    given("ExternalSNI", Text),
    given(
        "UpstreamConfig",
        Object(&[
            given("Overrides", List(&UPSTREAM)),
            given("Defaults", UPSTREAM),
        ]),
    ),
    given(
        "Destination",
        Object(&[given("Addresses", TEXTS), given("Port", Int)]),
    ),
    given("MaxInboundConnections", Int),
    given("LocalConnectTimeoutMs", Int),
    given("LocalRequestTimeoutMs", Int),
    given("MaxRequestHeadersKB", Optional(&Int)),
    given("BalanceInboundConnections", Text),
    given("RateLimits", RATE_LIMITS),
    given("EnvoyExtensions", EXTENSIONS),
    META,
];

const PROXY_DEFAULTS: &[Field] = &[
    shown("Config", Any),
    given("Mode", Text),
    always("TransparentProxy", TRANSPARENT_PROXY),
    given("MutualTLSMode", Text),
    always("MeshGateway", MODE),
    always("Expose", EXPOSE),
    // Always shown: the consul-k8s injector panics if this field is missing, and then admits no pod.
    shown(
        "AccessLogs",
        Object(&[
            given("Enabled", Bool),
            given("DisableListenerLogs", Bool),
            given("Type", Text),
            given("Path", Text),
            given("JSONFormat", Text),
            given("TextFormat", Text),
        ]),
    ),
    given("EnvoyExtensions", EXTENSIONS),
    given("FailoverPolicy", FAILOVER_POLICY),
    given("PrioritizeByLocality", LOCALITY),
    META,
];

const SERVICE_ROUTER: &[Field] = &[
    shown(
        "Routes",
        List(&Object(&[
            given(
                "Match",
                Object(&[given(
                    "HTTP",
                    Object(&[
                        given("PathExact", Text),
                        given("PathPrefix", Text),
                        given("PathRegex", Text),
                        given("CaseInsensitive", Bool),
                        given("Header", List(&Object(HEADER_MATCH))),
                        given(
                            "QueryParam",
                            List(&Object(&[
                                always("Name", Text),
                                given("Present", Bool),
                                given("Exact", Text),
                                given("Regex", Text),
                            ])),
                        ),
                        given("Methods", TEXTS),
                    ]),
                )]),
            ),
            given(
                "Destination",
                Object(&[
                    given("Service", Text),
                    given("ServiceSubset", Text),
                    given("Namespace", Text),
                    given("Partition", Text),
                    given("PrefixRewrite", Text),
                    given("RequestTimeout", Signed(&Duration)),
                    given("IdleTimeout", Signed(&Duration)),
                    given("NumRetries", Int),
                    given("RetryOnConnectFailure", Bool),
                    given("RetryOnStatusCodes", List(&Int)),
                    given("RetryOn", TEXTS),
                    given("RequestHeaders", HEADERS),
                    given("ResponseHeaders", HEADERS),
                ]),
            ),
        ])),
    ),
    META,
];

const SERVICE_SPLITTER: &[Field] = &[
    shown(
        "Splits",
        List(&Object(&[
            always("Weight", Float),
            given("Service", Text),
            given("ServiceSubset", Text),
            given("Namespace", Text),
            given("Partition", Text),
            given("RequestHeaders", HEADERS),
            given("ResponseHeaders", HEADERS),
        ])),
    ),
    META,
];

const FAILOVER: Shape = Object(&[
    given("Service", Text),
    given("ServiceSubset", Text),
    given("Namespace", Text),
    given("Datacenters", TEXTS),
    given(
        "Targets",
        List(&Object(&[
            given("Service", Text),
            given("ServiceSubset", Text),
            given("Partition", Text),
            given("Namespace", Text),
            given("Datacenter", Text),
            given("Peer", Text),
        ])),
    ),
    given("Policy", FAILOVER_POLICY),
    given("SamenessGroup", Text),
]);

const LOAD_BALANCER: Shape = Object(&[
    given("Policy", Text),
    given(
        "RingHashConfig",
        Object(&[given("MinimumRingSize", Int), given("MaximumRingSize", Int)]),
    ),
    given("LeastRequestConfig", Object(&[given("ChoiceCount", Int)])),
    given(
        "HashPolicies",
        List(&Object(&[
            given("Field", Text),
            given("FieldValue", Text),
            given(
                "CookieConfig",
                Object(&[
                    given("Session", Bool),
                    given("TTL", Nanos),
                    given("Path", Text),
                ]),
            ),
            given("SourceIP", Bool),
            given("Terminal", Bool),
        ])),
    ),
]);

const SERVICE_RESOLVER: &[Field] = &[
    given("DefaultSubset", Text),
    given(
        "Subsets",
        Map(&Object(&[
            given("Filter", Text),
            given("OnlyPassing", Bool),
        ])),
    ),
    given(
        "Redirect",
        Object(&[
            given("Service", Text),
            given("ServiceSubset", Text),
            given("Namespace", Text),
            given("Partition", Text),
            given("Datacenter", Text),
            given("Peer", Text),
            given("SamenessGroup", Text),
        ]),
    ),
    given("Failover", Map(&FAILOVER)),
    given("ConnectTimeout", Duration),
    given("RequestTimeout", Signed(&Duration)),
    given("PrioritizeByLocality", LOCALITY),
    given("LoadBalancer", LOAD_BALANCER),
    META,
];

const SERVICE_INTENTIONS: &[Field] = &[
    always(
        "Sources",
        List(&Object(&[
            always("Name", Text),
            given("Action", Text),
            given("Permissions", PERMISSIONS),
            always("Precedence", Int),
            given("LegacyID", Text),
            always("Type", Text),
            given("Description", Text),
            given("LegacyMeta", TextMap),
            given("LegacyCreateTime", Time),
            given("LegacyUpdateTime", Time),
            given("Partition", Text),
            given("Namespace", Text),
            given("Peer", Text),
            given("SamenessGroup", Text),
        ])),
    ),
    given("JWT", JWT),
    META,
];

const REQUEST_NORMALIZATION: Shape = Object(&[
    given("InsecureDisablePathNormalization", Bool),
    given("MergeSlashes", Bool),
    given("PathWithEscapedSlashesAction", Text),
    given("HeadersWithUnderscoresAction", Text),
]);

const MESH: &[Field] = &[
    always(
        "TransparentProxy",
        Object(&[always("MeshDestinationsOnly", Bool)]),
    ),
    given("AllowEnablingPermissiveMutualTLS", Bool),
    given("ValidateClusters", Bool),
    given(
        "TLS",
        Object(&[given("Incoming", DIRECTION), given("Outgoing", DIRECTION)]),
    ),
    given(
        "HTTP",
        Object(&[
            always("SanitizeXForwardedClientCert", Bool),
            given(
                "Incoming",
                Object(&[given("RequestNormalization", REQUEST_NORMALIZATION)]),
            ),
        ]),
    ),
    given("Peering", Object(&[shown("PeerThroughMeshGateways", Bool)])),
    META,
];

const EXPORTED_SERVICES: &[Field] = &[
    given(
        "Services",
        List(&Object(&[
            always("Name", Text),
            given("Namespace", Text),
            given(
                "Consumers",
                List(&Object(&[
                    given("Partition", Text),
                    alias("Peer", "peer_name", Text),
                    given("SamenessGroup", Text),
                ])),
            ),
        ])),
    ),
    META,
];

const REMOTE_KEYS: Shape = Object(&[
    given("URI", Text),
    given("RequestTimeoutMs", Int),
    given("CacheDuration", Nanos),
    given("FetchAsynchronously", Bool),
    given("UseSNI", Bool),
    given(
        "RetryPolicy",
        Object(&[
            given("NumRetries", Int),
            given(
                "RetryPolicyBackOff",
                Object(&[given("BaseInterval", Nanos), given("MaxInterval", Nanos)]),
            ),
        ]),
    ),
    given(
        "JWKSCluster",
        Object(&[
            given("DiscoveryType", Text),
            given(
                "TLSCertificates",
                Object(&[
                    given(
                        "CaCertificateProviderInstance",
                        Object(&[given("InstanceName", Text), given("CertificateName", Text)]),
                    ),
                    given(
                        "TrustedCA",
                        Object(&[
                            given("Filename", Text),
                            given("EnvironmentVariable", Text),
                            given("InlineString", Text),
                            given("InlineBytes", Text),
                        ]),
                    ),
                ]),
            ),
            given("ConnectTimeout", Nanos),
        ]),
    ),
]);

const NAMED: Shape = Object(&[given("Name", Text)]);

const JWT_PROVIDER: &[Field] = &[
    given(
        "JSONWebKeySet",
        Object(&[
            given(
                "Local",
                Object(&[given("JWKS", Text), given("Filename", Text)]),
            ),
            given("Remote", REMOTE_KEYS),
        ]),
    ),
    given("Issuer", Text),
    given("Audiences", TEXTS),
    given(
        "Locations",
        List(&Object(&[
            given(
                "Header",
                Object(&[
                    given("Name", Text),
                    given("ValuePrefix", Text),
                    given("Forward", Bool),
                ]),
            ),
            given("QueryParam", NAMED),
            given("Cookie", NAMED),
        ])),
    ),
    given(
        "Forwarding",
        Object(&[
            given("HeaderName", Text),
            shown("PadForwardPayloadHeader", Bool),
        ]),
    ),
    given("ClockSkewSeconds", Int),
    given("CacheConfig", Object(&[given("Size", Int)])),
    META,
];

const REQUEST_LIMIT: &[Field] = &[
    always("Mode", Text),
    META,
    always("ReadRate", Float),
    always("WriteRate", Float),
    given("ACL", RATES),
    given("Catalog", RATES),
    given("ConfigEntry", RATES),
    given("ConnectCA", RATES),
    given("Coordinate", RATES),
    given("DiscoveryChain", RATES),
    given("ServerDiscovery", RATES),
    given("Health", RATES),
    given("Intention", RATES),
    given("KV", RATES),
    given("Tenancy", RATES),
    given("PreparedQuery", RATES),
    given("Session", RATES),
    given("Txn", RATES),
    given("AutoConfig", RATES),
    given("FederationState", RATES),
    given("Internal", RATES),
    given("PeerStream", RATES),
    given("Peering", RATES),
    given("DataPlane", RATES),
    given("DNS", RATES),
    given("Subscribe", RATES),
    given("Resource", RATES),
];

const CLIENT_LIMIT: Shape = Object(&[
    given("AccessorID", Text),
    given("Address", Text),
    always("Rate", Optional(&Float)),
]);

/// The `rate-limit` entry. Keys are spelled as in Consul's Go client.
const RATE_LIMIT: &[Field] = &[
    given(
        "config",
        Object(&[
            always("ReadRate", Optional(&Float)),
            always("WriteRate", Optional(&Float)),
            always("priority", Bool),
            always("excludeEndpoints", TEXTS),
            // Not in Consul.
            given("Clients", List(&CLIENT_LIMIT)),
        ]),
    ),
    META,
];
