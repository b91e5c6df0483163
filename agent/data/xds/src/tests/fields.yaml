# Examples in which each field of a config entry has an effect on the proxy. `fields.rs` changes them one at a time.
kind: connect-proxy
proxy: {}
entries:
- Kind: proxy-defaults
  Name: global
  Config: {protocol: http}
  Mode: transparent
  MutualTLSMode: permissive
  TransparentProxy: {OutboundListenerPort: 15002, DialedDirectly: true}
  MeshGateway: {Mode: remote}
  Expose: {Checks: true, Paths: [{ListenerPort: 21500, Path: /metrics, LocalPathPort: 9090, Protocol: http2}]}
  AccessLogs: {Enabled: true, DisableListenerLogs: true, Type: file, Path: /log, TextFormat: "%PROTOCOL%"}
- {Kind: service-resolver, Name: api, Failover: {"*": {Datacenters: [dc2]}}}
- Kind: mesh
  TransparentProxy: {MeshDestinationsOnly: true}
  ValidateClusters: true
  TLS:
    Incoming: &versions {TLSMinVersion: TLSv1_1, TLSMaxVersion: TLSv1_2, CipherSuites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]}
    Outgoing: *versions
  HTTP:
    SanitizeXForwardedClientCert: true
    Incoming:
      RequestNormalization:
        {InsecureDisablePathNormalization: true, MergeSlashes: true, PathWithEscapedSlashesAction: REJECT_REQUEST, HeadersWithUnderscoresAction: DROP_HEADER}
- Kind: service-intentions
  Name: web
  Sources:
  - {Name: batch, Action: allow}
  - Name: shop
    Permissions:
    - {Action: allow, HTTP: {PathExact: /a, Methods: [GET]}}
    - {Action: deny, HTTP: {PathPrefix: /b}}
    - Action: allow
      HTTP:
        PathRegex: /c.*
        Header:
        - {Name: a, Present: true, Invert: true}
        - {Name: b, Exact: b, IgnoreCase: true}
        - {Name: c, Prefix: c}
        - {Name: d, Suffix: d}
        - {Name: e, Contains: e}
        - {Name: f, Regex: f+}
---
kind: connect-proxy
proxy:
  Upstreams:
  - {DestinationName: api, LocalBindPort: 1, Datacenter: dc2}
entries:
- {Kind: proxy-defaults, Name: global, AccessLogs: {Enabled: true, JSONFormat: '{"a": "b"}'}}
- Kind: service-defaults
  Name: web
  Protocol: http
  Mode: transparent
  MutualTLSMode: permissive
  TransparentProxy: {OutboundListenerPort: 15002}
  MeshGateway: {Mode: remote}
  Expose: {Checks: true, Paths: [{ListenerPort: 21500, Path: /metrics, LocalPathPort: 9090, Protocol: http2}]}
  MaxInboundConnections: 1
  LocalConnectTimeoutMs: 2
  LocalRequestTimeoutMs: 3
  MaxRequestHeadersKB: 4
  BalanceInboundConnections: exact_balance
- {Kind: service-defaults, Name: api, ExternalSNI: api.example, TransparentProxy: {DialedDirectly: false}}
- {Kind: service-defaults, Name: db, TransparentProxy: {DialedDirectly: true}}
- {Kind: service-defaults, Name: bank, Destination: {Addresses: [bank.example], Port: 443}}
---
kind: connect-proxy
proxy:
  Upstreams:
  - {DestinationName: api, LocalBindPort: 1, Datacenter: dc2}
  - {DestinationName: db, LocalBindPort: 2, Datacenter: dc2}
entries:
- Kind: service-defaults
  Name: web
  UpstreamConfig:
    Defaults: &upstream
      Protocol: http
      ConnectTimeoutMs: 1
      MeshGateway: {Mode: remote}
      BalanceOutboundConnections: exact_balance
      Limits: {MaxConnections: 1, MaxPendingRequests: 2, MaxConcurrentRequests: 3}
      PassiveHealthCheck:
        {Interval: 1s, Consecutive5xx: 2, EnforcingConsecutive5xx: 3, ConsecutiveGatewayFailure: 4, EnforcingConsecutiveGatewayFailure: 5, MaxEjectionPercent: 6, BaseEjectionTime: 7s}
    Overrides: [{Name: db, <<: *upstream, Protocol: grpc}]
---
kind: connect-proxy
proxy:
  Upstreams: [{DestinationName: api, LocalBindPort: 1}, {DestinationName: db, LocalBindPort: 2}, {DestinationName: shop, LocalBindPort: 3}]
