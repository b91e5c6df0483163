//! Validation of routers, splitters and resolvers.

use std::collections::BTreeSet;

use super::{METHODS, ValidationError, count_set, one_of};
use crate::model::{
    HeaderMatch, Route, ServiceResolver, ServiceRouter, ServiceSplitter, is_default,
};
use agent_filter::{Filter, schema};

pub(super) fn service_router(router: &ServiceRouter) -> Result<(), ValidationError> {
    let mut routes = router.routes.iter().enumerate();
    routes.try_for_each(|(index, route)| check_route(index, route))
}

fn check_route(index: usize, route: &Route) -> Result<(), ValidationError> {
    let http = &*route.r#match.http;
    if count_set([&http.path_exact, &http.path_prefix, &http.path_regex]) > 1 {
        return Err(ValidationError::RouteWithSeveralPaths { index });
    }
    if let Some((field, path)) = relative_path(&http.path_exact, &http.path_prefix) {
        return Err(ValidationError::RouteWithRelativePath { index, field, path });
    }
    let has_path = count_set([&http.path_exact, &http.path_prefix]) > 0;
    if !route.destination.prefix_rewrite.is_empty() && !has_path {
        return Err(ValidationError::RewriteWithoutPath { index });
    }

    headers(|| format!("Route[{index}] Header"), &http.header)?;
    let parameters = http.query_param.iter().map(|parameter| {
        let types =
            usize::from(parameter.present) + count_set([&parameter.exact, &parameter.regex]);
        (&*parameter.name, types)
    });
    conditions(|| format!("Route[{index}] QueryParam"), parameters)?;

    let mut methods = BTreeSet::new();
    for method in &http.methods {
        let method = method.as_str();
        if !METHODS.contains(&method) {
            let method = method.to_owned();
            return Err(ValidationError::InvalidRouteMethod { index, method });
        }
        if !methods.insert(method) {
            let method = method.to_owned();
            return Err(ValidationError::DuplicateRouteMethod { index, method });
        }
    }
    Ok(())
}

/// The name and value of the field whose path does not start with `/`.
pub(super) fn relative_path(exact: &str, prefix: &str) -> Option<(&'static str, String)> {
    let mut paths = [("PathExact", exact), ("PathPrefix", prefix)].into_iter();
    let (field, path) = paths.find(|(_, path)| !path.is_empty() && !path.starts_with('/'))?;
    Some((field, path.to_owned()))
}

pub(super) fn headers(
    path: impl Fn() -> String,
    headers: &[HeaderMatch],
) -> Result<(), ValidationError> {
    let headers = headers.iter().map(|header| {
        let texts = [
            &header.exact,
            &header.prefix,
            &header.suffix,
            &header.contains,
            &header.regex,
        ];
        (
            &*header.name,
            usize::from(header.present) + count_set(texts),
        )
    });
    conditions(path, headers)
}

/// Validates conditions, given as their name and number of match types. Each needs a name and exactly one type.
fn conditions<'a>(
    path: impl Fn() -> String,
    conditions: impl Iterator<Item = (&'a str, usize)>,
) -> Result<(), ValidationError> {
    for (index, (name, types)) in conditions.enumerate() {
        if name.is_empty() {
            return Err(ValidationError::ConditionWithoutName {
                path: path(),
                index,
            });
        }
        if types != 1 {
            return Err(ValidationError::NotOneMatchType {
                path: path(),
                index,
            });
        }
    }
    Ok(())
}

pub(super) fn service_splitter(
    name: &str,
    splitter: &ServiceSplitter,
) -> Result<(), ValidationError> {
    if splitter.splits.is_empty() {
        return Err(ValidationError::NoSplits);
    }
    let mut found = BTreeSet::new();
    let mut sum = 0;
    for split in &splitter.splits {
        let weight = split.weight.get();
        if !(0.0..=100.0).contains(&weight) {
            return Err(ValidationError::SplitWeightRange { weight });
        }
        // Sum in hundredths, so that weights such as 33.33 add up without floating-point error.
        sum += (weight * 100.0).round() as i64;
        let service = if split.service.is_empty() {
            name
        } else {
            &split.service
        };
        if !found.insert((service, &split.service_subset)) {
            return Err(ValidationError::DuplicateSplit {
                service: service.to_owned(),
                subset: split.service_subset.clone(),
            });
        }
    }
    if sum != 100 * 100 {
        return Err(ValidationError::SplitWeightSum {
            sum: sum as f64 / 100.0,
        });
    }
    Ok(())
}

pub(super) fn service_resolver(resolver: &ServiceResolver) -> Result<(), ValidationError> {
    for (name, subset) in resolver.subsets.iter() {
        if name.is_empty() {
            return Err(ValidationError::SubsetWithoutName);
        }
        if !subset.filter.is_empty()
            && let Err(error) = Filter::new(&subset.filter, &schema::SERVICE_HEALTH)
        {
            let subset = name.clone();
            return Err(ValidationError::InvalidSubsetFilter { subset, error });
        }
    }

    let is_unknown = |subset: &str| resolver.subsets.get(subset).is_none();
    if !resolver.default_subset.is_empty() && is_unknown(&resolver.default_subset) {
        return Err(ValidationError::UnknownDefaultSubset {
            subset: resolver.default_subset.clone(),
        });
    }

    if let Some(redirect) = resolver.redirect.get() {
        if !resolver.failover.is_empty() {
            return Err(ValidationError::RedirectWithFailover);
        }
        if is_default(redirect) {
            return Err(ValidationError::EmptyRedirect);
        }
        if redirect.service.is_empty() && !redirect.service_subset.is_empty() {
            return Err(ValidationError::RedirectSubsetWithoutService);
        }
    }

    for (subset, failover) in resolver.failover.iter() {
        if subset != "*" && is_unknown(subset) {
            return Err(ValidationError::UnknownFailoverSubset {
                subset: subset.clone(),
            });
        }
        if is_default(failover) {
            return Err(ValidationError::EmptyFailover {
                subset: subset.clone(),
            });
        }
    }

    let policies = [
        "",
        "random",
        "round_robin",
        "least_request",
        "ring_hash",
        "maglev",
    ];
    one_of(
        "LoadBalancer.Policy",
        &resolver.load_balancer.policy,
        &policies,
    )
}
