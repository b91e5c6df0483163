--- # Secret
name: connect_leaf
tls_certificate:
  certificate_chain:
    inline_string: certificate of web for []
  private_key:
    inline_string: key of web
--- # Secret
name: connect_roots
validation_context:
  trusted_ca:
    inline_string: roots
--- # Cluster
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
lb_policy: MAGLEV
name: api.default.dc1.internal.td.consul
outlier_detection: {}
transport_socket:
  name: tls
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
    common_tls_context:
      combined_validation_context:
        default_validation_context:
          match_typed_subject_alt_names:
          - matcher:
              exact: spiffe://td.consul/ns/default/dc/dc1/svc/api
            san_type: URI
        validation_context_sds_secret_config:
          name: connect_roots
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
      tls_certificate_sds_secret_configs:
      - name: connect_leaf
        sds_config:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
      tls_params:
        tls_maximum_protocol_version: TLSv1_3
    sni: api.default.dc1.internal.td.consul
type: EDS
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
    explicit_http_config:
      http2_protocol_options: {}
--- # Cluster
connect_timeout: 5s
load_assignment:
  cluster_name: exposed_cluster_9090
  endpoints:
  - lb_endpoints:
    - endpoint:
        address:
          socket_address:
            address: 127.0.0.1
            port_value: 9090
name: exposed_cluster_9090
--- # Cluster
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
lb_policy: MAGLEV
name: failover-target~0~v2.api.default.dc1.internal.td.consul
outlier_detection: {}
transport_socket:
  name: tls
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
    common_tls_context:
      combined_validation_context:
        default_validation_context:
          match_typed_subject_alt_names:
          - matcher:
              exact: spiffe://td.consul/ns/default/dc/dc1/svc/api
            san_type: URI
        validation_context_sds_secret_config:
          name: connect_roots
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
      tls_certificate_sds_secret_configs:
      - name: connect_leaf
        sds_config:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
      tls_params:
        tls_maximum_protocol_version: TLSv1_3
    sni: v2.api.default.dc1.internal.td.consul
type: EDS
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
    explicit_http_config:
      http2_protocol_options: {}
--- # Cluster
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
lb_policy: MAGLEV
name: failover-target~1~v2.api.default.dc1.internal.td.consul
outlier_detection: {}
transport_socket:
  name: tls
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
    common_tls_context:
      combined_validation_context:
        default_validation_context:
          match_typed_subject_alt_names:
          - matcher:
              exact: spiffe://td.consul/ns/default/dc/dc2/svc/api
            san_type: URI
        validation_context_sds_secret_config:
          name: connect_roots
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
      tls_certificate_sds_secret_configs:
      - name: connect_leaf
        sds_config:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
      tls_params:
        tls_maximum_protocol_version: TLSv1_3
    sni: v2.api.default.dc2.internal.td.consul
type: EDS
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
    explicit_http_config:
      http2_protocol_options: {}
--- # Cluster
connect_timeout: 5s
load_assignment:
  cluster_name: local_app
  endpoints:
  - lb_endpoints:
    - endpoint:
        address:
          socket_address:
            address: 127.0.0.1
            port_value: 8080
name: local_app
typed_extension_protocol_options:
  envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
    '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
    explicit_http_config:
      http2_protocol_options: {}
--- # Cluster
cluster_type:
  name: envoy.clusters.aggregate
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.clusters.aggregate.v3.ClusterConfig
    clusters:
    - failover-target~0~v2.api.default.dc1.internal.td.consul
    - failover-target~1~v2.api.default.dc1.internal.td.consul
connect_timeout: 5s
lb_policy: CLUSTER_PROVIDED
name: v2.api.default.dc1.internal.td.consul
--- # Endpoints
cluster_name: api.default.dc1.internal.td.consul
endpoints:
- lb_endpoints:
  - endpoint:
      address:
        socket_address:
          address: 10.0.1.1
          port_value: 21000
    health_status: HEALTHY
    load_balancing_weight: 1
  - endpoint:
      address:
        socket_address:
          address: 10.0.1.2
          port_value: 21000
    health_status: UNHEALTHY
    load_balancing_weight: 1
policy:
  overprovisioning_factor: 1000000
--- # Endpoints
cluster_name: failover-target~0~v2.api.default.dc1.internal.td.consul
endpoints:
- lb_endpoints:
  - endpoint:
      address:
        socket_address:
          address: 10.0.1.1
          port_value: 21000
    health_status: HEALTHY
    load_balancing_weight: 1
  - endpoint:
      address:
        socket_address:
          address: 10.0.1.2
          port_value: 21000
    health_status: UNHEALTHY
    load_balancing_weight: 1
policy:
  overprovisioning_factor: 1000000
--- # Endpoints
cluster_name: failover-target~1~v2.api.default.dc1.internal.td.consul
endpoints:
- {}
policy:
  overprovisioning_factor: 1000000
--- # Listener
access_log:
- filter:
    response_flag_filter:
      flags:
      - NR
  name: Consul Listener Log
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
    log_format:
      text_format_source:
        inline_string: |
          %RESPONSE_CODE%
    path: /log
address:
  socket_address:
    address: 127.0.0.1
    port_value: 9001
