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
--- # Cluster
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
name: destination.bank-example.bank.default.dc1.internal.td.consul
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
              exact: spiffe://td.consul/ns/default/dc/dc1/svc/bank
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
    sni: destination.bank-example.bank.default.dc1.internal.td.consul
type: EDS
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
--- # Cluster
connect_timeout: 5s
lb_policy: CLUSTER_PROVIDED
name: original-destination
type: ORIGINAL_DST
--- # Cluster
connect_timeout: 5s
lb_policy: CLUSTER_PROVIDED
name: passthrough~db.default.dc1.internal.td.consul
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
type: ORIGINAL_DST
--- # Endpoints
cluster_name: db.default.dc1.internal.td.consul
endpoints:
- lb_endpoints:
  - endpoint:
      address:
        socket_address:
          address: 10.0.2.1
          port_value: 21000
    health_status: HEALTHY
    load_balancing_weight: 1
policy:
  overprovisioning_factor: 1000000
--- # Endpoints
cluster_name: destination.bank-example.bank.default.dc1.internal.td.consul
endpoints:
- {}
policy:
  overprovisioning_factor: 1000000
--- # Listener
address:
  socket_address:
    address: 127.0.0.1
    port_value: 15001
default_filter_chain:
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: original-destination
      stat_prefix: upstream.original-destination
filter_chains:
- filter_chain_match:
    prefix_ranges:
    - address_prefix: 240.0.0.3
      prefix_len: 32
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: db.default.dc1.internal.td.consul
      stat_prefix: upstream.db.default.default.dc1
- filter_chain_match:
    prefix_ranges:
    - address_prefix: 10.0.2.1
      prefix_len: 32
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: passthrough~db.default.dc1.internal.td.consul
      stat_prefix: upstream.db.default.default.dc1
- filter_chain_match:
    destination_port: 443
    prefix_ranges:
    - address_prefix: 240.0.0.3
      prefix_len: 32
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: db.default.dc1.internal.td.consul
      stat_prefix: upstream.db.default.default.dc1
- filter_chain_match:
    destination_port: 443
    prefix_ranges:
    - address_prefix: 10.0.2.1
      prefix_len: 32
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: passthrough~db.default.dc1.internal.td.consul
      stat_prefix: upstream.db.default.default.dc1
- filter_chain_match:
    destination_port: 443
    server_names:
    - bank.example
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: destination.bank-example.bank.default.dc1.internal.td.consul
      stat_prefix: upstream.destination.bank-example.bank.default.dc1.internal.td.consul
listener_filters:
- name: envoy.filters.listener.original_dst
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst
- filter_disabled:
    not_match:
      destination_port_range:
        end: 444
        start: 443
  name: envoy.filters.listener.tls_inspector
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
name: outbound_listener:127.0.0.1:15001
traffic_direction: OUTBOUND
--- # Listener
address:
  socket_address:
    address: 10.0.0.1
    port_value: 21000
filter_chains:
- filters:
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      rules:
        policies:
          consul-intentions-layer4:
            permissions:
            - any: true
            principals:
            - authenticated:
                principal_name:
                  safe_regex:
                    regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/web$
      stat_prefix: connect_authz
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: local_app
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
                  regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/web$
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
- filter_chain_match:
    destination_port: 8080
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: local_app
      stat_prefix: permissive_public_listener
listener_filters:
- name: envoy.filters.listener.original_dst
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst
name: public_listener:10.0.0.1:21000
traffic_direction: INBOUND
