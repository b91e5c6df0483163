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
circuit_breakers:
  thresholds:
  - max_connections: 5
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
name: api.default.dc1.internal.td.consul
outlier_detection:
  consecutive_5xx: 2
  interval: 3s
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
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
name: api.default.dc1.query.td.consul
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
  - max_connections: 100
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
cluster_name: api.default.dc1.query.td.consul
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
    health_status: HEALTHY
    load_balancing_weight: 1
policy:
  overprovisioning_factor: 1000000
--- # Listener
address:
  socket_address:
    address: 127.0.0.1
    port_value: 9001
filter_chains:
- filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: api.default.dc1.internal.td.consul
      stat_prefix: upstream.api.default.default.dc1
name: api:127.0.0.1:9001
traffic_direction: OUTBOUND
--- # Listener
address:
  pipe:
    mode: 384
    path: /run/api
filter_chains:
- filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: api.default.dc1.query.td.consul
      stat_prefix: upstream.prepared_query_api
name: prepared_query:api:/run/api
traffic_direction: OUTBOUND
--- # Listener
address:
  socket_address:
    address: 10.0.0.1
    port_value: 21000
filter_chains:
- filters:
  - name: envoy.filters.network.connection_limit
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit
      max_connections: '100'
      stat_prefix: inbound_connection_limit
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      rules:
        policies:
          consul-intentions-layer4:
            permissions:
            - any: true
            principals:
            - and_ids:
                ids:
                - authenticated:
                    principal_name:
                      safe_regex:
                        regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/[^/]+$
                - not_id:
                    or_ids:
                      ids:
                      - authenticated:
                          principal_name:
                            safe_regex:
                              regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/a\.b$
      stat_prefix: connect_authz
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: local_app
      idle_timeout: 0s
      stat_prefix: public_listener
  transport_socket:
    name: tls
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
      common_tls_context:
        combined_validation_context:
          default_validation_context:
            match_typed_subject_alt_names:
            - matcher:
                safe_regex:
                  regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/(?:(?:[^/a][^/]*))$
              san_type: URI
            - matcher:
                safe_regex:
                  regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/(?:a(?:[^/\.][^/]*)?)$
              san_type: URI
            - matcher:
                safe_regex:
                  regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/(?:a\.(?:[^/b][^/]*)?)$
              san_type: URI
            - matcher:
                safe_regex:
                  regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/(?:a\.b(?:[^/][^/]*))$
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
      require_client_certificate: true
name: public_listener:10.0.0.1:21000
traffic_direction: INBOUND
