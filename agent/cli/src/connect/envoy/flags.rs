//! The flags of `agent connect envoy`, and the validation of their combinations.

use clap::Args;

use super::gateway::{GatewayAddress, GatewayKind, NamedAddress};
use crate::api::{ApiFlags, flag_or_variable};
use crate::flags::on;
use crate::ignored::{self, Rule};
use crate::{Failure, Io, Line};

pub(super) const NO_PROXY: &str =
    "No proxy ID specified. One of -proxy-id, -sidecar-for, or -gateway is required";

/// Starts Envoy as a sidecar or gateway that gets its configuration from the agent. The token needs service:write on
/// the service that the proxy stands for. Arguments after two dashes are passed to Envoy.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    pub(super) api: ApiFlags,
    /// ID of the service instance whose sidecar to run [environment: CONNECT_SIDECAR_FOR]
    #[arg(long)]
    pub(super) sidecar_for: Option<String>,
    /// Service ID of the proxy or gateway [environment: CONNECT_PROXY_ID]
    #[arg(long)]
    pub(super) proxy_id: Option<String>,
    /// Node of the catalog on which -proxy-id is registered, if it is not the agent's
    #[arg(long)]
    pub(super) node_name: Option<String>,
    /// Kind of gateway to run: api, ingress, mesh or terminating
    #[arg(long)]
    pub(super) gateway: Option<GatewayKind>,
    /// Deprecated: the same as -gateway=mesh
    #[arg(long)]
    mesh_gateway: Option<bool>,
    /// Register the gateway with the agent first
    #[arg(long)]
    pub(super) register: Option<bool>,
    /// Service name of the gateway [default: its kind, such as ingress-gateway]
    #[arg(long)]
    pub(super) service: Option<String>,
    /// LAN address of the gateway as IP:PORT, which may be a go-sockaddr template; ingress and API gateways serve
    /// /ready there [default port: 8443]
    #[arg(long)]
    pub(super) address: Option<GatewayAddress>,
    /// WAN address to register for the gateway
    #[arg(long)]
    pub(super) wan_address: Option<GatewayAddress>,
    /// NAME=IP:PORT on which the registered gateway listens instead of its addresses; can be repeated
    #[arg(long)]
    pub(super) bind_address: Vec<NamedAddress>,
    /// How long the check of the registered gateway may fail until it is deregistered
    #[arg(long, default_value = "6h")]
    pub(super) deregister_after_critical: String,
    /// Not supported: servers of federated datacenters must reach each other directly
    #[arg(long)]
    expose_servers: Option<bool>,
    /// gRPC address of the agent: HOST:PORT, https://HOST:PORT or unix://PATH [environment: CONSUL_GRPC_ADDR]
    /// [default: what the agent reports]
    #[arg(long)]
    pub(super) grpc_addr: Option<String>,
    /// PEM file with the CA certificates that verify the gRPC port [environment: CONSUL_GRPC_CACERT] [default: -ca-file]
    #[arg(long)]
    pub(super) grpc_ca_file: Option<String>,
    /// Directory of PEM files with the CA certificates that verify the gRPC port [environment: CONSUL_GRPC_CAPATH] [default:
    /// -ca-path]
    #[arg(long)]
    pub(super) grpc_ca_path: Option<String>,
    /// Print the bootstrap configuration, which contains the token, instead of starting Envoy
    #[arg(long)]
    pub(super) bootstrap: Option<bool>,
    /// Envoy binary to run [default: envoy in PATH]
    #[arg(long)]
    envoy_binary: Option<String>,
    /// Deprecated, and without effect
    #[arg(long = "envoy-version", hide = true)]
    _envoy_version: Option<String>,
    /// Start a version of Envoy that is not supported
    #[arg(long)]
    pub(super) ignore_envoy_compatibility: Option<bool>,
    /// Address of Envoy's admin interface, which shows the token and must not be reachable by others
    #[arg(long, default_value = "localhost:19000")]
    pub(super) admin_bind: String,
    /// Deprecated: file for the access log of the admin interface; use AccessLogs of proxy-defaults
    #[arg(long)]
    pub(super) admin_access_log_path: Option<String>,
    /// IP address on which to serve /ready [default: 127.0.0.1]
    #[arg(long)]
    envoy_ready_bind_address: Option<String>,
    /// Port on which to serve /ready
    #[arg(long)]
    envoy_ready_bind_port: Option<u16>,
    /// Ignore the bootstrap keys in Proxy.Config and in proxy-defaults
    #[arg(long)]
    pub(super) no_central_config: Option<bool>,
    /// Omit the metric tags that consul.destination.* has replaced
    #[arg(long)]
    pub(super) omit_deprecated_tags: Option<bool>,
    /// Path of the metrics on envoy_prometheus_bind_addr
    #[arg(long, default_value = "/metrics")]
    pub(super) prometheus_scrape_path: String,
    /// Port on the host of -admin-bind that answers scrapes instead of Envoy
    #[arg(long)]
    prometheus_backend_port: Option<String>,
    /// PEM file with the CA certificates for TLS on envoy_prometheus_bind_addr
    #[arg(long)]
    pub(super) prometheus_ca_file: Option<String>,
    /// Directory of PEM files with the CA certificates for TLS on envoy_prometheus_bind_addr
    #[arg(long)]
    pub(super) prometheus_ca_path: Option<String>,
    /// PEM file with the certificate for TLS on envoy_prometheus_bind_addr
    #[arg(long)]
    pub(super) prometheus_cert_file: Option<String>,
    /// PEM file with the private key of -prometheus-cert-file
    #[arg(long)]
    pub(super) prometheus_key_file: Option<String>,
    /// Log the steps of this command to standard error
    #[arg(long)]
    enable_config_gen_logging: Option<bool>,
    /// Arguments for Envoy
    #[arg(value_name = "[-- ENVOY_ARGUMENT...]", trailing_var_arg = true)]
    pub(super) envoy_args: Vec<String>,
}

