//! Checks the query parameters of a request against its endpoint's row. Pure.
//!
//! A parameter that the endpoint does not use is refused if the request might do something else than its sender meant.
//! Otherwise it is listed in a warning header.

use std::collections::BTreeSet;

use crate::endpoint::{Endpoint, OtherParams};
use crate::error::Error;
use crate::request::Params;
use agent_types::suggest;

/// The response header that names the ignored parameters.
pub(super) const WARNING: &str = "X-Consul-Query-Warning";

/// Clients add these to every request.
const COMMON: [&str; 6] = ["dc", "token", "pretty", "datacenter", "ns", "partition"];
const BLOCKING: [&str; 2] = ["index", "wait"];
/// Consistency parameters. They count as used even on endpoints without a cache or stale mode, whose results also satisfy them.
pub(crate) const CONSISTENCY: [&str; 5] = ["stale", "consistent", "cached", "max_stale", "leader"];

/// Parameters that clients also put on writes, where they restrict nothing. `_` and `_dc` defeat caches.
const HARMLESS: [&str; 6] = ["expanded", "near", "raw", "relay-factor", "_", "_dc"];
/// Parameters without which a read returns unhealthy or unwanted instances, or those of another datacenter.
const SELECTING: [&str; 6] = ["passing", "tag", "filter", "node-meta", "dc", "datacenter"];

/// Flags that make a write delete more.
const WIDENING: [&str; 3] = ["recurse", "prune", "replace-existing-checks"];
/// How programs spell that a flag is off.
const OFF: [&str; 8] = ["false", "f", "0", "no", "off", "null", "none", "undefined"];

/// Maximum number of names in a warning, and maximum length of each, because proxies limit the size of headers.
const NAMES_MAX: usize = 8;
const NAME_CHARS_MAX: usize = 64;

/// Checks the parameters of a request, and returns the warning about those that have no effect. Removes the flags of a write that
/// are switched off, such as `recurse=false`.
///
/// # Errors
/// 400 if ignoring a parameter could do harm.
pub(super) fn check(endpoint: &Endpoint, params: &mut Params) -> Result<Option<Box<str>>, Error> {
    let mut ignored = BTreeSet::new();
    let mut has_flag_off = false;
    for (name, value) in params.pairs() {
        if !is_used(endpoint, name) {
            check_unused(endpoint, name, value)?;
            if ignored.len() < NAMES_MAX {
                ignored.insert(quoted(name));
            }
        } else if !endpoint.is_get() {
            check_condition(endpoint, name, value)?;
            has_flag_off |= is_flag_off(name, value);
        }
    }

    if has_flag_off {
        params.remove(is_flag_off);
    }
    if ignored.is_empty() {
        return Ok(None);
    }
    let names = Vec::from_iter(ignored).join(", ");
    Ok(Some(format!("Ignored parameters: {names}").into()))
}

fn check_unused(endpoint: &Endpoint, name: &str, value: &str) -> Result<(), Error> {
    let (is_strict, exceptions) = match endpoint.other_params {
        OtherParams::Ignored => (false, &[][..]),
        OtherParams::RefusedExcept(names) => (true, names),
    };
    let is_harmless = HARMLESS.contains(&name)
        || BLOCKING.contains(&name)
        || CONSISTENCY.contains(&name)
        || is_flag_off(name, value)
        || (value.is_empty() && SELECTING.contains(&name))
        || exceptions.contains(&name);
    if is_harmless {
        return Ok(());
    }

    let used = COMMON.iter().chain(endpoint.params).copied();
    let meant = suggest::closest(
        name,
        used.filter(|used| is_strict || SELECTING.contains(used)),
    );
    let name = quoted(name);
    let method = endpoint.method;
    match meant {
        Some(meant) => Err(Error::bad_request(format!(
            "Unknown query parameter {name}: did you mean {meant:?}?"
        ))),
        None if is_strict => Err(Error::bad_request(format!(
            "This {method} request does not support the query parameter {name}, and changed nothing: remove the parameter"
        ))),
        None => Ok(()),
    }
}

fn check_condition(endpoint: &Endpoint, name: &str, value: &str) -> Result<(), Error> {
    if endpoint.refuses_empty_cas && name == "cas" && value.is_empty() {
        return Err(Error::bad_request(
            "The query parameter \"cas\" is empty: set it to the ModifyIndex, or remove it",
        ));
    }
    Ok(())
}

fn is_flag_off(name: &str, value: &str) -> bool {
    WIDENING.contains(&name) && OFF.iter().any(|off| value.eq_ignore_ascii_case(off))
}

/// Quotes and shortens a name, and replaces the characters that are not valid in a header.
fn quoted(name: &str) -> String {
    let printable = |c: char| if matches!(c, ' '..='~') { c } else { '?' };
    let name: String = name.chars().take(NAME_CHARS_MAX).map(printable).collect();
    format!("{name:?}")
}

fn is_used(endpoint: &Endpoint, name: &str) -> bool {
    let is_read = endpoint.is_get() || endpoint.blocks;
    COMMON.contains(&name)
        || endpoint.params.contains(&name)
        || (is_read && CONSISTENCY.contains(&name))
        || (endpoint.blocks && BLOCKING.contains(&name))
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::{endpoint_of, endpoints};

    #[test]
    fn every_query_parameter_that_a_handler_reads_is_declared_for_a_route() {
        let read = regex_lite::Regex::new(r#"^\s*\.\w+\("([\w-]+)""#).unwrap();
        let mut paths = vec![PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("src/endpoints")];
        let mut names = Vec::new();
        while let Some(path) = paths.pop() {
            if let Ok(entries) = path.read_dir() {
                paths.extend(entries.map(|entry| entry.unwrap().path()));
                continue;
            }
            let text = std::fs::read_to_string(path).unwrap();
            let calls = text.split("params").filter_map(|rest| read.captures(rest));
            names.extend(calls.map(|call| call[1].to_owned()));
        }
        names.retain(|name| !endpoints().any(|endpoint| is_used(endpoint, name)));
        // `relay-factor` is validated but has no effect.
        assert_eq!(names, ["relay-factor"]);
    }

    #[test]
    fn warning_is_shortened_and_sanitized_for_an_http_header() {
        let endpoint = endpoint_of("GET", "/v1/kv/").unwrap();
        let warning = |query: &str| check(endpoint, &mut Params::parse(query));
        let few = warning("a&b%0D%0Ac:%C3%A4&a").unwrap();
        assert_eq!(few.as_deref(), Some(r#"Ignored parameters: "a", "b??c:?""#));
        let many: Vec<_> = (0..1000).map(|n| format!("{n:0900}")).collect();
        assert!(warning(&many.join("&")).unwrap().unwrap().len() < 1000);
    }
}
