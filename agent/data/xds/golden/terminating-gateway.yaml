--- # Secret
name: connect_leaf~bank
tls_certificate:
  certificate_chain:
    inline_string: certificate of bank for []
  private_key:
    inline_string: key of bank
--- # Secret
name: connect_leaf~billing
tls_certificate:
  certificate_chain:
    inline_string: certificate of billing for []
  private_key:
    inline_string: key of billing
--- # Secret
name: connect_roots
validation_context:
  trusted_ca:
    inline_string: roots
--- # Cluster
cluster_type:
  name: envoy.cluster.dns
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.clusters.dns.v3.DnsCluster
    all_addresses_in_single_endpoint: true
    dns_lookup_family: V4_PREFERRED
    dns_refresh_rate: 10s
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
load_assignment:
  cluster_name: billing.default.dc1.internal.td.consul
  endpoints:
  - lb_endpoints:
    - endpoint:
        address:
          socket_address:
            address: billing.example
            port_value: 21000
      load_balancing_weight: 1
name: billing.default.dc1.internal.td.consul
outlier_detection: {}
transport_socket:
  name: tls
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
    common_tls_context:
      tls_params:
        tls_maximum_protocol_version: TLSv1_3
      validation_context:
        match_typed_subject_alt_names:
        - matcher:
            exact: billing.example
          san_type: DNS
        - matcher:
            exact: billing.example
          san_type: URI
        - matcher:
            exact: billing.example
          san_type: IP_ADDRESS
        trusted_ca:
          filename: /ca.pem
    sni: billing.example
--- # Cluster
connect_timeout: 5s
load_assignment:
  cluster_name: destination.192-0-2-1.bank.default.dc1.internal.td.consul
  endpoints:
  - lb_endpoints:
    - endpoint:
        address:
          socket_address:
            address: 192.0.2.1
            port_value: 443
name: destination.192-0-2-1.bank.default.dc1.internal.td.consul
outlier_detection: {}
--- # Endpoints
cluster_name: billing.default.dc1.internal.td.consul
endpoints:
- {}
policy:
  overprovisioning_factor: 1000000
--- # Listener
address:
  socket_address:
    address: 10.0.0.1
    port_value: 21000
filter_chains:
- filter_chain_match:
    server_names:
    - destination.192-0-2-1.bank.default.dc1.internal.td.consul
  filters:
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
                    regex: ^spiffe://td\.consul/ns/default/dc/[^/]+/svc/[^/]+$
      stat_prefix: connect_authz
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: destination.192-0-2-1.bank.default.dc1.internal.td.consul
      stat_prefix: upstream.bank.default.default.dc1
  transport_socket:
    name: tls
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
      common_tls_context:
        tls_certificate_sds_secret_configs:
        - name: connect_leaf~bank
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
        tls_params:
          tls_maximum_protocol_version: TLSv1_3
        validation_context_sds_secret_config:
          name: connect_roots
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
      require_client_certificate: true
- filter_chain_match:
    server_names:
    - billing.default.dc1.internal.td.consul
  filters:
  - name: envoy.filters.network.http_connection_manager
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
      forward_client_cert_details: APPEND_FORWARD
      http_filters:
      - name: envoy.filters.http.rbac
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
          rules: {}
      - name: envoy.filters.http.router
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
      normalize_path: true
      rds:
        config_source:
          ads: {}
          initial_fetch_timeout: 0s
          resource_api_version: V3
        route_config_name: billing.default.dc1.internal.td.consul
      set_current_client_cert_details:
        cert: true
        chain: true
        dns: true
        subject: true
        uri: true
      stat_prefix: upstream.billing.default.default.dc1
      tracing:
        random_sampling: {}
      upgrade_configs:
      - upgrade_type: websocket
  name: billing.default.dc1.internal.td.consul~76010a4dd3de7c29ba6efe9cc3fe8d24
  transport_socket:
    name: tls
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
      common_tls_context:
        alpn_protocols:
        - http/1.1
        tls_certificate_sds_secret_configs:
        - name: connect_leaf~billing
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
        tls_params:
          tls_maximum_protocol_version: TLSv1_3
        validation_context_sds_secret_config:
          name: connect_roots
          sds_config:
            ads: {}
            initial_fetch_timeout: 0s
            resource_api_version: V3
      require_client_certificate: true
listener_filters:
- name: envoy.filters.listener.tls_inspector
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
name: default:10.0.0.1:21000
traffic_direction: INBOUND
--- # Route
name: billing.default.dc1.internal.td.consul
virtual_hosts:
- domains:
  - '*'
  name: billing.default.dc1.internal.td.consul
  routes:
  - match:
      prefix: /
    route:
      auto_host_rewrite: true
      cluster: billing.default.dc1.internal.td.consul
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