entries:
- Kind: service-defaults
  Name: web
  UpstreamConfig:
    Defaults: {PassiveHealthCheck: {MaxFailures: 1}, EnvoyListenerJSON: '{"name": "a"}'}
    Overrides: [{Name: shop, PassiveHealthCheck: {MaxFailures: 2}}, {Name: db, EnvoyListenerJSON: '{"name": "b"}', EnvoyClusterJSON: '{"name": "b"}'}]
---
kind: connect-proxy
proxy:
  Upstreams: [{DestinationName: api, LocalBindPort: 1}]
entries:
- {Kind: service-defaults, Name: web, UpstreamConfig: {Defaults: {EnvoyClusterJSON: '{"name": "a"}'}}}
---
kind: connect-proxy
proxy:
  Upstreams: [{DestinationName: api, LocalBindPort: 1}]
entries:
- {Kind: proxy-defaults, Name: global, Config: {protocol: http}}
- Kind: service-router
  Name: api
  Routes:
  - Match:
      HTTP:
        PathPrefix: /a
        CaseInsensitive: true
        Methods: [GET]
        Header: [{Name: a, Present: true, Invert: true}, {Name: b, Exact: b, IgnoreCase: true}, {Name: c, Prefix: c}, {Name: d, Suffix: d}, {Name: e, Contains: e}, {Name: f, Regex: f+}]
        QueryParam: [{Name: a, Present: true}, {Name: b, Exact: b}, {Name: c, Regex: c+}]
    Destination:
      Service: db
      ServiceSubset: v1
      PrefixRewrite: /
      RequestTimeout: 1s
      IdleTimeout: 2s
      NumRetries: 3
      RetryOnConnectFailure: true
      RetryOnStatusCodes: [503]
      RetryOn: [reset]
      RequestHeaders: &changes {Add: {a: a}, Set: {b: b}, Remove: [c]}
      ResponseHeaders: *changes
  - {Match: {HTTP: {PathExact: /b}}, Destination: {Service: old}}
  - {Match: {HTTP: {PathRegex: /c.*}}}
- Kind: service-splitter
  Name: api
  Splits:
  - {Weight: 90}
  - {Weight: 10, Service: db, ServiceSubset: v1, RequestHeaders: *changes, ResponseHeaders: *changes}
- {Kind: service-resolver, Name: old, Redirect: {Service: db, ServiceSubset: v2, Datacenter: dc2}}
- Kind: service-resolver
  Name: api
  DefaultSubset: all
  Subsets: {all: {OnlyPassing: true, Filter: Service.Port != 0}}
  ConnectTimeout: 1s
  RequestTimeout: 2s
  Failover: {"*": {Service: db, ServiceSubset: v1}}
  LoadBalancer: {Policy: least_request, LeastRequestConfig: {ChoiceCount: 3}}
- Kind: service-resolver
  Name: db
  Subsets: {v1: {}, v2: {}}
  Failover: {v1: {Targets: [{Service: api, ServiceSubset: all, Datacenter: dc2}]}}
  LoadBalancer:
    Policy: ring_hash
    RingHashConfig: {MinimumRingSize: 8, MaximumRingSize: 16}
    HashPolicies:
    - {Field: cookie, FieldValue: a, CookieConfig: {Session: true, Path: /}, Terminal: true}
    - {Field: cookie, FieldValue: b, CookieConfig: {TTL: 1s}}
    - {SourceIP: true}
---
kind: connect-proxy
proxy:
  Mode: transparent
  LocalServiceAddress: 127.0.0.2
  TransparentProxy: {OutboundListenerPort: 15002}
  MeshGateway: {Mode: local}
  AccessLogs: {Enabled: true, Type: stderr}
  EnvoyExtensions: [{Name: builtin/lua, Required: false}]
  Expose: {Checks: true, Paths: [{ListenerPort: 21500, Path: /health, LocalPathPort: 9090, Protocol: http2, ParsedFromCheck: true}]}
  Config:
    protocol: http
    bind_address: 10.0.0.2
    bind_port: 1
    local_connect_timeout_ms: 2
    local_request_timeout_ms: 3
    local_idle_timeout_ms: 4
    max_inbound_connections: 5
    max_request_headers_kb: 6
    xds_fetch_timeout_ms: 7
    balance_inbound_connections: exact_balance
    envoy_listener_tracing_json: '{"verbose": true}'
  Upstreams:
  - {DestinationName: api, Datacenter: dc2, LocalBindAddress: 127.0.0.3, LocalBindPort: 1, MeshGateway: {Mode: remote}}
  - {DestinationName: db, Datacenter: dc2, LocalBindPort: 2, DestinationNamespace: default, DestinationPartition: default, DestinationPeer: "", DestinationPort: ""}
  - DestinationName: any
    DestinationType: prepared_query
    LocalBindSocketPath: /run/any
    LocalBindSocketMode: "0600"
    Config: {protocol: http, connect_timeout_ms: 1, balance_outbound_connections: exact_balance, limits: {max_connections: 1}}
