//! The web interface: a page with its scripts and styles, built in or from `ui_config.dir`.
//!
//! The endpoints that only this page uses are in `ui.rs`. ACLs do not apply to files: the page asks for a token, and sends it
//! with its requests.

use std::path::Path;

use bytes::Bytes;
use flate2::Crc;
use futures::future::BoxFuture;
use hyper::StatusCode;
use serde_json::json;

use super::error::{Error, wrong_method};
use super::request::Request;
use super::response::{self, Body, Response, Value};
use super::server::gzip;
use super::server::http1::ENTITY_TAG;
use super::server::now;
use super::{Api, Server, Settings};
use agent_config::UiConfig;

mod built_in;
mod content_type;
mod folder;
mod template;

use content_type::content_type;

/// The file that is the page. It is a template.
const INDEX: &str = "index.html";

/// The folder of scripts and styles. What is missing here is an error; every other unknown path is one of the page's own.
const ASSETS: &str = "assets/";

/// What crawlers read if there is no such file.
const ROBOTS: (&str, &str) = ("robots.txt", "User-agent: *\nDisallow: /\n");

/// Headers of the built-in page, which needs nothing from elsewhere and must not be shown inside another page.
const BUILT_IN_HEADERS: &[(&str, &str)] = &[
    ("Cache-Control", "no-cache"),
    (
        "Content-Security-Policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("Cross-Origin-Opener-Policy", "same-origin"),
    ("Referrer-Policy", "no-referrer"),
    ("X-Content-Type-Options", "nosniff"),
    ("X-Frame-Options", "DENY"),
];

/// Headers of files from a folder, which may contain scripts in the page itself.
const FOLDER_HEADERS: &[(&str, &str)] = &[
    ("Cache-Control", "no-cache"),
    ("Content-Security-Policy", "frame-ancestors 'none'"),
    ("Referrer-Policy", "no-referrer"),
    ("X-Content-Type-Options", "nosniff"),
];

/// What a path outside the API stands for.
#[derive(Debug, PartialEq, Eq)]
enum Target<'a> {
    /// Another name of the content path.
    Redirect,
    /// A file by its path in the folder, or an address of the page.
    File(&'a str),
}

/// Finds what a path stands for; `None` if it is outside the web interface.
fn target<'a>(content_path: &str, path: &'a str) -> Option<Target<'a>> {
    match path.strip_prefix(content_path) {
        Some(INDEX) => Some(Target::Redirect),
        Some(file) => Some(Target::File(file)),
        None if path == "/" || content_path.strip_suffix('/') == Some(path) => {
            Some(Target::Redirect)
        }
        None if path == "/robots.txt" => Some(Target::File(ROBOTS.0)),
        None => None,
    }
}

/// A file as it is sent.
#[derive(Debug, PartialEq, Eq)]
struct File {
    content_type: &'static str,
    bytes: Bytes,
    /// Whether `bytes` are gzip.
    is_packed: bool,
}

impl File {
    fn new(name: &str, bytes: Bytes) -> Self {
        Self {
            content_type: content_type(name, &bytes),
            bytes,
            is_packed: false,
        }
    }

    /// Identifies the content, whether it is packed or not.
    fn tag(&self) -> String {
        let checksum = if self.is_packed {
            gzip::checksum(&self.bytes)
        } else {
            let mut crc = Crc::new();
            crc.update(&self.bytes);
            (u64::from(crc.amount()) << 32) | u64::from(crc.sum())
        };
        format!("{checksum:x}")
    }

    /// The response to a client that may have the file with the tag `known`.
    fn into_response(self, known: Option<&str>) -> Response {
        let tag = self.tag();
        let mut response = if known == Some(tag.as_str()) {
            response::empty(StatusCode::NOT_MODIFIED)
        } else {
            Response::new(StatusCode::OK, Body::Whole(self.bytes))
        };
        if response.status == StatusCode::OK {
            response.set("Content-Type", Value::Static(self.content_type));
            if self.is_packed {
                response.set("Content-Encoding", Value::Static("gzip"));
            }
        }
        response.set("ETag", Value::Text(format!("W/\"{tag}\"")));
        response.set("Vary", Value::Static("Accept-Encoding"));
        response
    }
}

/// Finds the file for a path below the content path. `data` is for the template.
///
/// # Errors
/// 404 for an unknown asset, and if a folder has no page; 500 for a file that cannot be served.
fn find(dir: Option<&Path>, name: &str, data: &serde_json::Value) -> Result<File, Error> {
    let read = |name: &str| match dir {
        Some(dir) => folder::read(dir, name),
        None => Ok(built_in::read(name)),
    };
    if let Some(file) = read(name)? {
        return Ok(file);
    }
    if name == ROBOTS.0 {
        return Ok(File::new(name, Bytes::from_static(ROBOTS.1.as_bytes())));
    }
    if name.starts_with(ASSETS) {
        return Err(Error::not_found(format!(
            "The web interface has no file {name}"
        )));
    }
    match read(INDEX)? {
        Some(index) => render(&index, data),
        None => Err(Error::not_found(
            "The directory in ui_config.dir does not exist, or has no index.html",
        )),
    }
}