impl Flags {
    /// Checks the flags, and applies their defaults from the environment.
    pub(super) fn checked(mut self, line: &Line<'_>, io: &mut Io<'_>) -> Result<Self, Failure> {
        let rules = [
            Rule::always("-envoy-version", "select the binary with -envoy-binary"),
            Rule::without(
                "-bind-address -deregister-after-critical -wan-address",
                "-register",
            ),
            Rule::without("-address -service", "-gateway -mesh-gateway"),
            Rule::with("-envoy-binary -ignore-envoy-compatibility", "-bootstrap"),
            Rule::with("-sidecar-for", "-proxy-id -register"),
        ];
        ignored::check(line, &rules, io)?;

        self.apply_defaults(io);
        if let Some(conflict) = self.conflict() {
            return Err(Failure::Usage(conflict.to_owned()));
        }
        if on(self.mesh_gateway) {
            self.gateway = Some(GatewayKind::Mesh);
        }
        for warning in self.warnings() {
            io.warn(warning);
        }
        Ok(self)
    }

    /// The Envoy binary.
    pub(super) fn binary(&self) -> &str {
        self.envoy_binary.as_deref().unwrap_or("envoy")
    }

    /// The service name under which a gateway is registered.
    pub(super) fn gateway_name(&self, kind: GatewayKind) -> &str {
        self.service.as_deref().unwrap_or(kind.name())
    }

    /// Host and port of `/ready`, if the proxy serves it. An empty host is loopback.
    pub(super) fn ready_address(&self) -> Option<(String, u16)> {
        if let Some(port) = self.envoy_ready_bind_port {
            let host = self.envoy_ready_bind_address.clone();
            return Some((host.unwrap_or_default(), port));
        }
        let address = match self.gateway? {
            GatewayKind::Ingress => self.address.clone().unwrap_or_default(),
            // An API gateway serves /ready only if -address is given, because the default port 8443 is often used by its own
            // listeners.
            GatewayKind::Api => self.address.clone()?,
            GatewayKind::Mesh | GatewayKind::Terminating => return None,
        };
        Some((address.host, address.port))
    }

