//! What the two kinds of routes have in common.

use crate::model::{HttpRoute, Limits, Reference, Sds, TcpRoute};
use crate::{ConfigEntry, Entry};

/// An `http-route` or a `tcp-route`.
#[derive(Clone, Copy)]
pub struct Route<'a> {
    /// Its entry.
    pub entry: &'a ConfigEntry,
    /// Its fields.
    pub fields: RouteFields<'a>,
}

/// The fields of a route.
#[derive(Clone, Copy)]
pub enum RouteFields<'a> {
    /// A route for `http`, `http2` and `grpc` listeners.
    Http(&'a HttpRoute),
    /// A route for `tcp` listeners.
    Tcp(&'a TcpRoute),
}

/// A service that a route sends traffic to.
#[derive(Clone, Copy)]
pub struct RoutedService<'a> {
    /// Its name.
    pub name: &'a str,
    /// Its limits at the gateway.
    pub limits: &'a Limits,
    /// The certificate with which the gateway serves it.
    pub sds: &'a Sds,
    pub(super) namespace: &'a str,
    pub(super) partition: &'a str,
}

impl<'a> Route<'a> {
    /// `None` for an entry of another kind.
    pub fn of(entry: &'a ConfigEntry) -> Option<Self> {
        let fields = match entry.fields()? {
            Entry::HttpRoute(route) => RouteFields::Http(route),
            Entry::TcpRoute(route) => RouteFields::Tcp(route),
            _ => return None,
        };
        Some(Self { entry, fields })
    }

    /// The name of the entry.
    pub fn name(self) -> &'a str {
        &self.entry.name
    }

    /// Whether it is a `tcp-route`.
    pub fn is_tcp(self) -> bool {
        matches!(self.fields, RouteFields::Tcp(_))
    }

    /// The services of all rules.
    pub fn services(self) -> impl Iterator<Item = RoutedService<'a>> {
        let (rules, tcp): (&[_], &[_]) = match self.fields {
            RouteFields::Http(route) => (&route.rules, &[]),
            RouteFields::Tcp(route) => (&[], &route.services),
        };
        let http = rules
            .iter()
            .flat_map(|rule| &rule.services)
            .map(|service| RoutedService {
                name: &service.name,
                limits: &service.limits,
                sds: &service.tls.sds,
                namespace: &service.namespace,
                partition: &service.partition,
            });
        http.chain(tcp.iter().map(|service| RoutedService {
            name: &service.name,
            limits: &service.limits,
            sds: &service.tls.sds,
            namespace: &service.namespace,
            partition: &service.partition,
        }))
    }

    pub(crate) fn protocol(self) -> &'static str {
        if self.is_tcp() { "tcp" } else { "http" }
    }

    pub(crate) fn parents(self) -> &'a [Reference] {
        match self.fields {
            RouteFields::Http(route) => &route.parents,
            RouteFields::Tcp(route) => &route.parents,
        }
    }

    pub(crate) fn hostnames(self) -> &'a [String] {
        match self.fields {
            RouteFields::Http(route) => &route.hostnames,
            RouteFields::Tcp(_) => &[],
        }
    }
}