/// Fills in the page's template.
fn render(index: &File, data: &serde_json::Value) -> Result<File, Error> {
    let text = if index.is_packed {
        gzip::unpack(&index.bytes)
    } else {
        index.bytes.clone()
    };
    let text = std::str::from_utf8(&text);
    let text = text.map_err(|error| Error::internal(format!("{INDEX}: {error}")))?;
    let page = template::render(text, data);
    let page = page.map_err(|error| Error::internal(format!("{INDEX}:{error}")))?;
    Ok(File::new(INDEX, page.into()))
}

/// What the template can show, with Consul's names. `DNSDomain`, `NodeName`, `Release` and `Version` are this project's own.
fn template_data<A: Api>(server: &Server<A>) -> serde_json::Value {
    let settings = server.settings();
    json!({
        "ACLsEnabled": settings.acl,
        "ContentPath": settings.ui.content_path,
        "DNSDomain": settings.dns_domains.first().map(|domain| domain.trim_end_matches('.')),
        "HCPEnabled": false,
        "LocalDatacenter": settings.datacenter,
        "NodeName": settings.node_name,
        "PeeringEnabled": false,
        "PrimaryDatacenter": server.primary_datacenter(),
        "Release": agent_types::version::AGENT_VERSION,
        "UIConfig": {
            "dashboard_url_templates": server.process().dashboards(),
            "hcp_enabled": false,
            "metrics_provider": "",
            "metrics_proxy_enabled": false,
        },
        "Version": settings.build.version,
    })
}

/// Logs a warning if a configured folder has no page. As in Consul, the agent starts in any case.
pub(super) fn check_folder(ui: &UiConfig) {
    if let Some(dir) = &ui.dir
        && !dir.join(INDEX).is_file()
    {
        tracing::warn!(target: "http", dir = %dir.display(), "ui_config.dir does not exist, or has no index.html: there is no web interface until it has one");
    }
}

/// The response to a request outside the API.
pub(super) fn respond<'a, A: Api>(
    server: &'a Server<A>,
    request: &Request,
) -> BoxFuture<'a, Response> {
    let settings = server.settings();
    let found = if settings.ui.enabled {
        target(&settings.ui.content_path, &request.path)
    } else {
        None
    };
    let Some(target) = found else {
        return now(without_page(&request.path));
    };
    if !matches!(request.method.as_str(), "GET" | "HEAD") {
        return now(wrong_method(request.method.as_str(), &["GET", "HEAD"]));
    }
    let Target::File(name) = target else {
        let mut response = response::empty(StatusCode::MOVED_PERMANENTLY);
        let location = settings.ui.content_path.clone();
        response.set("Location", Value::Text(location));
        add_headers(&mut response, settings);
        return now(response);
    };
    let name = name.to_owned();
    let known = request.params.get(ENTITY_TAG).map(str::to_owned);
    let data = template_data(server);
    Box::pin(async move {
        let file = match settings.ui.dir.clone() {
            None => find(None, &name, &data),
            Some(dir) => {
                let found = tokio::task::spawn_blocking(move || find(Some(&dir), &name, &data));
                let found = found.await;
                found.unwrap_or_else(|error| Err(Error::internal(error.to_string())))
            }
        };
        let mut response = match file {
            Ok(file) => file.into_response(known.as_deref()),
            Err(error) => {
                if error.status.is_server_error() {
                    tracing::error!(target: "http", error = %error.text, "Failed to serve the web interface");
                }
                error.into()
            }
        };
        add_headers(&mut response, settings);
        response
    })
}

/// The response to a path that nobody has.
fn without_page(path: &str) -> Response {
    match path {
        "/" => response::text(
            StatusCode::OK,
            "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.",
        ),
        _ => Error::not_found("Invalid URL path: not a recognized HTTP API endpoint").into(),
    }
}

/// Adds the headers that protect the page, except those that `http_config.response_headers` set.
fn add_headers(response: &mut Response, settings: &Settings) {
    let headers = match settings.ui.dir {
        Some(_) => FOLDER_HEADERS,
        None => BUILT_IN_HEADERS,
    };
    for (name, value) in headers {
        let mut configured = settings.response_headers.iter();
        if !configured.any(|(other, _)| other.eq_ignore_ascii_case(name)) {
            response.set(name, Value::Static(value));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_outside_the_api_lead_to_the_page_or_nowhere() {
        use Target::{File, Redirect};
        for (path, wanted) in [
            ("/", Some(Redirect)),
            ("/tools/ui", Some(Redirect)),
            ("/tools/ui/index.html", Some(Redirect)),
            ("/tools/ui/", Some(File(""))),
            ("/tools/ui/dc1/kv/a/", Some(File("dc1/kv/a/"))),
            ("/tools/ui/assets/main.js", Some(File("assets/main.js"))),
            ("/robots.txt", Some(File("robots.txt"))),
            ("/tools", None),
            ("/tools/uix", None),
            ("/index.html", None),
        ] {
            assert_eq!(target("/tools/ui/", path), wanted, "{path}");
        }
    }

    #[test]
    fn a_file_has_the_same_tag_packed_and_unpacked() {
        let packed = built_in::read("assets/main.js").unwrap();
        let bytes = gzip::unpack(&packed.bytes);
        assert_eq!(packed.tag(), File::new("main.js", bytes).tag());
    }
}