    pub(super) fn prometheus_backend_port(&self) -> Result<Option<u16>, Failure> {
        let parse = |text: &String| {
            let expected = format!("-prometheus-backend-port: expected a port, got {text:?}");
            text.parse().map_err(|_| Failure::Usage(expected))
        };
        self.prometheus_backend_port.as_ref().map(parse).transpose()
    }

    /// Logs a step, with `-enable-config-gen-logging`.
    pub(super) fn log(&self, io: &mut Io<'_>, step: &str) {
        if on(self.enable_config_gen_logging) {
            io.warn(format!("[DEBUG] {step}"));
        }
    }

    /// Applies defaults from the environment. An empty value counts as unset, which scripts rely on.
    fn apply_defaults(&mut self, io: &Io<'_>) {
        for (flag, name) in [
            (&mut self.proxy_id, "CONNECT_PROXY_ID"),
            (&mut self.sidecar_for, "CONNECT_SIDECAR_FOR"),
            (&mut self.grpc_addr, "CONSUL_GRPC_ADDR"),
            (&mut self.grpc_ca_file, "CONSUL_GRPC_CACERT"),
            (&mut self.grpc_ca_path, "CONSUL_GRPC_CAPATH"),
        ] {
            *flag = flag_or_variable(flag.as_deref(), name, io);
        }
        for flag in [
            &mut self.node_name,
            &mut self.service,
            &mut self.envoy_binary,
            &mut self.admin_access_log_path,
            &mut self.envoy_ready_bind_address,
            &mut self.prometheus_backend_port,
            &mut self.prometheus_ca_file,
            &mut self.prometheus_ca_path,
            &mut self.prometheus_cert_file,
            &mut self.prometheus_key_file,
        ] {
            flag.take_if(|value| value.is_empty());
        }
        self.admin_access_log_path
            .take_if(|path| path == "/dev/null");
        self.envoy_ready_bind_port.take_if(|port| *port == 0);
    }

    fn conflict(&self) -> Option<&'static str> {
        let is_gateway = self.gateway.is_some() || on(self.mesh_gateway);
        let rules = [
            (
                self.node_name.is_some() && self.proxy_id.is_none(),
                "'-node-name' requires '-proxy-id'",
            ),
            (
                on(self.mesh_gateway) && self.gateway.is_some(),
                "The mesh-gateway flag is deprecated and cannot be used alongside the gateway flag",
            ),
            (
                on(self.expose_servers),
                "-expose-servers is not supported: servers of federated datacenters must reach each other directly",
            ),
            (
                self.proxy_id.is_none() && self.sidecar_for.is_none() && !is_gateway,
                NO_PROXY,
            ),
            (
                on(self.register) && self.node_name.is_some(),
                "'-register' cannot be used with '-node-name'",
            ),
            (
                on(self.register) && !is_gateway,
                "Auto-Registration can only be used for gateways",
            ),
            (
                self.envoy_ready_bind_address.is_some() && self.envoy_ready_bind_port.is_none(),
                "'-envoy-ready-bind-address' requires '-envoy-ready-bind-port'",
            ),
            (
                !self.prometheus_scrape_path.starts_with('/'),
                "-prometheus-scrape-path must start with a slash",
            ),
        ];
        let mut broken = rules.into_iter().filter(|(is_broken, _)| *is_broken);
        broken.next().map(|(_, message)| message)
    }

    fn warnings(&self) -> impl Iterator<Item = &'static str> + use<> {
        let rules = [
            (
                self.admin_access_log_path.is_some(),
                "-admin-access-log-path is deprecated: set AccessLogs in proxy-defaults, which takes precedence.",
            ),
            (
                on(self.bootstrap) && !self.envoy_args.is_empty(),
                "Arguments for Envoy have no effect with -bootstrap.",
            ),
        ];
        let applying = rules.into_iter().filter(|(applies, _)| *applies);
        applying.map(|(_, message)| message)
    }
}
