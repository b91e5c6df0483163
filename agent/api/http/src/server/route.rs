//! Finds the endpoints of a path.

use std::sync::LazyLock;

use crate::endpoint::Endpoint;
use crate::endpoints::FAMILIES;

/// The endpoints of one path, one for each method.
pub(crate) struct Route {
    pub(crate) path: &'static str,
    pub(crate) endpoints: &'static [Endpoint],
}

/// All routes. The first match wins.
pub(crate) static ROUTES: LazyLock<Vec<Route>> = LazyLock::new(|| {
    FAMILIES
        .iter()
        .flat_map(|family| family.chunk_by(|a, b| a.path == b.path))
        .map(|endpoints| Route {
            path: endpoints[0].path,
            endpoints,
        })
        .collect()
});

/// The result of matching a path against [`ROUTES`].
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PathMatch<'a> {
    /// The route's index in [`ROUTES`], and the rest of the path.
    Route(usize, &'a str),
    /// The path would match with a trailing `/`.
    MissingSlash,
    /// Not a path of the API.
    NotFound,
}

/// Every endpoint of the API.
pub fn endpoints() -> impl Iterator<Item = &'static Endpoint> {
    FAMILIES.iter().copied().flatten()
}

/// The endpoint that handles a method and a decoded path.
pub fn endpoint_of(method: &str, path: &str) -> Option<&'static Endpoint> {
    let PathMatch::Route(at, _) = match_path(path) else {
        return None;
    };
    let endpoints = ROUTES[at].endpoints;
    endpoints.iter().find(|endpoint| endpoint.method == method)
}

/// Matches a decoded path.
pub(crate) fn match_path(path: &str) -> PathMatch<'_> {
    for (at, route) in ROUTES.iter().enumerate() {
        let Some(rest) = path.strip_prefix(route.path) else {
            continue;
        };
        if rest.is_empty() || route.path.ends_with('/') {
            return PathMatch::Route(at, rest);
        }
    }
    let lacks_slash = |route: &Route| route.path.strip_suffix('/') == Some(path);
    if ROUTES.iter().any(lacks_slash) {
        return PathMatch::MissingSlash;
    }
    PathMatch::NotFound
}

/// Collapses repeated slashes in an API path, except inside a KV key. `None` if there are none to collapse.
pub(crate) fn with_single_slashes(path: &str) -> Option<String> {
    let (endpoint, key) = path.split_at(path.find("/kv/").map_or(path.len(), |at| at + 1));
    let is_doubled = endpoint.starts_with("/v1/") && endpoint.contains("//");
    is_doubled.then(|| {
        format!(
            "/{}{key}",
            agent_types::key::without_extra_slashes(endpoint)
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_match_their_routes() {
        for (route, rest) in [
            ("/v1/kv/", "a//b/"),
            ("/v1/kv/", ""),
            ("/v1/catalog/service/", "web"),
            ("/v1/catalog/services", ""),
            ("/v1/catalog/node-services/", "n"),
        ] {
            let at = ROUTES.iter().position(|known| known.path == route).unwrap();
            assert_eq!(
                match_path(&[route, rest].concat()),
                PathMatch::Route(at, rest)
            );
        }
        assert_eq!(match_path("/v1/kv"), PathMatch::MissingSlash);
        for path in [
            "/",
            "/v1/agent/selfish",
            "/v1/agent/self/",
            "/v2/kv/a",
            "",
            "/v1/",
            "/V1/kv/a",
        ] {
            assert_eq!(match_path(path), PathMatch::NotFound, "{path}");
        }
    }

    #[test]
    fn no_row_shadows_another() {
        for row in endpoints() {
            let found = endpoint_of(row.method, row.path);
            assert!(
                found.is_some_and(|found| std::ptr::eq(found, row)),
                "{} {}: put the rows of a path together, and before those of its prefix",
                row.method,
                row.path
            );
        }
    }
}
