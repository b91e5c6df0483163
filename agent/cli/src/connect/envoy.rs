//! `agent connect envoy`: generates the bootstrap configuration of a proxy, and prints it or starts Envoy with it.

mod flags;
mod gateway;
mod xds_address;

use std::net::SocketAddr;
use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use hyper::StatusCode;
use serde_json::Value;

use super::registration::{self, source_service};
use crate::flags::on;
use crate::{CommandResult, Failure, Io, Line};
use agent_client::tls::files;
use agent_client::{Client, api};
use agent_envoy::bootstrap::{self, Certificates, Prometheus, PrometheusTls, Settings};
use agent_envoy::proxy_config::ProxyConfig;
use agent_envoy::{host_port, process};
pub(super) use flags::Flags;

/// Number of characters in a line of PEM. Source: RFC 7468.
const PEM_LINE_LENGTH: usize = 64;

/// Runs the command. Unless it fails or only prints the bootstrap, it replaces this process with Envoy.
pub(super) async fn run(flags: Flags, line: &Line<'_>, io: &mut Io<'_>) -> CommandResult {
    let mut flags = flags.checked(line, io)?;
    let token = flags.api.load_token(io)?.unwrap_or_default();
    let client = flags.api.client(io)?;
    let starts_envoy = !on(flags.bootstrap);

    // Run every check that can be done before the gateway is registered, so that a failed check leaves no registration behind.
    if starts_envoy
        && !on(flags.ignore_envoy_compatibility)
        && let Some(warning) = process::check_version(flags.binary())?
    {
        io.warn(warning);
    }
    let admin = admin_address(&flags.admin_bind).await?;
    let prometheus = prometheus(&flags)?;
    let xds = xds_address::find(&flags, &client, io).await?;
    flags.log(io, &format!("xDS address: {}", xds.address));

    let id = proxy_id(&flags, &client).await?;
    flags.log(io, &format!("proxy ID: {id}"));
    if let Some(kind) = flags.gateway
        && on(flags.register)
    {
        let name = gateway::register(&flags, kind, &id, &client).await?;
        if starts_envoy {
            writeln!(io.out, "Registered service: {name}")?;
        }
    }
    if token.is_empty() && has_acls(&client).await {
        io.warn("No ACL token was provided to Envoy, and ACLs are enabled: pass one with service:write as -token-file or CONSUL_HTTP_TOKEN.");
    }

    let proxy = registration::read(&client, &id, flags.node_name.as_deref()).await?;
    flags.log(io, &format!("service: {}", source_service(&proxy)));
    if let Some(kind) = flags.gateway
        && !on(flags.register)
    {
        let name = flags.service.as_deref().unwrap_or(&proxy.service);
        if proxy.kind != kind.name() || !proxy.service.eq_ignore_ascii_case(name) {
            io.warn(format!(
                "Envoy gets the configuration of the {} {:?}, which does not match -gateway and -service: correct these flags, or add -register.",
                proxy.kind, proxy.service
            ));
        }
    }

    let mut access_logs = proxy.proxy["AccessLogs"].clone();
    let mut problem = agent_xds::access_log_problem(&access_logs);
    if problem.is_none() && starts_envoy {
        problem = missing_log_directory(&access_logs);
    }
    if let Some(problem) = problem {
        io.warn(format!(
            "{problem}. This access log is disabled for the admin interface."
        ));
        access_logs = Value::Null;
    }

    let settings = Settings {
        proxy_id: id,
        service: source_service(&proxy).to_owned(),
        datacenter: proxy.datacenter.clone(),
        node_name: flags.node_name.clone(),
        token,
        xds,
        admin,
        admin_access_log_path: flags.admin_access_log_path.clone(),
        access_logs,
        ready: ready_address(&flags).await?,
        prometheus,
        has_deprecated_tags: !on(flags.omit_deprecated_tags),
    };
    let config = ProxyConfig(if on(flags.no_central_config) {
        &Value::Null
    } else {
        &proxy.proxy["Config"]
    });
    let bootstrap = bootstrap::generate(&settings, config, io.env)
        .map_err(|error| Failure::Message(error.to_string()))?;
    for warning in bootstrap::warnings(&settings, config) {
        io.warn(warning);
    }

    let bootstrap = format!("{bootstrap:#}\n");
    if !starts_envoy {
        io.out.write_all(bootstrap.as_bytes())?;
        return Ok(0);
    }
    xds_address::warn_if_unreachable(&settings.xds.address, io).await;
    flags.log(io, &format!("starting {}", flags.binary()));
    io.out.flush()?;
    Err(process::exec(flags.binary(), &flags.envoy_args, &bootstrap).into())
}

