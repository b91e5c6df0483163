//! Detects possible cross-site request forgery (CSRF). Pure.
//!
//! Browsers send a CORS preflight before most cross-origin requests, and this API denies it unless `http_config.response_headers`
//! allows it. They send no preflight for a `POST` that a form could also send. Without this check, any page that a user opens
//! could modify a cluster that the user's machine can reach.

use httparse::Header;

/// Headers that a page can only set after a preflight.
const NEEDS_PREFLIGHT: [&str; 2] = ["x-requested-with", "x-consul-token"];

/// Content types that a page may send without a preflight.
const TYPES_OF_FORMS: [&str; 3] = [
    "application/x-www-form-urlencoded",
    "multipart/form-data",
    "text/plain",
];

/// Whether a `POST` with these headers could be a cross-origin request that passed no preflight.
pub(crate) fn is_forgeable(headers: &[Header<'_>]) -> bool {
    let field = |name: &str| {
        let is_named = |header: &&Header<'_>| header.name.eq_ignore_ascii_case(name);
        let header = headers.iter().find(is_named)?;
        std::str::from_utf8(header.value).ok().map(str::trim)
    };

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

    /// Checks a `POST` to `consul.example:8500` with these header lines.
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
