//! The building blocks of routers, splitters and resolvers. Intentions and gateways reuse some of them.

use std::num::NonZeroU32;
use std::time::Duration;

use super::Entry;
use super::read::{Flat, Pairs, Timeout, records};

records! {
    pub(crate) struct ServiceRouter {
        routes: Vec<Route>,
    }

    pub(crate) struct ServiceSplitter {
        splits: Vec<Headers>,
    }

    /// A route of a `service-router`.
    pub(crate) struct Route {
        r#match: RouteMatch,
        destination: RouteDestination,
    }

    pub(crate) struct RouteMatch {
        http: HttpMatch,
    }

    /// The requests that a route or a permission applies to.
    pub(crate) struct HttpMatch {
        path_exact: Option<String>,
        path_prefix: Option<String>,
        path_regex: Option<String>,
        case_insensitive: bool,
        header: Vec<ValueMatch>,
        query_param: Vec<ValueMatch>,
        methods: Vec<String>,
    }

    /// Matches a header or a query parameter by its value. If no value is given, it matches by presence.
    pub(crate) struct ValueMatch {
        name: String,
        exact: Option<String>,
        prefix: Option<String>,
        suffix: Option<String>,
        contains: Option<String>,
        regex: Option<String>,
        invert: bool,
        ignore_case: bool,
    }

    pub(crate) struct RouteDestination {
        prefix_rewrite: Option<String>,
        timeouts: Flat<Timeouts>,
        retries: Flat<Retries>,
        headers: Flat<Headers>,
    }

    pub(crate) struct Timeouts {
        request_timeout: Option<Timeout>,
        idle_timeout: Option<Timeout>,
    }

    pub(crate) struct Retries {
        num_retries: Option<NonZeroU32>,
        retry_on: Vec<String>,
        retry_on_connect_failure: bool,
        retry_on_status_codes: Vec<u32>,
    }

    /// The header modifications of a route, a split or a service of an ingress gateway.
    pub(crate) struct Headers {
        request_headers: HeaderChanges,
        response_headers: HeaderChanges,
    }

    pub(crate) struct HeaderChanges {
        add: Pairs<String>,
        set: Pairs<String>,
        remove: Vec<String>,
    }

    /// The fields of a `service-resolver` that gateways read directly, without a discovery chain.
    pub(crate) struct ServiceResolver {
        subsets: Pairs<Subset>,
        connect_timeout: Option<Duration>,
        request_timeout: Option<Timeout>,
        load_balancer: LoadBalancer,
    }

    pub(crate) struct Subset {
        filter: String,
        only_passing: bool,
    }

    pub(crate) struct LoadBalancer {
        policy: String,
        ring_hash_config: RingHash,
        least_request_config: LeastRequest,
        hash_policies: Vec<HashPolicy>,
    }

    pub(crate) struct RingHash {
        minimum_ring_size: Option<NonZeroU32>,
        maximum_ring_size: Option<NonZeroU32>,
    }

    pub(crate) struct LeastRequest {
        choice_count: Option<NonZeroU32>,
    }

    pub(crate) struct HashPolicy {
        field: String,
        field_value: String,
        cookie_config: Cookie,
        source_ip: bool,
        terminal: bool,
    }

    pub(crate) struct Cookie {
        session: bool,
        ttl: Option<Duration>,
        path: String,
    }
}

impl Entry for ServiceRouter {
    const KIND: &'static str = "service-router";
}

impl Entry for ServiceSplitter {
    const KIND: &'static str = "service-splitter";
}

impl Entry for ServiceResolver {
    const KIND: &'static str = "service-resolver";
}

impl ServiceResolver {
    /// Yields an unnamed subset for all instances, and then each defined subset.
    pub(crate) fn all_and_subsets(&self) -> impl Iterator<Item = (&str, &Subset)> {
        static ALL: Subset = Subset {
            filter: String::new(),
            only_passing: false,
        };
        let subsets = self
            .subsets
            .iter()
            .map(|(name, subset)| (name.as_str(), subset));
        [("", &ALL)].into_iter().chain(subsets)
    }
}

impl LoadBalancer {
    /// Whether the policy chooses an instance by a hash of the request.
    pub(crate) fn is_hashing(&self) -> bool {
        matches!(self.policy.as_str(), "ring_hash" | "maglev")
    }
}
