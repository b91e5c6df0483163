//! Recognises requests that a web page of another origin may have made a browser send. Pure.
//!
//! Before most such requests, browsers ask whether the page may send them (a preflight), and this API says no unless
//! `http_config.response_headers` say yes. They do not ask before a `POST` that a form could send, too. Without a check,
//! every page that somebody opens could change a cluster that this person's machine reaches.

use httparse::Header;

/// Headers that a page can only set after a preflight.
const NEEDS_PREFLIGHT: [&str; 2] = ["x-requested-with", "x-consul-token"];

/// Types of bodies that a page may send without a preflight.
const TYPES_OF_FORMS: [&str; 3] = [
    "application/x-www-form-urlencoded",
    "multipart/form-data",
    "text/plain",
];

/// Whether a `POST` with these headers may come from a page of another origin that has no permission.
pub(crate) fn is_forgeable(headers: &[Header<'_>]) -> bool {
    let field = |name: &str| {
        let is_named = |header: &&Header<'_>| header.name.eq_ignore_ascii_case(name);
        let header = headers.iter().find(is_named)?;
        std::str::from_utf8(header.value).ok().map(str::trim)
    };
    let is_foreign = match (field("sec-fetch-site"), field("origin")) {
        // The browser knows best, also behind a proxy that changes `Host`.
        (Some(site), _) => !matches!(site, "same-origin" | "none"),
        // It sends this alone if it is old, or if the connection is neither local nor encrypted.
        (None, Some(origin)) => !is_same_host(origin, field("host").unwrap_or_default()),
        // No browser.
        (None, None) => false,
    };
    // Browsers add credentials of the type `Basic` by themselves, such as those for a proxy before this agent.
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

    /// Headers of a `POST` to `consul.example:8500`, in lines.
    fn forgeable(lines: &str) -> bool {
        let lines = lines.lines().chain(["Host: consul.example:8500"]);
        let headers = lines.map(|line| {
            let (name, value) = line.split_once(": ").unwrap();
            let value = value.as_bytes();
            Header { name, value }
        });
        is_forgeable(&headers.collect::<Vec<_>>())
    }

    #[test]
    fn only_simple_requests_of_foreign_pages_are_forgeable() {
        for (headers, wanted) in [
            // Programs.
            ("", false),
            ("Content-Type: application/x-www-form-urlencoded", false),
            // Pages of the agent, and addresses that somebody typed.
            ("Sec-Fetch-Site: same-origin", false),
            (
                "Sec-Fetch-Site: same-origin\nOrigin: https://proxy.example",
                false,
            ),
            ("Sec-Fetch-Site: none", false),
            ("Origin: http://consul.example:8500", false),
            ("Origin: http://Consul.Example:8500", false),
            // Other pages.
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
            // What forms can send.
            ("Origin: null\nContent-Type: text/plain;charset=UTF-8", true),
            (
                "Origin: null\nContent-Type: Multipart/Form-Data; boundary=x",
                true,
            ),
            (
                "Origin: null\nContent-Type: application/x-www-form-urlencoded",
                true,
            ),
            // What needs a preflight.
            ("Origin: null\nContent-Type: application/json", false),
            (
                "Origin: null\nContent-Type: application/json; charset=utf-8",
                false,
            ),
            ("Origin: null\nX-Requested-With: consul-ui", false),
            ("Origin: null\nX-Consul-Token: ", false),
            ("Origin: null\nAuthorization: Bearer t", false),
            // What a browser adds by itself.
            ("Origin: null\nAuthorization: Basic dTpw", true),
        ] {
            assert_eq!(forgeable(headers), wanted, "{headers}");
        }
    }

    #[test]
    fn default_ports_are_optional() {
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