/// Returns a message if the directory of the access log file is missing. This matters because Envoy exits if it cannot open a log
/// file that its bootstrap configuration names.
fn missing_log_directory(logs: &Value) -> Option<String> {
    let directory = Path::new(logs["Path"].as_str()?).parent()?;
    let is_missing = directory.is_absolute() && !directory.is_dir();
    (logs["Enabled"] == true && logs["Type"] == "file" && is_missing).then(|| {
        format!(
            "The directory {} of AccessLogs.Path does not exist",
            directory.display()
        )
    })
}

async fn proxy_id(flags: &Flags, client: &Client) -> Result<String, Failure> {
    match (&flags.proxy_id, &flags.sidecar_for, flags.gateway) {
        (Some(id), ..) => Ok(id.clone()),
        (_, _, Some(kind)) if on(flags.register) => Ok(flags.gateway_name(kind).to_owned()),
        (_, Some(service), _) => registration::sidecar_id(client, service).await,
        (_, _, Some(kind)) => {
            registration::gateway_id(client, kind.name(), flags.service.as_deref()).await
        }
        (None, None, None) => Err(Failure::Usage(flags::NO_PROXY.to_owned())),
    }
}

/// Whether the agent has ACLs enabled. An agent without ACLs answers this request with 401.
async fn has_acls(client: &Client) -> bool {
    let response = client.response_to(&api::acl::token_self()).await;
    response.is_ok_and(|response| matches!(response.status, StatusCode::OK | StatusCode::FORBIDDEN))
}

async fn admin_address(text: &str) -> Result<SocketAddr, Failure> {
    let expected = || Failure::Usage(format!("-admin-bind: expected HOST:PORT, got {text:?}"));
    let (host, port) = host_port::split(text).ok_or_else(expected)?;
    let resolved = host_port::resolve(host, port).await;
    resolved.map_err(Failure::because("-admin-bind"))
}

async fn ready_address(flags: &Flags) -> Result<Option<SocketAddr>, Failure> {
    let Some((host, port)) = flags.ready_address() else {
        return Ok(None);
    };
    let resolved = host_port::resolve(&host, port).await;
    let failed = Failure::because("Invalid address for /ready");
    resolved.map(Some).map_err(failed)
}

fn prometheus(flags: &Flags) -> Result<Prometheus, Failure> {
    let ca = match (&flags.prometheus_ca_file, &flags.prometheus_ca_path) {
        (Some(file), _) => Some(Certificates::File(file.clone())),
        // Envoy cannot read a directory of certificates.
        (None, directory) => read_ca(None, directory.as_deref())?.map(Certificates::Pem),
    };
    let tls = match (ca, &flags.prometheus_cert_file, &flags.prometheus_key_file) {
        (None, None, None) => None,
        (Some(ca), Some(cert_file), Some(key_file)) => Some(PrometheusTls {
            ca,
            cert_file: cert_file.clone(),
            key_file: key_file.clone(),
        }),
        _ => {
            return Err(Failure::Usage(
                "Must provide a CA (-prometheus-ca-file or -prometheus-ca-path) as well as -prometheus-cert-file and -prometheus-key-file to enable TLS for prometheus metrics".to_owned(),
            ));
        }
    };
    Ok(Prometheus {
        scrape_path: flags.prometheus_scrape_path.clone(),
        backend_port: flags.prometheus_backend_port()?,
        tls,
    })
}

/// The CA certificates in a file, or else in a directory, as PEM. Private keys in the same files are left out.
fn read_ca(file: Option<&str>, directory: Option<&str>) -> Result<Option<String>, Failure> {
    let failed = || Failure::because("Error loading CA certificates");
    let paths = match (file, directory) {
        (Some(file), _) => vec![file.into()],
        (None, Some(directory)) => files::files_of(Path::new(directory)).map_err(failed())?,
        (None, None) => return Ok(None),
    };
    let mut text = String::new();
    for path in paths {
        for certificate in files::certificates(&path).map_err(failed())? {
            text.push_str("-----BEGIN CERTIFICATE-----\n");
            let encoded = BASE64_STANDARD.encode(&certificate);
            for line in encoded.as_bytes().chunks(PEM_LINE_LENGTH) {
                text.push_str(&String::from_utf8_lossy(line));
                text.push('\n');
            }
            text.push_str("-----END CERTIFICATE-----\n");
        }
    }
    Ok(Some(text))
}

impl From<process::Error> for Failure {
    fn from(error: process::Error) -> Self {
        Self::Message(error.to_string())
    }
}
