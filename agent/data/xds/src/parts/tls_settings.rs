//! One view of the TLS blocks of the `mesh` entry, of gateways and of their listeners.

use crate::values::non_empty;
use agent_entries::model::{
    ApiGateway, ApiListener, GatewayTls, IngressGateway, IngressListener, TlsParameters,
};

/// TLS settings. The `mesh` entry has only the last three fields.
#[derive(Clone, Copy, Default)]
pub(crate) struct Tls<'a> {
    pub(crate) enabled: bool,
    /// The cluster of an SDS server in Envoy's bootstrap.
    pub(crate) sds_cluster: Option<&'a str>,
    /// The name of a certificate on that server.
    pub(crate) sds_certificate: Option<&'a str>,
    pub(crate) min_version: Option<&'a str>,
    pub(crate) max_version: Option<&'a str>,
    pub(crate) cipher_suites: &'a [String],
}

impl<'a> Tls<'a> {
    /// The settings of the `mesh` entry for one direction.
    pub(crate) fn of_mesh(parameters: &'a TlsParameters) -> Self {
        Self {
            min_version: non_empty(&parameters.tls_min_version),
            max_version: non_empty(&parameters.tls_max_version),
            cipher_suites: &parameters.cipher_suites,
            ..Self::default()
        }
    }

    /// The settings of a listener, with the gateway's settings as defaults.
    pub(crate) fn of_ingress(gateway: &'a IngressGateway, listener: &'a IngressListener) -> Self {
        Self::of_gateway(&listener.tls).or(Self::of_gateway(&gateway.tls))
    }

    /// The settings of a listener, with the gateway's settings as defaults.
    pub(crate) fn of_api_gateway(
        gateway: &'a ApiGateway,
        ApiListener { tls, .. }: &'a ApiListener,
    ) -> Self {
        let mut own = Self {
            enabled: false,
            sds_cluster: non_empty(&tls.sds.cluster_name),
            sds_certificate: non_empty(&tls.sds.cert_resource),
            min_version: non_empty(&tls.min_version),
            max_version: non_empty(&tls.max_version),
            cipher_suites: &tls.cipher_suites,
        };
        // As in Consul, setting a TLS version or a cipher suite enables TLS, even without a certificate.
        own.enabled = own.has_parameters();
        own.or(Self::of_gateway(&gateway.tls))
    }

    /// Whether a TLS version or a cipher suite is set.
    pub(crate) fn has_parameters(&self) -> bool {
        self.min_version.is_some() || self.max_version.is_some() || !self.cipher_suites.is_empty()
    }

    fn of_gateway(tls: &'a GatewayTls) -> Self {
        Self {
            enabled: tls.enabled,
            sds_cluster: non_empty(&tls.sds.cluster_name),
            sds_certificate: non_empty(&tls.sds.cert_resource),
            min_version: non_empty(&tls.tls_min_version),
            max_version: non_empty(&tls.tls_max_version),
            cipher_suites: &tls.cipher_suites,
        }
    }

    /// Returns these settings, with unset fields taken from `defaults`.
    fn or(self, defaults: Self) -> Self {
        Self {
            enabled: self.enabled || defaults.enabled,
            sds_cluster: self.sds_cluster.or(defaults.sds_cluster),
            sds_certificate: self.sds_certificate.or(defaults.sds_certificate),
            min_version: self.min_version.or(defaults.min_version),
            max_version: self.max_version.or(defaults.max_version),
            cipher_suites: match self.cipher_suites {
                [] => defaults.cipher_suites,
                own => own,
            },
        }
    }
}
