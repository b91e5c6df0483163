use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::discovery::ErrorDetail;
use Kind::{Cluster, Endpoints, Listener, Route, Secret};

/// A stream together with a simulated proxy.
#[derive(Default)]
struct Proxy {
    stream: Stream,
    nonces: BTreeMap<Kind, String>,
}

fn resource(kind: Kind, name: &str, content: &str) -> Resource {
    Resource::from_bytes(kind, name, content.into())
}

/// A listener and a route with this content, and a cluster with its endpoints.
fn config(cluster: &str, content: &str) -> Vec<Resource> {
    let of_cluster = [Cluster, Endpoints].map(|kind| resource(kind, cluster, ""));
    let others = [resource(Listener, "l", ""), resource(Route, "r", content)];
    of_cluster.into_iter().chain(others).collect()
}

fn request(kind: Kind) -> DeltaDiscoveryRequest {
    DeltaDiscoveryRequest {
        type_url: kind.type_url().to_owned(),
        ..DeltaDiscoveryRequest::default()
    }
}

impl Proxy {
    /// A proxy that runs `config("a", "1")`.
    fn running() -> Self {
        let mut proxy = Self::default();
        proxy.configure(config("a", "1"));
        for (kind, names) in [
            (Cluster, &[][..]),
            (Endpoints, &["a"]),
            (Listener, &[]),
            (Route, &["r"]),
        ] {
            proxy.subscribe(kind, names);
            assert_eq!(proxy.sent().len(), 1);
            proxy.ack(kind);
        }
        proxy
    }

    fn configure(&mut self, resources: Vec<Resource>) {
        self.stream.configure(resources.into_iter().map(Arc::new));
    }

    fn subscribe(&mut self, kind: Kind, names: &[&str]) {
        let resource_names_subscribe = names.iter().map(|name| name.to_string()).collect();
        self.stream
            .receive(&DeltaDiscoveryRequest {
                resource_names_subscribe,
                ..request(kind)
            })
            .unwrap();
    }

    fn reply(&mut self, kind: Kind, error_detail: Option<ErrorDetail>) -> Option<Rejection> {
        let response_nonce = self.nonces.remove(&kind).unwrap();
        self.stream
            .receive(&DeltaDiscoveryRequest {
                response_nonce,
                error_detail,
                ..request(kind)
            })
            .unwrap()
    }

    fn ack(&mut self, kind: Kind) {
        assert_eq!(self.reply(kind, None), None);
    }

    fn nack(&mut self, kind: Kind) -> Option<Rejection> {
        self.reply(
            kind,
            Some(ErrorDetail {
                message: "no".to_owned(),
            }),
        )
    }

    /// The responses that are due, each as its type, the names with their content, and the removed names.
    fn sent(&mut self) -> Vec<String> {
        let mut all = Vec::new();
        while let Some(response) = self.stream.next_response() {
            let kind = Kind::of(&response.type_url).unwrap();
            self.nonces.insert(kind, response.nonce);
            let content = |sent: &discovery::Resource| {
                String::from_utf8(sent.resource.clone().unwrap().value.into()).unwrap()
            };
            let names = response
                .resources
                .iter()
                .map(|sent| format!(" {}{}", sent.name, content(sent)));
            let removed = response
                .removed_resources
                .iter()
                .map(|name| format!(" -{name}"));
            all.push(format!(
                "{kind:?}{}",
                names.chain(removed).collect::<String>()
            ));
        }
        all
    }

    #[track_caller]
    fn gets(&mut self, expected: &[&str]) {
        assert_eq!(self.sent(), expected);
    }
}

#[test]
fn responses_start_only_after_the_first_configuration_even_if_it_is_empty() {
    let mut proxy = Proxy::default();
    proxy.subscribe(Cluster, &[]);
    proxy.subscribe(Listener, &["*"]);
    proxy.gets(&[]);
    proxy.configure(Vec::new());
    proxy.gets(&["Cluster"]);
    proxy.ack(Cluster);
    proxy.gets(&["Listener"]);
}

