--- # Secret
name: connect_leaf
tls_certificate:
  certificate_chain:
    inline_string: certificate of edge for []
  private_key:
    inline_string: key of edge
--- # Secret
name: connect_roots
validation_context:
  trusted_ca:
    inline_string: roots
--- # Secret
name: file-system-certificate~shop
tls_certificate:
  certificate_chain:
    filename: /shop.pem
  private_key:
    filename: /shop.key
--- # Cluster
circuit_breakers:
  thresholds:
  - max_connections: 9
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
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
--- # Cluster
circuit_breakers:
  thresholds:
  - max_connections: 9
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
name: db.default.dc1.internal.td.consul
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
              exact: spiffe://td.consul/ns/default/dc/dc1/svc/db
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
    sni: db.default.dc1.internal.td.consul
type: EDS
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
cluster_name: db.default.dc1.internal.td.consul
endpoints:
- {}
policy:
  overprovisioning_factor: 1000000
--- # Listener
address:
  socket_address:
    address: 10.0.0.1
    port_value: 443
filter_chains:
- filters:
  - name: envoy.filters.network.http_connection_manager
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
      http_filters:
      - name: envoy.filters.http.router
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
      normalize_path: true
      rds:
        config_source:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
        route_config_name: '443'
      stat_prefix: ingress_upstream_443
      tracing:
        random_sampling: {}
      upgrade_configs:
      - upgrade_type: websocket
  transport_socket:
    name: tls
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
      common_tls_context:
        alpn_protocols:
        - h2
        - http/1.1
        tls_certificate_sds_secret_configs:
        - name: file-system-certificate~shop
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
        tls_params:
          tls_maximum_protocol_version: TLSv1_3
name: api-gateway:10.0.0.1:443
traffic_direction: OUTBOUND
--- # Listener
address:
  socket_address:
    address: 10.0.0.1
    port_value: 5432
filter_chains:
- filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: db.default.dc1.internal.td.consul
      stat_prefix: upstream.db.default.default.dc1
name: api-gateway:10.0.0.1:5432
traffic_direction: OUTBOUND
--- # Route
ignore_port_in_host_matching: true
name: '443'
virtual_hosts:
- domains:
  - shop.example
  name: shop.example
  routes:
  - match:
      headers:
      - name: :method
        string_match:
          exact: GET
      prefix: /api
    route:
      regex_rewrite:
        pattern:
          regex: ^/api/?
        substitution: /
      timeout: 3s
      weighted_clusters:
        clusters:
        - name: api.default.dc1.internal.td.consul
          request_headers_to_add:
          - append_action: OVERWRITE_IF_EXISTS_OR_ADD
            header:
              key: x-edge
              value: '1'
          weight: 1000000
