//! Refuses requests regardless of their token: those that `http_config` restricts (`block_endpoints` and
//! `allow_write_http_from`), and cross-origin writes. Pure.

use std::net::IpAddr;

use hyper::{Method, StatusCode};

use super::http1::RequestHead;
use crate::Settings;
use crate::error::Error;
use agent_types::cidr;

/// Refuses cross-origin writes that have not passed a CORS preflight.
///
/// # Errors
/// 403.
pub(crate) fn check_origin(head: &RequestHead) -> Result<(), Error> {
    if head.is_forgeable {
        Err(forbidden(
            "Cross-origin write request rejected: a web page that is allowed to use this API must set the header X-Requested-With",
        ))
    } else {
        Ok(())
    }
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

fn forbidden(text: &'static str) -> Error {
    Error {
        status: StatusCode::FORBIDDEN,
        text: text.into(),
    }
}