entries: []
---
kind: connect-proxy
proxy:
  Config: {envoy_public_listener_json: '{"name": "a"}', envoy_local_cluster_json: '{"name": "b"}'}
entries: []
---
kind: connect-proxy
proxy: {LocalServiceSocketPath: /run/web}
entries: []
---
kind: mesh-gateway
proxy:
  Config:
    connect_timeout_ms: 1
    limits: {max_connections: 1}
    passive_health_check: {max_failures: 1}
    envoy_gateway_no_default_bind: true
    envoy_gateway_bind_tagged_addresses: true
    envoy_gateway_bind_addresses: {a: {address: 10.0.0.2, port: 1}}
    envoy_gateway_remote_tcp_enable_keepalive: true
    envoy_gateway_remote_tcp_keepalive_time: 1
    envoy_gateway_remote_tcp_keepalive_interval: 2
    envoy_gateway_remote_tcp_keepalive_probes: 3
entries: []
---
kind: mesh-gateway
proxy:
  Config:
    envoy_mesh_gateway_no_default_bind: true
    envoy_mesh_gateway_bind_tagged_addresses: true
    envoy_mesh_gateway_bind_addresses: {a: {address: 10.0.0.2, port: 1}}
entries: []
---
kind: terminating-gateway
proxy:
  Config: {envoy_dns_discovery_type: strict_dns, connect_timeout_ms: 1}
entries:
- {Kind: service-defaults, Name: billing, Protocol: http}
- Kind: terminating-gateway
  Name: web
  Services: [{Name: billing, CAFile: /ca, CertFile: /cert, KeyFile: /key, SNI: billing.example, DisableAutoHostRewrite: true}]
---
kind: ingress-gateway
proxy: {}
entries:
- {Kind: proxy-defaults, Name: global, Config: {protocol: http}}
- Kind: ingress-gateway
  Name: web
  TLS: &tls
    Enabled: true
    SDS: {ClusterName: sds, CertResource: all}
    TLSMinVersion: TLSv1_1
    TLSMaxVersion: TLSv1_2
    CipherSuites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]
  Defaults: &limits
    MaxConnections: 1
    MaxPendingRequests: 2
    MaxConcurrentRequests: 3
    PassiveHealthCheck:
      {Interval: 1s, Consecutive5xx: 2, EnforcingConsecutive5xx: 3, ConsecutiveGatewayFailure: 4, EnforcingConsecutiveGatewayFailure: 5, MaxEjectionPercent: 6, BaseEjectionTime: 7s}
  Listeners:
  - {Port: 1, Protocol: http, Services: [{Name: api}]}
  - Port: 2
    Protocol: http
    TLS: {<<: *tls, CipherSuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}
    Services:
    - {Name: shop}
    - Name: db
      Hosts: [db.example]
      TLS: {SDS: {ClusterName: own, CertResource: db}}
      RequestHeaders: &changes {Add: {a: a}, Set: {b: b}, Remove: [c]}
      ResponseHeaders: *changes
      <<: *limits
---
kind: ingress-gateway
proxy: {}
entries:
- Kind: ingress-gateway
  Name: web
  Defaults: {PassiveHealthCheck: {MaxFailures: 1}}
  Listeners:
  - {Port: 1, TLS: {Enabled: true}, Services: [{Name: api}]}
  - {Port: 2, Services: [{Name: db, PassiveHealthCheck: {MaxFailures: 2}}]}
---
kind: api-gateway
proxy: {}
entries:
- {Kind: proxy-defaults, Name: global, Config: {protocol: http}}
- Kind: api-gateway
  Name: web
  Defaults:
    MaxConnections: 1
    MaxPendingRequests: 2
    MaxConcurrentRequests: 3
    PassiveHealthCheck: &check
      {Interval: 1s, EnforcingConsecutive5xx: 3, EnforcingConsecutiveGatewayFailure: 4, Consecutive5xx: 5, ConsecutiveGatewayFailure: 6, MaxEjectionPercent: 7, BaseEjectionTime: 8s}
  Listeners: [{Name: a, Hostname: "*.example", Port: 1, Protocol: http, MaxRequestHeadersKB: 1}]
