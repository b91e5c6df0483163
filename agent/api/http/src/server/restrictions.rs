//! Refuses requests regardless of their token: those that `http_config` restricts (`block_endpoints` and
//! `allow_write_http_from`), and those of pages of other sites. Pure.

use std::borrow::Cow;
use std::net::IpAddr;

use hyper::{Method, StatusCode};

use super::cross_origin::Suspicion;
use super::host_names;
use super::http1::{Http1Stream, RequestHead};
use crate::Settings;
use crate::error::Error;
use agent_types::cidr;

/// Refuses requests that a page of another site may have made a browser send.
///
/// # Errors
/// 403.
pub(crate) fn check_origin(
    settings: &Settings,
    head: &RequestHead,
    http1: &Http1Stream,
) -> Result<(), Error> {
    match head.suspicion {
        None => Ok(()),
        Some(Suspicion::Forged) => Err(forbidden(
            "Cross-origin write request rejected: a web page that is allowed to use this API must set the header X-Requested-With",
        )),
        // Dashboards show the icon of the web interface, whose files reveal nothing.
        Some(Suspicion::Embedded) if leads_to_web_interface(settings, &head.target) => Ok(()),
        Some(Suspicion::Embedded) => Err(forbidden(
            "Cross-origin request rejected: another site cannot embed this URL, so link to it or use CORS",
        )),
        Some(Suspicion::UnverifiedHost) => {
            let host = http1.client_headers().host;
            let name = host_names::name_of(&host);
            if host_names::is_trusted(settings, name) {
                return Ok(());
            }
            Err(forbidden(format!(
                "Browser request rejected: the host name {name:?} could belong to another site (DNS rebinding). If the name is yours, add it to http_config.allowed_hosts in the agent's configuration, or use HTTPS"
            )))
        }
    }
}

/// Whether a target is a file of the web interface, or redirects there.
fn leads_to_web_interface(settings: &Settings, target: &str) -> bool {
    let base = &settings.ui.content_path;
    target.starts_with(base) || target == "/" || base.strip_suffix('/') == Some(target)
}

/// Refuses paths with a prefix from `block_endpoints`.
///
/// # Errors
/// 403 with Consul's text.
pub(crate) fn check_path(settings: &Settings, path: &str) -> Result<(), Error> {
    let blocked = &settings.block_endpoints;
    if blocked.iter().any(|prefix| path.starts_with(&**prefix)) {
        return Err(forbidden("Endpoint is blocked by agent configuration"));
    }
    Ok(())
}

/// Refuses writes from addresses outside `allow_write_http_from`.
///
/// `from` is `None` on a Unix socket, where the file's permissions apply instead.
///
/// # Errors
/// 403 with Consul's text.
pub(crate) fn check_write(
    settings: &Settings,
    method: &Method,
    from: Option<IpAddr>,
) -> Result<(), Error> {
    let allowed = &settings.allow_write_http_from;
    if allowed.is_empty() || method.is_safe() {
        return Ok(());
    }
    match from {
        Some(ip) if !allowed.iter().any(|network| cidr::contains(network, ip)) => {
            Err(forbidden("Access is restricted"))
        }
        _ => Ok(()),
    }
}

fn forbidden(text: impl Into<Cow<'static, str>>) -> Error {
    Error {
        status: StatusCode::FORBIDDEN,
        text: text.into(),
    }
}
