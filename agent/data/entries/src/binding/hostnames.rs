//! Host names of listeners and routes: `*`, `*.SUFFIX`, or a whole name.

use std::collections::BTreeSet;

const ALL: &str = "*";

/// The host names that both a listener and a route accept.
pub(super) fn intersection(listener: &str, route: &[String]) -> Vec<String> {
    let listener = normalized(listener);
    let mut named: Vec<String> = route.iter().map(|name| normalized(name)).collect();
    if named.is_empty() {
        named.push(ALL.to_owned());
    }
    let narrower = named.into_iter().filter_map(|name| {
        let of_listener = covers(&name, &listener).then(|| listener.clone());
        of_listener.or(covers(&listener, &name).then_some(name))
    });
    let names: BTreeSet<String> = narrower.filter(|name| is_valid(name)).collect();
    names.into_iter().collect()
}

/// Whether a host name is `*`, `*.SUFFIX` or a full name, optionally with a port.
pub(super) fn is_valid(name: &str) -> bool {
    let name = normalized(name);
    let mut labels = name.strip_prefix("*.").unwrap_or(&name).split('.');
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    name == ALL || labels.all(|label| !label.is_empty() && label.bytes().all(is_letter))
}

/// The host name in lower case and without a port.
fn normalized(name: &str) -> String {
    match name.rsplit_once(':') {
        _ if name.is_empty() => ALL.to_owned(),
        Some((host, port)) if port.parse::<u16>().is_ok() => host.to_lowercase(),
        _ => name.to_lowercase(),
    }
}

fn covers(wide: &str, narrow: &str) -> bool {
    let suffix = wide.strip_prefix('*');
    suffix.map_or(wide == narrow, |suffix| narrow.ends_with(suffix))
}
