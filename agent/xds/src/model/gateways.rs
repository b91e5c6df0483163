//! The entries of gateways, their routes and their certificates.

use std::num::NonZeroU32;

use super::read::{Flat, records};
use super::{Entry, HeaderChanges, Headers, Jwt, Limits, PassiveHealthCheck, Retries, Timeouts};
use agent_state::entries::gateways::{INGRESS, TERMINATING};

records! {
    /// TLS settings of a gateway or the mesh. The `mesh` entry has only the last three fields.
    pub(crate) struct Tls {
        enabled: bool,
        sds: Sds,
        tls_min_version: Option<String>,
        tls_max_version: Option<String>,
        cipher_suites: Vec<String>,
    }

    /// A certificate from an SDS server in Envoy's bootstrap.
    pub(crate) struct Sds {
        cluster_name: Option<String>,
        cert_resource: Option<String>,
    }

    pub(crate) struct ServiceTls {
        sds: Sds,
    }

    pub(crate) struct IngressGateway {
        tls: Tls,
        listeners: Vec<IngressListener>,
        defaults: GatewayLimits,
    }

    pub(crate) struct IngressListener {
        port: u32,
        protocol: String,
        tls: Tls,
        services: Vec<IngressService>,
    }

    pub(crate) struct IngressService {
        name: String,
        hosts: Vec<String>,
        tls: ServiceTls,
        headers: Flat<Headers>,
        limits: Flat<GatewayLimits>,
    }

    /// Limits and health check of the services behind an ingress gateway or an API gateway.
    pub(crate) struct GatewayLimits {
        limits: Flat<Limits>,
        passive_health_check: PassiveHealthCheck,
    }

    pub(crate) struct TerminatingGateway {
        services: Vec<LinkedService>,
    }

    /// A service in a `terminating-gateway` entry. Its remaining fields are not read here, but from the gateway's service list,
    /// where the wildcard is already expanded.
    pub(crate) struct LinkedService {
        name: String,
        ca_file: String,
        sni: String,
        disable_auto_host_rewrite: bool,
    }

    pub(crate) struct ApiGateway {
        tls: Tls,
        listeners: Vec<ApiListener>,
        defaults: GatewayLimits,
    }

    pub(crate) struct ApiListener {
        name: String,
        hostname: Option<String>,
        port: u32,
        protocol: String,
        tls: ApiTls,
        r#override: Policy,
        default: Policy,
        max_request_headers_kb: Option<NonZeroU32>,
    }

    pub(crate) struct ApiTls {
        certificates: Vec<Reference>,
        sds: Sds,
        min_version: Option<String>,
        max_version: Option<String>,
        cipher_suites: Vec<String>,
    }

    pub(crate) struct Reference {
        name: String,
    }

    pub(crate) struct Policy {
        jwt: Jwt,
    }

    /// An `inline-certificate` with PEM, or a `file-system-certificate` with paths.
    pub(crate) struct Certificate {
        certificate: String,
        private_key: String,
    }

    /// An `http-route` with rules, or a `tcp-route` with one service.
    pub(crate) struct GatewayRoute {
        kind: String,
        name: String,
        rules: Vec<Rule>,
        services: Vec<RoutedService>,
    }

    pub(crate) struct Rule {
        matches: Vec<Condition>,
        filtering: Flat<Filtering>,
        services: Vec<RoutedService>,
    }

    pub(crate) struct Condition {
        path: Comparison,
        method: Option<String>,
        headers: Vec<Comparison>,
        query: Vec<Comparison>,
    }

    /// Matches a path, header or query parameter. A path match has no name, and only a header match can be inverted.
    pub(crate) struct Comparison {
        r#match: String,
        name: String,
        value: String,
        invert: bool,
    }

    pub(crate) struct RoutedService {
        name: String,
        weight: u32,
        filtering: Flat<Filtering>,
        tls: ServiceTls,
        limits: GatewayLimits,
    }

    /// The filters of a rule or of one of its services.
    pub(crate) struct Filtering {
        filters: Filters,
        response_filters: ResponseFilters,
    }

    pub(crate) struct Filters {
        headers: Vec<HeaderChanges>,
        url_rewrite: Option<UrlRewrite>,
        retry_filter: Option<Retries>,
        timeout_filter: Option<Timeouts>,
        jwt: Jwt,
    }

    pub(crate) struct ResponseFilters {
        headers: Vec<HeaderChanges>,
    }

    pub(crate) struct UrlRewrite {
        path: Option<String>,
    }
}

impl Entry for IngressGateway {
    const KIND: &'static str = INGRESS;
}

impl Entry for TerminatingGateway {
    const KIND: &'static str = TERMINATING;
}

impl Tls {
    /// Whether a TLS version or a cipher suite is set.
    pub(crate) fn has_parameters(&self) -> bool {
        self.tls_min_version.is_some()
            || self.tls_max_version.is_some()
            || !self.cipher_suites.is_empty()
    }

    /// Returns these settings, with unset fields taken from `defaults`.
    pub(crate) fn or(&self, defaults: &Self) -> Self {
        let or = |own: &Option<String>, default: &Option<String>| own.clone().or(default.clone());
        let suites = Some(&self.cipher_suites).filter(|suites| !suites.is_empty());
        Self {
            enabled: self.enabled || defaults.enabled,
            sds: Sds {
                cluster_name: or(&self.sds.cluster_name, &defaults.sds.cluster_name),
                cert_resource: or(&self.sds.cert_resource, &defaults.sds.cert_resource),
            },
            tls_min_version: or(&self.tls_min_version, &defaults.tls_min_version),
            tls_max_version: or(&self.tls_max_version, &defaults.tls_max_version),
            cipher_suites: suites.unwrap_or(&defaults.cipher_suites).clone(),
        }
    }
}

impl ApiGateway {
    /// The TLS settings of a listener, with the gateway's settings as defaults.
    pub(crate) fn tls_of(&self, ApiListener { tls, .. }: &ApiListener) -> Tls {
        let mut own = Tls {
            enabled: false,
            sds: tls.sds.clone(),
            tls_min_version: tls.min_version.clone(),
            tls_max_version: tls.max_version.clone(),
            cipher_suites: tls.cipher_suites.clone(),
        };
        // As in Consul, setting a TLS version or a cipher suite enables TLS, even without a certificate.
        own.enabled = own.has_parameters();
        own.or(&self.tls)
    }
}

impl GatewayRoute {
    /// All services that the route forwards to.
    pub(crate) fn all_services(&self) -> impl Iterator<Item = &RoutedService> {
        let of_rules = self.rules.iter().flat_map(|rule| &rule.services);
        of_rules.chain(&self.services)
    }

    /// The SDS certificate of the route's services, if they specify one.
    pub(crate) fn certificate(&self) -> Option<&Sds> {
        let mut blocks = self.all_services().map(|service| &service.tls.sds);
        blocks.find(|sds| sds.cert_resource.is_some())
    }
}
