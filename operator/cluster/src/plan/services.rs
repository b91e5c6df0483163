//! Updates Services. Unlike other supporting objects, they have immutable fields, and fields that must be removed when the spec
//! no longer has them.

use k8s_openapi::api::core::v1::Service;

use super::Context;
use crate::Error;
use crate::diff::{has_leftovers, holds, own_fields};
use crate::objects::{Kind, Object as _};
use operator_apply::Write;
use operator_plan::common_metadata;

/// How to turn an existing Service into the desired one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Update {
    /// Nothing is to be done, or nothing can be done yet.
    Keep,
    /// One apply is enough.
    Apply,
    /// The load balancer must be removed first, because `loadBalancerClass` is immutable.
    ReplaceBalancer,
    /// The Service must be recreated, because `clusterIP` is immutable.
    Replace,
}

fn update(live: &Service, wanted: &Service) -> Update {
    if live.metadata.deletion_timestamp.is_some() {
        // The Service is waiting for its load balancer to be removed. A watch reports when it is gone.
        return Update::Keep;
    }

    let old = live.spec.clone().unwrap_or_default();
    let new = wanted.spec.clone().unwrap_or_default();
    if new.cluster_ip.is_some() && old.cluster_ip != new.cluster_ip {
        return Update::Replace;
    }

    let balances = old.type_ == new.type_ && new.type_.as_deref() == Some("LoadBalancer");
    // Compare `loadBalancerClass` only if the operator sets it or has set it, because some platforms fill in a default class.
    let is_ours = new.load_balancer_class.is_some()
        || own_fields(&live.metadata).any(|set| !set["f:spec"]["f:loadBalancerClass"].is_null());
    if balances && is_ours && old.load_balancer_class != new.load_balancer_class {
        return Update::ReplaceBalancer;
    }

    let wanted = wanted.to_json();
    if holds(&live.to_json(), &wanted) && !has_leftovers(&live.metadata, &wanted) {
        return Update::Keep;
    }
    Update::Apply
}

/// A copy of the Service with type `ClusterIP` and no external access.
fn internal(service: &Service) -> Service {
    let mut service = service.clone();
    let spec = service.spec.get_or_insert_default();
    spec.type_ = Some("ClusterIP".to_owned());
    spec.external_traffic_policy = None;
    spec.load_balancer_class = None;
    spec.load_balancer_source_ranges = None;
    service
}

/// The writes that turn an existing Service into the wanted one.
pub(super) fn converge(
    context: &Context<'_>,
    live: &Service,
    wanted: &Service,
) -> Result<Vec<Write>, Error> {
    let mut service = wanted.clone();
    common_metadata::add(&mut service.metadata, &context.cluster.spec.common_metadata);
    let apply = |service: &Service| context.apply(service, Some(&live.metadata));

    Ok(match update(live, &service) {
        Update::Keep => Vec::new(),
        Update::Apply => vec![apply(&service)],
        Update::ReplaceBalancer => vec![apply(&internal(&service)), apply(&service)],
        Update::Replace => {
            context.owner.check(Kind::Service, &live.metadata)?;
            // Check that the Service can get its new address before the existing one is deleted.
            let mut writes = vec![
                Write::DryRun(context.manifest(&service)),
                Write::delete(Kind::Service, &live.metadata),
            ];
            // A Service with a finalizer remains until its load balancer is deleted, so it cannot be recreated yet. A watch event
            // triggers the recreation later.
            if live.metadata.finalizers.is_none() {
                writes.push(Write::CreateNew(context.manifest(&service)));
            }
            writes
        }
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn service(spec: Value) -> Value {
        json!({"metadata": {}, "spec": spec})
    }

    #[test]
    fn changing_an_immutable_field_recreates_the_service_or_its_load_balancer() {
        let balancer =
            |class: &str| service(json!({"type": "LoadBalancer", "loadBalancerClass": class}));
        let address = |address: &str| service(json!({"type": "ClusterIP", "clusterIP": address}));
        let inside = service(json!({"type": "ClusterIP"}));
        let mut ours = balancer("a");
        ours["metadata"]["managedFields"] = json!([{
            "manager": "consul-operator", "operation": "Apply",
            "fieldsV1": {"f:spec": {"f:type": {}, "f:loadBalancerClass": {}}},
        }]);
        let none = service(json!({"type": "LoadBalancer"}));
        let mut ends = address("10.0.0.1");
        ends["metadata"]["deletionTimestamp"] = json!("2026-11-23T12:00:00Z");
        for (live, wanted, expected) in [
            (address("10.0.0.1"), address("10.0.0.1"), Update::Keep),
            (address("10.0.0.1"), inside.clone(), Update::Keep),
            (address("10.0.0.1"), address("10.0.0.2"), Update::Replace),
            (ends, address("10.0.0.2"), Update::Keep),
            (balancer("a"), balancer("a"), Update::Keep),
            (balancer("a"), balancer("b"), Update::ReplaceBalancer),
            // The platform chose this class, so it is kept.
            (balancer("a"), none.clone(), Update::Keep),
            (ours.clone(), none, Update::ReplaceBalancer),
            (ours, inside.clone(), Update::Apply),
            (inside, balancer("a"), Update::Apply),
        ] {
            let parse = |json: &Value| serde_json::from_value(json.clone()).unwrap();
            let found = update(&parse(&live), &parse(&wanted));
            assert_eq!(found, expected, "{live} {wanted}");
        }
    }
}
