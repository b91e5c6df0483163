//! Serves the web UI: one page with its scripts and styles, either built in or from `ui_config.dir`.
//!
//! The endpoints that only the UI uses are in `ui.rs`. ACLs do not apply to the files: the page asks the user for a token and
//! sends it with its API requests.

use std::path::Path;

use bytes::Bytes;
use flate2::Crc;
use futures::future::BoxFuture;
use hyper::StatusCode;
use serde_json::json;

use super::error::{Error, wrong_method};
use super::request::Request;
use super::response::{self, Body, Response, Value};
use super::server::dispatch::now;
use super::server::gzip;
use super::server::http1::ENTITY_TAG;
use super::{Context, Settings};
use agent_config::UiConfig;

mod built_in;
mod content_type;
mod folder;
mod template;

use content_type::content_type;

/// The UI's HTML page, which is a template.
const INDEX: &str = "index.html";

/// The directory of scripts and styles. A missing file in it is an error; any other unknown path is a client-side route.
const ASSETS: &str = "assets/";

/// The default `robots.txt`, served if the UI has none.
const ROBOTS: (&str, &str) = ("robots.txt", "User-agent: *\nDisallow: /\n");

/// Headers for the built-in UI, which loads nothing from other origins and must not be framed.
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

/// Headers for files from `ui_config.dir`, whose page may use inline scripts.
const FOLDER_HEADERS: &[(&str, &str)] = &[
    ("Cache-Control", "no-cache"),
    ("Content-Security-Policy", "frame-ancestors 'none'"),
    ("Referrer-Policy", "no-referrer"),
    ("X-Content-Type-Options", "nosniff"),
];

/// The target of a path outside the API.
#[derive(Debug, PartialEq, Eq)]
enum Target<'a> {
    /// An alias that redirects to the content path.
    Redirect,
    /// A file path relative to the UI directory, or a client-side route.
    File(&'a str),
}

/// Resolves a path to its target, or `None` if the path is outside the web UI.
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

/// A file that is ready to be served.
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

    /// The entity tag of the content, which is the same whether or not it is compressed.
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

    /// Builds the response, which is 304 if the client's entity tag `known` matches.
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
/// 404 for an unknown asset or a directory without `index.html`; 500 for a file that cannot be served.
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

/// The template's variables, under Consul's names. `DNSDomain`, `NodeName`, `Release` and `Version` are additions of this
/// project.
fn template_data(context: &Context) -> serde_json::Value {
    let settings = context.settings();
    json!({
        "ACLsEnabled": settings.acl,
        "ContentPath": settings.ui.content_path,
        "DNSDomain": settings.dns_domains.first().map(|domain| domain.trim_end_matches('.')),
        "HCPEnabled": false,
        "LocalDatacenter": settings.datacenter,
        "NodeName": settings.node_name,
        "PeeringEnabled": false,
        "PrimaryDatacenter": context.primary_datacenter(),
        "Release": agent_types::version::AGENT_VERSION,
        "UIConfig": {
            "dashboard_url_templates": context.process().dashboards(),
            "hcp_enabled": false,
            "metrics_provider": "",
            "metrics_proxy_enabled": false,
        },
        "Version": settings.build.version,
    })
}

/// Logs a warning if `ui_config.dir` has no `index.html`. As in Consul, the agent starts anyway.
pub(super) fn check_folder(ui: &UiConfig) {
    if let Some(dir) = &ui.dir
        && !dir.join(INDEX).is_file()
    {
        tracing::warn!(target: "http", dir = %dir.display(), "ui_config.dir does not exist, or has no index.html: the web interface is unavailable until that file exists");
    }
}

/// The response to a request outside the API.
pub(super) fn respond<'a>(context: &'a Context, request: &Request) -> BoxFuture<'a, Response> {
    let settings = context.settings();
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
    let data = template_data(context);
    Box::pin(async move {
        let file = match settings.ui.dir.clone() {
            None => find(None, &name, &data),
            Some(dir) => {
                let found = agent_env::on_blocking_thread(move || find(Some(&dir), &name, &data));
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

/// The response for a path that belongs to neither the API nor the UI.
fn without_page(path: &str) -> Response {
    match path {
        "/" => response::text(
            StatusCode::OK,
            "Consul Agent: UI disabled. To enable, set ui_config.enabled=true in the agent configuration and restart.",
        ),
        _ => Error::not_found("Invalid URL path: not a recognized HTTP API endpoint").into(),
    }
}

/// Adds the UI's security headers, except those that `http_config.response_headers` sets.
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
    fn ui_paths_resolve_to_a_file_or_a_redirect_and_other_paths_are_not_matched() {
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
    fn etag_is_the_same_for_the_gzipped_and_the_plain_file() {
        let packed = built_in::read("assets/main.js").unwrap();
        let bytes = gzip::unpack(&packed.bytes);
        assert_eq!(packed.tag(), File::new("main.js", bytes).tag());
    }
}
