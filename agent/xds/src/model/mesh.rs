//! The config entries `mesh`, `proxy-defaults` and `service-defaults`. Most fields of the last two are not read here, because
//! they are merged into the proxy's registration.

use super::read::records;
use super::{AccessLogs, Entry, Extension, Settings, Tls};

records! {
    pub(crate) struct Mesh {
        transparent_proxy: MeshTransparentProxy,
        validate_clusters: bool,
        tls: MeshTls,
        http: MeshHttp,
    }

    pub(crate) struct MeshTransparentProxy {
        mesh_destinations_only: bool,
    }

    pub(crate) struct MeshTls {
        incoming: Tls,
        outgoing: Tls,
    }

    pub(crate) struct MeshHttp {
        sanitize_x_forwarded_client_cert: bool,
        incoming: IncomingHttp,
    }

    pub(crate) struct IncomingHttp {
        request_normalization: RequestNormalization,
    }

    pub(crate) struct RequestNormalization {
        insecure_disable_path_normalization: bool,
        merge_slashes: bool,
        path_with_escaped_slashes_action: Option<String>,
        headers_with_underscores_action: Option<String>,
    }

    pub(crate) struct ProxyDefaults {
        config: Settings,
        access_logs: AccessLogs,
        envoy_extensions: Vec<Extension>,
    }

    pub(crate) struct ServiceDefaults {
        protocol: String,
        destination: Option<Destination>,
    }

    /// A service outside the mesh that is not in the catalog.
    pub(crate) struct Destination {
        addresses: Vec<String>,
        port: u32,
    }
}

impl Entry for Mesh {
    const KIND: &'static str = "mesh";
}

impl Entry for ProxyDefaults {
    const KIND: &'static str = "proxy-defaults";
}

impl Entry for ServiceDefaults {
    const KIND: &'static str = "service-defaults";
}
