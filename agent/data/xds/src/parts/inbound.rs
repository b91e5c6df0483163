//! Filter chains that terminate mutual TLS for a service and enforce its intentions, in sidecars and terminating gateways.

use serde_json::{Value, json};

use super::listener::http_filter;
use super::rbac::{Intentions, Layer};
use super::{Protocol, extension, typed};
use crate::config::Builder;
use crate::encode::{Kind, chain_name};
use crate::fields::{Fields as _, extend};
use crate::values::non_empty;

const HTTP_RBAC: &str = "envoy.filters.http.rbac";

/// A service that a filter chain leads to.
pub(crate) struct Inbound<'a> {
    pub(crate) stat_prefix: &'a str,
    /// The name of the service's route configuration.
    pub(crate) routes: &'a str,
    pub(crate) cluster: &'a str,
    /// The name of the secret with the service's certificate.
    pub(crate) certificate: &'a str,
    pub(crate) protocol: Protocol,
    pub(crate) intentions: &'a Intentions<'a>,
    /// Further fields of the route's action, or of the TCP proxy.
    pub(crate) options: Value,
}

impl Builder<'_> {
    /// The filter chain of a service. For HTTP it adds the route configuration.
    pub(crate) fn inbound_chain(&mut self, inbound: Inbound<'_>) -> Value {
        if !inbound.protocol.is_http() {
            let tls =
                self.connection_tls(inbound.certificate, inbound.protocol, inbound.intentions);
            let filters = [
                self.connection_filter(inbound.intentions),
                self.tcp_proxy(inbound.stat_prefix, inbound.cluster, inbound.options),
            ];
            return json!({"filters": filters, "transport_socket": tls});
        }
        let tls = self.incoming_tls(inbound.certificate, inbound.protocol, None);
        // Name the chain after the rules, so that new rules drain its connections. A WebSocket or gRPC stream is only authorized
        // when it opens.
        let name = chain_name(inbound.routes, &inbound.intentions.rules(Layer::Requests));
        json!({"name": name, "filters": [self.inbound_http(inbound)], "transport_socket": tls})
    }

    /// Adds a listener with inbound filter chains. Its fallback omits telemetry, so that a bad log format or tracer cannot block
    /// new intentions.
    pub(crate) fn add_inbound_listener(&mut self, listener: Value) {
        let fallback = self.without_telemetry(&listener);
        let fallback = fallback.unwrap_or_else(|| listener.clone());
        self.add_with_intentions(Kind::Listener, listener, fallback);
    }

    /// A listener without access logs and tracing; `None` if the proxy has neither.
    pub(crate) fn without_telemetry(&self, listener: &Value) -> Option<Value> {
        let has_tracer = self.settings().envoy_listener_tracing_json.is_some();
        (has_tracer || self.proxy.access_logs.enabled).then(|| {
            let mut fallback = listener.clone();
            remove_telemetry(&mut fallback);
            fallback
        })
    }

    /// The transport socket that refuses denied services in the TLS handshake. The RBAC filter alone is too late: it acts on
    /// the client's first data, and until then the client receives whatever the application sends.
    pub(crate) fn connection_tls(
        &self,
        certificate: &str,
        protocol: Protocol,
        intentions: &Intentions<'_>,
    ) -> Value {
        self.incoming_tls(certificate, protocol, intentions.allowed_identities())
    }

    /// The network filter that enforces intentions on connections.
    pub(crate) fn connection_filter(&self, intentions: &Intentions<'_>) -> Value {
        if intentions.has_permissions() {
            self.view.warn(
                "intentions with Permissions deny all connections to a service whose protocol is tcp: set its protocol to http",
            );
        }
        let rules = intentions.rules(Layer::Connections);
        let fields = json!({"stat_prefix": "connect_authz", "rules": rules});
        extension(
            "envoy.filters.network.rbac",
            "filters.network.rbac.v3.RBAC",
            fields,
        )
    }

    /// Makes a connection manager normalise each request, and then check it against these rules.
    pub(crate) fn guard_requests(&self, manager: &mut Value, rules: Value) {
        self.normalize_requests(manager);
        let rbac = http_filter("rbac", "RBAC", json!({"rules": rules}));
        let filters = [rbac]
            .into_iter()
            .chain(manager.list("http_filters").iter().cloned());
        manager["http_filters"] = filters.collect();
    }

    /// Moves the inline routes of a user-defined connection manager into a named route configuration, and adds the intentions to
    /// it. Changed intentions then apply to open connections. Does nothing if the user has an RBAC filter, because the intentions
    /// would override its rules.
    pub(crate) fn move_routes(
        &mut self,
        manager: &mut Value,
        name: &str,
        intentions: &Intentions<'_>,
    ) {
        let has_rbac =
            (manager.list("http_filters").iter()).any(|filter| filter["name"] == HTTP_RBAC);
        if has_rbac || !manager["route_config"].is_object() {
            return;
        }

        let own = manager["route_config"].take();
        let [routes, fallback] = [Layer::Requests, Layer::Connections].map(|layer| {
            let mut routes = own.clone();
            routes["name"] = name.into();
            routes["typed_per_filter_config"][HTTP_RBAC] = rules_of_routes(intentions, layer);
            routes
        });
        self.add_with_intentions(Kind::Route, routes, fallback);
        if let Value::Object(fields) = manager {
            fields.shift_remove("route_config");
        }
        manager["rds"] =
            json!({"route_config_name": name, "config_source": self.source_of_routes()});
    }

    /// Makes a connection manager normalise each request as the `mesh` entry says.
    pub(crate) fn normalize_requests(&self, manager: &mut Value) {
        let settings = &self.mesh.http.incoming.request_normalization;
        let normalization = json!({
            "normalize_path": !settings.insecure_disable_path_normalization,
            "merge_slashes": settings.merge_slashes.then_some(true),
            "path_with_escaped_slashes_action": non_empty(&settings.path_with_escaped_slashes_action),
        });
        extend(manager, normalization);
        if let Some(action) = non_empty(&settings.headers_with_underscores_action) {
            manager["common_http_protocol_options"]["headers_with_underscores_action"] =
                action.into();
        }
    }

    /// Builds the HTTP filter for a service. The intentions are in the route configuration, where they override the RBAC filter's
    /// deny-all rules. So a change applies to the next request on open connections.
    fn inbound_http(&mut self, inbound: Inbound<'_>) -> Value {
        let mut action = json!({"cluster": inbound.cluster});
        extend(&mut action, inbound.options);
        let routes = |layer: Layer| {
            let host = json!({
                "name": inbound.routes,
                "domains": ["*"],
                "routes": [{"match": {"prefix": "/"}, "route": action}],
                "typed_per_filter_config": {HTTP_RBAC: rules_of_routes(inbound.intentions, layer)},
            });
            self.route_config(inbound.routes, vec![host])
        };
        let config = routes(Layer::Requests);
        let fallback = routes(Layer::Connections);
        self.add_with_intentions(Kind::Route, config, fallback);

        let mut filter = self.http_proxy(inbound.stat_prefix, inbound.routes, inbound.protocol);
        let manager = &mut filter["typed_config"];
        self.guard_requests(manager, json!({"action": "ALLOW"}));
        let hides_client = self.mesh.http.sanitize_x_forwarded_client_cert;
        // Do not forward the client's certificates to gRPC services: they would exceed the 8 KiB of metadata that many gRPC
        // servers accept.
        if !hides_client && inbound.protocol != Protocol::Grpc {
            manager["forward_client_cert_details"] = "APPEND_FORWARD".into();
            manager["set_current_client_cert_details"] =
                json!({"subject": true, "cert": true, "chain": true, "dns": true, "uri": true});
        }
        filter
    }
}

/// The per-route configuration that replaces the RBAC filter's rules with these intentions.
fn rules_of_routes(intentions: &Intentions<'_>, layer: Layer) -> Value {
    let rbac = json!({"rbac": {"rules": intentions.rules(layer)}});
    typed("filters.http.rbac.v3.RBACPerRoute", rbac)
}

fn remove_telemetry(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_telemetry),
        Value::Object(fields) => {
            fields.retain(|name, _| name != "access_log" && name != "tracing");
            fields.values_mut().for_each(remove_telemetry);
        }
        _ => {}
    }
}
