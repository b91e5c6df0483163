//! Recognizes requests that a page of another site may have made a browser send. Pure.
//!
//! Any page that a user opens could otherwise use a cluster that the user's machine can reach, in two ways:
//!
//! - Cross-site request forgery (CSRF). Browsers send a CORS preflight before most cross-origin requests, and this API denies it
//!   unless `http_config.response_headers` allows it. They send none for a `POST` that a form could also send, or to embed a URL.
//! - DNS rebinding. The page's own host name starts to resolve to the agent, so its requests are same-origin. The browser still
//!   sends that name in `Host`, and [`super::host_names`] tells whether an outsider could own it.

use httparse::Header;
use hyper::Method;

/// Why a request may come from a page of another site.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Suspicion {
    /// A cross-origin `POST` that passed no preflight.
    Forged,
    /// Another site loads the URL as a script, an image or a frame. It learns whether the request succeeded.
    Embedded,
    /// A browser sent the request, and no certificate has proved that the name in `Host` belongs to the agent or its proxy.
    UnverifiedHost,
}

/// Headers that a page can only set after a preflight.
const NEEDS_PREFLIGHT: [&str; 2] = ["x-requested-with", "x-consul-token"];

/// Content types that a page may send without a preflight.
const TYPES_OF_FORMS: [&str; 3] = [
    "application/x-www-form-urlencoded",
    "multipart/form-data",
    "text/plain",
];

/// Returns the reason to distrust a request, if there is one.
pub(crate) fn inspect(method: &Method, headers: &[Header<'_>]) -> Option<Suspicion> {
    if method == Method::POST && is_forgeable(headers) {
        return Some(Suspicion::Forged);
    }

    let field = |name| field(headers, name);
    match field("sec-fetch-site") {
        // Browsers send this header only over HTTPS and to loopback names, where rebinding is impossible. A page cannot set it.
        Some("same-origin" | "none") => None,
        Some(_) => {
            let is_cors = field("sec-fetch-mode").is_none_or(|mode| mode == "cors");
            let is_link = field("sec-fetch-dest") == Some("document");
            (!is_cors && !is_link).then_some(Suspicion::Embedded)
        }
        // A browser sends both headers or neither, so this is a program that uses the `fetch` of Node.js.
        None if field("sec-fetch-mode").is_some() => None,
        None => is_browser(headers).then_some(Suspicion::UnverifiedHost),
    }
}

/// The value of a header. A value that is not UTF-8 counts as empty, so that a page cannot hide a header by sending one.
fn field<'a>(headers: &[Header<'a>], name: &str) -> Option<&'a str> {
    let is_named = |header: &&Header<'a>| header.name.eq_ignore_ascii_case(name);
    let header = headers.iter().find(is_named)?;
    Some(std::str::from_utf8(header.value).unwrap_or_default().trim())
}