#[test]
fn route_switches_after_its_new_cluster_is_ready_and_before_the_old_one_is_removed() {
    let mut proxy = Proxy::running();
    proxy.configure(config("b", "2"));
    proxy.gets(&["Cluster b"]);
    proxy.subscribe(Endpoints, &["b"]);
    proxy.gets(&["Endpoints b"]);
    proxy.ack(Cluster);
    proxy.gets(&["Route r2"]);
    proxy.ack(Route);
    proxy.gets(&["Cluster -a"]);
}

#[test]
fn route_with_intentions_is_sent_before_new_clusters_are_acknowledged() {
    let mut proxy = Proxy::running();
    let mut new = config("b", "2");
    new[3].has_intentions = true;
    proxy.configure(new);
    proxy.gets(&["Cluster b", "Route r2"]);
}

#[test]
fn changed_clusters_and_listeners_get_their_endpoints_and_routes_again() {
    let mut proxy = Proxy::running();
    proxy.stream.update(Arc::new(resource(Cluster, "a", "2")));
    proxy.stream.update(Arc::new(resource(Listener, "l", "2")));
    proxy.gets(&["Cluster a2", "Endpoints a"]);
    proxy.ack(Cluster);
    proxy.gets(&["Listener l2", "Route r1"]);
}

#[test]
fn a_slow_proxy_gets_only_the_latest_version() {
    let mut proxy = Proxy::running();
    let mut sent = Vec::new();
    for content in ["1", "2", "3"] {
        proxy
            .stream
            .update(Arc::new(resource(Endpoints, "a", content)));
        sent.extend(proxy.sent());
    }
    proxy.ack(Endpoints);
    sent.extend(proxy.sent());
    assert_eq!(sent, ["Endpoints a1", "Endpoints a3"]);
}

#[test]
fn rejected_cluster_blocks_nothing_else_and_is_resent_when_it_changes() {
    let mut proxy = Proxy::running();
    let mut new = config("a", "2");
    new.extend([resource(Cluster, "bad", "1"), resource(Cluster, "good", "")]);
    proxy.configure(new);
    proxy.gets(&["Cluster bad1 good"]);
    assert_eq!(proxy.nack(Cluster), None);
    proxy.gets(&["Cluster bad1"]);
    assert_eq!(&*proxy.nack(Cluster).unwrap().name, "bad");
    proxy.gets(&["Cluster good"]);
    proxy.ack(Cluster);
    proxy.gets(&["Route r2"]);
    proxy.stream.update(Arc::new(resource(Cluster, "bad", "2")));
    proxy.gets(&["Cluster bad2"]);
}

#[test]
fn a_rejected_resource_is_replaced_by_its_fallback_once() {
    let mut proxy = Proxy::running();
    let fallback = Some(Arc::new(resource(Route, "r", "-safe")));
    proxy.stream.update(Arc::new(Resource {
        fallback,
        ..resource(Route, "r", "2")
    }));
    proxy.gets(&["Route r2"]);
    assert!(proxy.nack(Route).unwrap().has_fallback);
    proxy.gets(&["Route r-safe"]);
    assert!(!proxy.nack(Route).unwrap().has_fallback);
    proxy.gets(&[]);
}

#[test]
fn the_old_cluster_is_not_removed_while_the_proxy_rejects_the_new_route() {
    let mut proxy = Proxy::running();
    proxy.configure(config("b", "2"));
    proxy.gets(&["Cluster b"]);
    proxy.ack(Cluster);
    proxy.gets(&["Route r2"]);
    proxy.nack(Route);
    proxy.gets(&[]);
}

#[test]
fn reconnected_proxy_gets_only_changed_resources_and_its_endpoints() {
    let mut proxy = Proxy::default();
    let mut has = config("a", "1");
    has.extend([
        resource(Listener, "gone", ""),
        resource(Endpoints, "remote", "known"),
    ]);
    for kind in [Route, Listener, Endpoints, Cluster] {
        let versions = has
            .iter()
            .filter(|resource| resource.kind == kind)
            .map(on_the_wire);
        let versions: BTreeMap<_, _> = versions
            .map(|resource| (resource.name, resource.version))
            .collect();
        let names = if matches!(kind, Route | Endpoints) {
            versions.keys().cloned().collect()
        } else {
            Vec::new()
        };
        let first = DeltaDiscoveryRequest {
            resource_names_subscribe: names,
            initial_resource_versions: versions,
            ..request(kind)
        };
        proxy.stream.receive(&first).unwrap();
    }
    let mut wanted = config("a", "1");
    wanted.push(Resource {
        is_placeholder: true,
        ..resource(Endpoints, "remote", "")
    });
    proxy.configure(wanted);
    proxy.gets(&["Endpoints a", "Listener -gone"]);
}

