//! A prepared query in Consul's JSON. Empty lists and maps are `null`, because Go clients compare a query with the one that they
//! wrote.

use std::collections::BTreeMap;

use serde::Serialize;
use uuid::Uuid;

use agent_state::{PreparedQuery, QueryDns, QueryTemplate};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct QueryView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    session: &'a str,
    token: &'a str,
    template: &'a QueryTemplate,
    service: ServiceView<'a>,
    #[serde(rename = "DNS")]
    dns: &'a QueryDns,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceView<'a> {
    service: &'a str,
    failover: FailoverView<'a>,
    only_passing: bool,
    #[serde(rename = "IgnoreCheckIDs")]
    ignore_check_ids: Option<&'a [String]>,
    near: &'a str,
    tags: Option<&'a [String]>,
    node_meta: Option<&'a BTreeMap<String, String>>,
    service_meta: Option<&'a BTreeMap<String, String>>,
    connect: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct FailoverView<'a> {
    nearest_n: u32,
    datacenters: Option<&'a [String]>,
}

impl<'a> QueryView<'a> {
    pub(super) fn of(query: &'a PreparedQuery) -> Self {
        let list = |items: &'a [String]| (!items.is_empty()).then_some(items);
        let map = |pairs: &'a BTreeMap<String, String>| (!pairs.is_empty()).then_some(pairs);
        let service = &query.service;
        Self {
            id: query.id,
            name: &query.name,
            session: &query.session,
            token: &query.token,
            template: &query.template,
            service: ServiceView {
                service: &service.service,
                failover: FailoverView {
                    nearest_n: service.failover.nearest_n,
                    datacenters: list(&service.failover.datacenters),
                },
                only_passing: service.only_passing,
                ignore_check_ids: list(&service.ignore_check_ids),
                near: &service.near,
                tags: list(&service.tags),
                node_meta: map(&service.node_meta),
                service_meta: map(&service.service_meta),
                connect: service.connect,
            },
            dns: &query.dns,
            create_index: query.create_index,
            modify_index: query.modify_index,
        }
    }
}