/// Whether the request has a header that browsers send and HTTP libraries do not.
///
/// A page cannot remove all three. Browsers add `Origin` to every write. Chromium does not let a page change `User-Agent`. Firefox
/// and Safari do, but they add `Accept-Language`, of which a page can only change the value.
fn is_browser(headers: &[Header<'_>]) -> bool {
    let user_agent = field(headers, "user-agent").unwrap_or_default();
    // PowerShell's web commands imitate a browser's name.
    let has_browser_name = user_agent.starts_with("Mozilla/") && !user_agent.contains("PowerShell");
    has_browser_name
        || field(headers, "origin").is_some()
        || field(headers, "accept-language").is_some()
}

/// Whether a `POST` with these headers could be a cross-origin request that passed no preflight.
fn is_forgeable(headers: &[Header<'_>]) -> bool {
    let field = |name: &str| field(headers, name);

    let is_foreign = match (field("sec-fetch-site"), field("origin")) {
        // Prefer `Sec-Fetch-Site`, which is also correct behind a proxy that changes `Host`.
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        // A browser sends only `Origin` if it is old, or if the connection is neither local nor encrypted.
        (None, Some(origin)) => !is_same_host(origin, field("host").unwrap_or_default()),
        // The client is not a browser.
        (None, None) => false,
    };

    // Count only `Bearer`, because browsers add `Basic` credentials automatically, for example for a proxy in front of this
    // agent.
    let has_bearer = field("authorization").is_some_and(|value| {
        let scheme = value.split(' ').next().unwrap_or_default();
        scheme.eq_ignore_ascii_case("bearer")
    });
    let has_preflight = has_bearer || NEEDS_PREFLIGHT.iter().any(|name| field(name).is_some());

    let content_type = field("content-type").unwrap_or_default();
    let content_type = content_type.split(';').next().unwrap_or_default().trim();
    let is_form = content_type.is_empty()
        || TYPES_OF_FORMS
            .iter()
            .any(|form| content_type.eq_ignore_ascii_case(form));
    is_foreign && is_form && !has_preflight
}

/// Whether an origin, such as `https://a.example:8501`, has the host and port of the `Host` header.
fn is_same_host(origin: &str, host: &str) -> bool {
    // Pages without an origin of their own send `null`.
    let Some((scheme, of_origin)) = origin.split_once("://") else {
        return false;
    };
    let default_port = match scheme {
        "https" => ":443",
        _ => ":80",
    };
    let without_default = |host: &str| {
        let bare = host.strip_suffix(default_port).unwrap_or(host);
        bare.to_ascii_lowercase()
    };
    without_default(of_origin) == without_default(host)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Inspects a request to `consul.example:8500` with these header lines.
    fn inspected(method: &Method, lines: &str) -> Option<Suspicion> {
        let lines = lines.lines().chain(["Host: consul.example:8500"]);
        let headers = lines.map(|line| {
            let (name, value) = line.split_once(": ").unwrap();
            let value = value.as_bytes();
            Header { name, value }
        });
        inspect(method, &headers.collect::<Vec<_>>())
    }

    fn forgeable(lines: &str) -> bool {
        inspected(&Method::POST, lines) == Some(Suspicion::Forged)
    }

    #[test]
    fn host_is_suspected_only_for_a_browser_without_https() {
        for (headers, is_suspected) in [
            ("User-Agent: Mozilla/5.0 (X11) Chrome/140", true),
            // A page that has replaced the headers that it can.
            ("User-Agent: curl/8\nAccept-Language: ", true),
            ("User-Agent: curl/8\nOrigin: null", true),
            (
                "User-Agent: Mozilla/5.0 PowerShell/7\nAccept-Language: *",
                true,
            ),
            (
                "User-Agent: Mozilla/5.0\nX-Forwarded-Proto: https\nX-Consul-Token: t",
                true,
            ),
            // A browser that uses HTTPS.
            (
                "User-Agent: Mozilla/5.0\nSec-Fetch-Site: same-origin",
                false,
            ),
            // Programs.
            (
                "User-Agent: python-requests/2\nAccept-Encoding: gzip, deflate",
                false,
            ),
            (
                "User-Agent: node\nAccept-Language: *\nSec-Fetch-Mode: cors",
                false,
            ),
            (
                "User-Agent: Mozilla/5.0 (Windows NT) WindowsPowerShell/5.1",
                false,
            ),
        ] {
            let wanted = is_suspected.then_some(Suspicion::UnverifiedHost);
            assert_eq!(inspected(&Method::GET, headers), wanted, "{headers}");
        }
    }

    #[test]
    fn other_sites_may_link_and_use_cors_but_not_embed() {
        for (mode, destination, wanted) in [
            ("navigate", "document", None),
            ("cors", "empty", None),
            ("navigate", "iframe", Some(Suspicion::Embedded)),
            ("no-cors", "script", Some(Suspicion::Embedded)),
        ] {
            let headers = format!(
                "Sec-Fetch-Site: cross-site\nSec-Fetch-Mode: {mode}\nSec-Fetch-Dest: {destination}"
            );
            assert_eq!(inspected(&Method::GET, &headers), wanted, "{headers}");
        }
    }

    #[test]
    fn only_cross_origin_requests_without_a_preflight_count_as_possible_csrf() {
        for (headers, wanted) in [
            // Non-browser clients.
            ("", false),
            ("Content-Type: application/x-www-form-urlencoded", false),
            // Same-origin pages, and URLs typed by the user.
            ("Sec-Fetch-Site: same-origin", false),
            (
                "Sec-Fetch-Site: same-origin\nOrigin: https://proxy.example",
                false,
            ),
            ("Sec-Fetch-Site: none", false),
            ("Origin: http://consul.example:8500", false),
            ("Origin: http://Consul.Example:8500", false),
            // Cross-origin pages.
            ("Sec-Fetch-Site: cross-site", true),
            ("Sec-Fetch-Site: same-site", true),
            (
                "Sec-Fetch-Site: cross-site\nOrigin: http://consul.example:8500",
                true,
            ),
            ("Origin: http://evil.example", true),
            ("Origin: http://consul.example", true),
            ("Origin: http://consul.example:8501", true),
            ("Origin: null", true),
            // Content types that forms can send.
            ("Origin: null\nContent-Type: text/plain;charset=UTF-8", true),
            (
                "Origin: null\nContent-Type: Multipart/Form-Data; boundary=x",
                true,
            ),
            (
                "Origin: null\nContent-Type: application/x-www-form-urlencoded",
                true,
            ),
            // Requests that need a preflight.
            ("Origin: null\nContent-Type: application/json", false),
            (
                "Origin: null\nContent-Type: application/json; charset=utf-8",
                false,
            ),
            ("Origin: null\nX-Requested-With: consul-ui", false),
            ("Origin: null\nX-Consul-Token: ", false),
            ("Origin: null\nAuthorization: Bearer t", false),
            // Credentials that a browser adds automatically.
            ("Origin: null\nAuthorization: Basic dTpw", true),
        ] {
            assert_eq!(forgeable(headers), wanted, "{headers}");
        }
    }

    #[test]
    fn origin_matches_the_host_with_or_without_the_default_port() {
        for (origin, host, wanted) in [
            ("https://a", "a", true),
            ("https://a", "a:443", true),
            ("http://a", "a:80", true),
            ("http://a", "a:443", false),
            ("http://[::1]:8500", "[::1]:8500", true),
            ("null", "", false),
        ] {
            assert_eq!(is_same_host(origin, host), wanted, "{origin} {host}");
        }
    }
}