filter_chains:
- filters:
  - name: envoy.filters.network.http_connection_manager
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
      access_log:
      - name: Consul Listener Filter Log
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
          log_format:
            text_format_source:
              inline_string: |
                %RESPONSE_CODE%
          path: /log
      http_filters:
      - name: envoy.filters.http.grpc_stats
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.grpc_stats.v3.FilterConfig
          stats_for_all_methods: true
      - name: envoy.filters.http.grpc_http1_bridge
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.grpc_http1_bridge.v3.Config
      - name: envoy.filters.http.router
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
      rds:
        config_source:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
        route_config_name: api
      stat_prefix: upstream.api.default.default.dc1
      tracing:
        random_sampling: {}
      upgrade_configs:
      - upgrade_type: websocket
name: api:127.0.0.1:9001
traffic_direction: OUTBOUND
--- # Listener
access_log:
- filter:
    response_flag_filter:
      flags:
      - NR
  name: Consul Listener Log
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
    log_format:
      text_format_source:
        inline_string: |
          %RESPONSE_CODE%
    path: /log
address:
  socket_address:
    address: 10.0.0.1
    port_value: 21500
filter_chains:
- filters:
  - name: envoy.filters.network.http_connection_manager
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
      access_log:
      - name: Consul Listener Filter Log
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
          log_format:
            text_format_source:
              inline_string: |
                %RESPONSE_CODE%
          path: /log
      http_filters:
      - name: envoy.filters.http.router
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
      rds:
        config_source:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
        route_config_name: exposed_path_filter_metrics_21500
      stat_prefix: exposed_path_filter_metrics_21500
      tracing:
        random_sampling: {}
      upgrade_configs:
      - upgrade_type: websocket
name: exposed_path_metrics:10.0.0.1:21500
traffic_direction: INBOUND
--- # Listener
access_log:
- filter:
    response_flag_filter:
      flags:
      - NR
  name: Consul Listener Log
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
    log_format:
      text_format_source:
        inline_string: |
          %RESPONSE_CODE%
    path: /log
address:
  socket_address:
    address: 10.0.0.1
    port_value: 21000
filter_chains:
- filters:
  - name: envoy.filters.network.http_connection_manager
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
      access_log:
      - name: Consul Listener Filter Log
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.access_loggers.file.v3.FileAccessLog
          log_format:
            text_format_source:
              inline_string: |
                %RESPONSE_CODE%
          path: /log
      http_filters:
      - name: envoy.filters.http.rbac
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
          rules: {}
      - name: envoy.filters.http.grpc_stats
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.grpc_stats.v3.FilterConfig
          stats_for_all_methods: true
      - name: envoy.filters.http.grpc_http1_bridge
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.grpc_http1_bridge.v3.Config
      - name: envoy.filters.http.router
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
      normalize_path: true
      rds:
        config_source:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
        route_config_name: public_listener
      stat_prefix: public_listener
      tracing:
        random_sampling: {}
      upgrade_configs:
      - upgrade_type: websocket
  name: public_listener~76010a4dd3de7c29ba6efe9cc3fe8d24
  transport_socket:
    name: tls
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
      common_tls_context:
        alpn_protocols:
        - h2
        - http/1.1
        tls_certificate_sds_secret_configs:
        - name: connect_leaf
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
        tls_params:
          tls_maximum_protocol_version: TLSv1_3
          tls_minimum_protocol_version: TLSv1_3
        validation_context_sds_secret_config:
          name: connect_roots
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
      require_client_certificate: true
name: public_listener:10.0.0.1:21000
traffic_direction: INBOUND
--- # Route
name: api
virtual_hosts:
- domains:
  - '*'
  name: api
  routes:
  - match:
      headers:
      - name: :method
        string_match:
          safe_regex:
            regex: GET|PUT
      prefix: /v2/
      query_parameters:
      - name: debug
        present_match: true
    route:
      cluster: v2.api.default.dc1.internal.td.consul
      hash_policy:
      - cookie:
          name: id
          ttl: 0s
      prefix_rewrite: /
      retry_policy:
        num_retries: 2
        retriable_status_codes:
        - 503
        retry_on: retriable-status-codes
      timeout: 1.500s
  - match:
      prefix: /
    route:
      hash_policy:
      - cookie:
          name: id
          ttl: 0s
      timeout: 4s
      weighted_clusters:
        clusters:
        - name: api.default.dc1.internal.td.consul
          weight: 6667
        - name: v2.api.default.dc1.internal.td.consul
          response_headers_to_add:
          - append_action: OVERWRITE_IF_EXISTS_OR_ADD
            header:
              key: x-canary
              value: '1'
          weight: 3333
--- # Route
name: exposed_path_filter_metrics_21500
virtual_hosts:
- domains:
  - '*'
  name: exposed_path_filter_metrics_21500
  routes:
  - match:
      path: /metrics
    route:
      cluster: exposed_cluster_9090
--- # Route
name: public_listener
virtual_hosts:
- domains:
  - '*'
  name: public_listener
  routes:
  - match:
      prefix: /
    route:
      cluster: local_app
  typed_per_filter_config:
    envoy.filters.http.rbac:
      '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute
      rbac:
        rules:
          policies:
            consul-intentions-layer4:
              permissions:
              - any: true
              principals:
              - authenticated:
                  principal_name:
                    safe_regex:
                      regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/[^/]+$