#[test]
fn proxy_gets_updates_of_a_resource_only_while_subscribed_to_it() {
    let mut proxy = Proxy::running();
    let resource_names_unsubscribe = vec!["a".to_owned()];
    proxy
        .stream
        .receive(&DeltaDiscoveryRequest {
            resource_names_unsubscribe,
            ..request(Endpoints)
        })
        .unwrap();
    proxy.stream.update(Arc::new(resource(Endpoints, "a", "2")));
    proxy.gets(&[]);
    proxy.subscribe(Endpoints, &["a"]);
    proxy.gets(&["Endpoints a2"]);
}

#[test]
fn subscriptions_to_unknown_names_are_limited() {
    let resource_names_subscribe = (0..=OTHER_NAMES_MAX)
        .map(|number| number.to_string())
        .collect();
    let request = DeltaDiscoveryRequest {
        resource_names_subscribe,
        ..request(Endpoints)
    };
    assert_eq!(Stream::default().receive(&request), Err(TooManyNames));
}

#[test]
fn rejected_listener_is_resent_on_retry() {
    let mut proxy = Proxy::running();
    proxy
        .stream
        .update(Arc::new(resource(Listener, "busy", "")));
    proxy.gets(&["Listener busy", "Route r1"]);
    proxy.nack(Listener);
    proxy.gets(&[]);
    proxy.stream.retry_rejected();
    proxy.gets(&["Listener busy"]);
}

#[test]
fn starting_proxy_gets_no_cluster_update_until_it_has_its_initial_endpoints() {
    let mut proxy = Proxy::default();
    proxy.configure(config("a", "1"));
    proxy.subscribe(Cluster, &[]);
    proxy.gets(&["Cluster a"]);
    proxy.configure(vec![resource(Cluster, "a", "-with-host-names")]);
    proxy.ack(Cluster);
    proxy.gets(&[]);
    proxy.subscribe(Endpoints, &["a", "unknown"]);
    proxy.gets(&["Endpoints a -unknown"]);
    // The proxy counts as started even though it has not subscribed to listeners.
    proxy.ack(Endpoints);
    proxy.gets(&["Cluster a-with-host-names", "Endpoints a"]);
}

#[test]
fn an_aggregate_cluster_is_sent_only_after_its_members_are_acknowledged() {
    let mut proxy = Proxy::running();
    let mut new = config("member", "1");
    new.push(Resource {
        is_aggregate: true,
        ..resource(Cluster, "a", "-aggregate")
    });
    proxy.configure(new);
    proxy.gets(&["Cluster member"]);
    proxy.ack(Cluster);
    proxy.gets(&["Cluster a-aggregate", "Endpoints a"]);
}

#[test]
fn the_removals_of_a_rejected_response_are_sent_again() {
    let mut proxy = Proxy::running();
    let mut new = config("a", "1");
    new[2] = resource(Listener, "bad", "");
    proxy.configure(new);
    proxy.gets(&["Listener bad -l", "Route r1"]);
    proxy.nack(Listener);
    proxy.gets(&["Listener -l"]);
    proxy.nack(Listener);
    proxy.gets(&[]);
}

#[test]
fn constantly_changing_cluster_does_not_block_the_first_listeners_and_routes() {
    let mut proxy = Proxy::default();
    proxy.configure(config("a", "1"));
    proxy.subscribe(Cluster, &[]);
    proxy.gets(&["Cluster a"]);
    proxy.ack(Cluster);
    proxy.stream.update(Arc::new(resource(Cluster, "a", "2")));
    proxy.subscribe(Listener, &[]);
    proxy.gets(&["Cluster a2", "Listener l"]);
    proxy.stream.update(Arc::new(resource(Cluster, "new", "")));
    proxy.subscribe(Route, &["r"]);
    proxy.gets(&["Route r1"]);
}