- Kind: http-route
  Name: a
  Parents: [{Kind: api-gateway, Name: web, SectionName: a}]
  Hostnames: [shop.example]
  Rules:
  - Matches:
    - Method: GET
      Path: {Match: prefix, Value: /a}
      Headers: [{Match: exact, Name: a, Value: a, Invert: true}]
      Query: [{Match: exact, Name: b, Value: b}]
    Filters: &filters
      Headers: &changes [{Add: {a: a}, Set: {b: b}, Remove: [c]}]
      URLRewrite: {Path: /b}
      RetryFilter: {NumRetries: 1, RetryOn: [reset], RetryOnStatusCodes: [503], RetryOnConnectFailure: true}
      TimeoutFilter: {RequestTimeout: 1s, IdleTimeout: 2s}
    ResponseFilters: {Headers: *changes}
    Services: [{Name: api, Weight: 2}, {Name: shop, Weight: 3}]
  - Services:
    - Name: db
      Filters: *filters
      ResponseFilters: {Headers: *changes}
      Limits: {MaxConnections: 4, MaxPendingRequests: 5, MaxConcurrentRequests: 6, PassiveHealthCheck: *check}
      TLS: {SDS: {ClusterName: sds, CertResource: db}}
---
kind: api-gateway
proxy: {}
entries:
- {Kind: inline-certificate, Name: a, Certificate: &pem "-----BEGIN X-----\n-----END X-----", PrivateKey: *pem}
- {Kind: file-system-certificate, Name: b, Certificate: /cert, PrivateKey: /key}
- Kind: api-gateway
  Name: web
  TLS: {SDS: {ClusterName: sds, CertResource: all}, TLSMinVersion: TLSv1_1, TLSMaxVersion: TLSv1_2, CipherSuites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256]}
  Listeners:
  - {Name: a, Port: 1, Protocol: tcp}
  - {Name: b, Port: 2, Protocol: tcp, TLS: {SDS: {ClusterName: own, CertResource: b}, MinVersion: TLSv1_0, MaxVersion: TLSv1_1, CipherSuites: [TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256]}}
  - {Name: c, Port: 3, Protocol: tcp, TLS: {Certificates: [{Kind: inline-certificate, Name: a}, {Kind: file-system-certificate, Name: b}]}}
  - {Name: d, Port: 4, Protocol: tcp}
- {Kind: tcp-route, Name: a, Parents: [{Kind: api-gateway, Name: web, SectionName: d}], Services: [{Name: db, TLS: {SDS: {ClusterName: own, CertResource: db}}}]}
- {Kind: tcp-route, Name: b, Parents: [{Name: web}], Services: [{Name: api, Limits: {MaxConnections: 1, MaxPendingRequests: 2, MaxConcurrentRequests: 3}}]}
---
kind: api-gateway
proxy: {}
entries:
- {Kind: api-gateway, Name: web, TLS: {Enabled: true}, Listeners: [{Name: a, Port: 1, Protocol: tcp}]}
- {Kind: tcp-route, Name: a, Parents: [{Name: web}], Services: [{Name: db}]}
---
kind: api-gateway
proxy: {}
entries:
- {Kind: service-defaults, Name: shop, Protocol: grpc}
- Kind: api-gateway
  Name: web
  Defaults: {PassiveHealthCheck: {MaxFailures: 1}}
  Listeners: [{Name: a, Port: 1, Protocol: tcp}, {Name: b, Port: 2, Protocol: tcp}, {Name: c, Port: 3, Protocol: tcp}, {Name: d, Port: 4, Protocol: grpc}]
- {Kind: http-route, Name: a, Parents: [{Name: web}], Rules: [{Services: [{Name: shop, Limits: {PassiveHealthCheck: {MaxFailures: 2}}}]}]}
- {Kind: tcp-route, Name: a, Parents: [{Name: web, SectionName: a}], Services: [{Name: billing}]}
- {Kind: tcp-route, Name: b, Parents: [{Name: web, SectionName: b}], Services: [{Name: db, Limits: {PassiveHealthCheck: {MaxFailures: 2}}}]}
- Kind: tcp-route
  Name: c
  Parents: [{Name: web, SectionName: c}]
  Services:
  - Name: api
    Limits:
      PassiveHealthCheck:
        {Interval: 1s, EnforcingConsecutive5xx: 3, EnforcingConsecutiveGatewayFailure: 4, Consecutive5xx: 5, ConsecutiveGatewayFailure: 6, MaxEjectionPercent: 7, BaseEjectionTime: 8s}
