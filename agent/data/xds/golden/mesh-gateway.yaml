--- # Cluster
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
name: api.default.dc1.internal.td.consul
outlier_detection: {}
type: EDS
--- # Cluster
common_lb_config:
  healthy_panic_threshold: {}
connect_timeout: 5s
eds_cluster_config:
  eds_config:
    ads: {}
    resource_api_version: V3
name: dc2.internal.td.consul
outlier_detection: {}
type: EDS
upstream_connection_options:
  tcp_keepalive:
    keepalive_time: 30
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
cluster_name: dc2.internal.td.consul
endpoints:
- lb_endpoints:
  - endpoint:
      address:
        socket_address:
          address: 198.51.100.1
          port_value: 21000
    health_status: HEALTHY
    load_balancing_weight: 1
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
    - '*.dc2.internal.td.consul'
  filters:
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: dc2.internal.td.consul
      stat_prefix: mesh_gateway_remote.default.dc2
- filter_chain_match:
    server_names:
    - '*.dc1.internal.td.consul'
  filters:
  - name: envoy.filters.network.sni_cluster
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.sni_cluster.v3.SniCluster
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      cluster: ''
      stat_prefix: mesh_gateway_local.default
listener_filters:
- name: envoy.filters.listener.tls_inspector
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector
name: default:10.0.0.1:21000