#[test]
fn constantly_changing_cluster_does_not_block_updates_of_other_resources() {
    let mut proxy = Proxy::running();
    let mut round = |number: u8, replies: &[Kind], expected: &[&str]| {
        let mut new = config("member", "2");
        new.push(resource(Cluster, "busy", &number.to_string()));
        new.push(Resource {
            is_aggregate: true,
            ..resource(Cluster, "failover", "")
        });
        proxy.configure(new);
        replies.iter().for_each(|kind| proxy.ack(*kind));
        proxy.gets(expected);
    };
    round(1, &[], &["Cluster busy1 member"]);
    round(2, &[Cluster], &["Cluster busy2 failover"]);
    round(3, &[Cluster], &["Cluster busy3", "Route r2"]);
    round(4, &[Cluster, Route], &["Cluster busy4 -a"]);
}

#[test]
fn route_waits_for_only_one_update_of_a_constantly_changing_cluster() {
    let mut proxy = Proxy::running();
    let changed = |content: &str| {
        let mut new = config("a", content);
        new[0] = resource(Cluster, "a", content);
        new
    };
    proxy.configure(changed("2"));
    proxy.gets(&["Cluster a2", "Endpoints a"]);
    proxy.configure(changed("3"));
    proxy.ack(Cluster);
    proxy.gets(&["Cluster a3", "Route r3"]);
}

#[test]
fn a_resent_cluster_counts_as_rejected_until_the_proxy_accepts_it() {
    let mut proxy = Proxy::running();
    proxy.stream.update(Arc::new(resource(Cluster, "tls", "")));
    proxy.gets(&["Cluster tls"]);
    proxy.nack(Cluster);
    proxy.stream.retry_rejected();
    proxy.gets(&["Cluster tls"]);
    assert!(proxy.stream.has_rejection());
    proxy.ack(Cluster);
    assert!(!proxy.stream.has_rejection());
}

#[test]
fn the_fallback_for_a_rejected_certificate_is_sent_before_any_other_certificate() {
    let certificate = |name: &str, content: &str| {
        let fallback = Some(Arc::new(resource(Secret, name, "-leaf")));
        Arc::new(Resource {
            fallback,
            ..resource(Secret, name, content)
        })
    };
    let mut proxy = Proxy::running();
    proxy.stream.update(certificate("a", "-bad"));
    proxy.stream.update(certificate("b", "1"));
    proxy.subscribe(Secret, &["a", "b"]);
    proxy.gets(&["Secret a-bad"]);
    assert_eq!(&*proxy.nack(Secret).unwrap().name, "a");
    // No retry yet, because Envoy would accept a repeat of the same secret without validation.
    proxy.stream.retry_rejected();
    proxy.gets(&["Secret a-leaf"]);
    proxy.ack(Secret);
    proxy.gets(&["Secret b1"]);
    proxy.ack(Secret);
    assert!(proxy.stream.has_rejection());

    // The certificate's files have been repaired, so the retry succeeds.
    proxy.stream.retry_rejected();
    proxy.gets(&["Secret a-bad"]);
    proxy.ack(Secret);
    assert!(!proxy.stream.has_rejection());

    proxy.stream.update(certificate("b", "-bad"));
    proxy.gets(&["Secret b-bad"]);
    proxy.nack(Secret);
    proxy.gets(&["Secret b1"]);
    proxy.nack(Secret);
    proxy.gets(&["Secret b-leaf"]);
}

#[test]
fn updating_one_rejected_cluster_leaves_the_other_marked_as_rejected() {
    let mut proxy = Proxy::running();
    for name in ["x", "y"] {
        proxy.stream.update(Arc::new(resource(Cluster, name, "")));
        proxy.sent();
        proxy.nack(Cluster);
    }
    proxy.stream.update(Arc::new(resource(Cluster, "y", "2")));
    let rejected = ["x", "y"].map(|name| proxy.stream.is_rejected(Cluster, name));
    assert_eq!(rejected, [true, false]);
}
