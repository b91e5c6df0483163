//! A fake API server with the subset of the API that the operator uses, and the same validation as a real one.

use std::collections::BTreeMap;

use http::request::Parts;
use http::{Method, StatusCode};
use operator::observe::Answers;
use serde_json::{Value, json};

use super::{NEXT_RELEASE, Object, PLACE, UNSUPPORTED_RELEASE, World, controllers, services};

pub(super) type Answer = (StatusCode, String);

/// A request to an agent.
pub(super) struct Call<'a> {
    pub(super) method: &'a Method,
    pub(super) token: &'a str,
    pub(super) path: String,
    pub(super) query: &'a str,
    pub(super) body: &'a [u8],
}

pub(super) fn refuse(status: StatusCode, reason: &str) -> Answer {
    let body = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure", "message": reason, "reason": reason, "code": status.as_u16()});
    (status, body.to_string())
}

pub(super) fn ok(value: &Value) -> Answer {
    (StatusCode::OK, value.to_string())
}

fn ok_stored(object: &Object) -> Answer {
    (StatusCode::OK, object.text().to_owned())
}

/// As in Kubernetes, list elements of built-in kinds do not contain their type.
fn list_item<'a>(plural: &str, object: &'a Object) -> &'a str {
    if plural.starts_with("consul") {
        object.text()
    } else {
        object.untyped_text()
    }
}

/// JSON merge patch.
pub(crate) fn merge(live: &mut Value, patch: &Value) {
    let Value::Object(patch) = patch else {
        *live = patch.clone();
        return;
    };
    if !live.is_object() {
        *live = json!({});
    }
    let live = live.as_object_mut().unwrap();
    for (key, value) in patch {
        if value.is_null() {
            live.remove(key);
        } else {
            merge(live.entry(key.clone()).or_insert(Value::Null), value);
        }
    }
}

/// An entry of the managed fields of the operator.
fn managed(operation: &str) -> Value {
    json!({"manager": "consul-operator", "operation": operation, "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {}})
}

/// Removes what an earlier write has set for `spec.commonMetadata`, as an apply does with the fields of its manager.
fn drop_common_metadata(metadata: &mut Value) {
    const RECORD: &str = "consulcluster.dev/common-metadata";

    let Some(record) = metadata["annotations"][RECORD].as_str() else {
        return;
    };
    let record: BTreeMap<String, Vec<String>> = serde_json::from_str(record).unwrap();
    for (field, keys) in record {
        for key in keys {
            merge(metadata, &json!({&field: {key: null}}));
        }
    }
    merge(metadata, &json!({"annotations": {RECORD: null}}));
}

/// Whether an apply would give an object a second controller.
pub(super) fn has_other_controller(object: &Value, body: &Value) -> bool {
    let controller = |object: &Value| {
        let owners = object["metadata"]["ownerReferences"].as_array().cloned();
        let mut owners = owners.unwrap_or_default().into_iter();
        owners.find(|owner| owner["controller"] == true)
    };
    match (controller(object), controller(body)) {
        (Some(live), Some(applied)) => live["uid"] != applied["uid"],
        _ => false,
    }
}

/// The error response if a claim cannot be resized as requested.
fn refuse_size(claim: &Value, body: &Value, may_grow: bool) -> Option<Answer> {
    let size = |object: &Value| {
        let size = &object["spec"]["resources"]["requests"]["storage"];
        size.as_str()?.strip_suffix("Gi")?.parse::<u32>().ok()
    };
    let now = size(claim)?;
    let wanted = size(body)?;
    let name = &claim["metadata"]["name"];
    if wanted < now {
        let reason = format!(
            "PersistentVolumeClaim {name} is invalid: spec.resources.requests.storage: Forbidden: field can not be less than previous value"
        );
        return Some(refuse(StatusCode::UNPROCESSABLE_ENTITY, &reason));
    }
    (wanted > now && !may_grow).then(|| {
        let reason = format!(
            "persistentvolumeclaims {name} is forbidden: only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize"
        );
        refuse(StatusCode::FORBIDDEN, &reason)
    })
}

/// A label selector such as `a=b,c!=d,e in (x,y)`.
pub(super) struct Selector(Vec<Term>);

struct Term {
    key: String,
    values: Vec<String>,
    is_negated: bool,
}

impl Selector {
    /// The selector of a request. Without one, every object matches.
    pub(super) fn of(query: &str) -> Self {
        let selector = parameter(query, "labelSelector").unwrap_or_default();
        let mut parts = selector.split(',').filter(|part| !part.is_empty());
        let mut terms = Vec::new();
        while let Some(part) = parts.next() {
            let (key, values) = if let Some((key, first)) = part.split_once(" in (") {
                // A comma in parentheses separates values.
                let mut values = vec![first];
                while !values[values.len() - 1].ends_with(')') {
                    values.push(parts.next().unwrap());
                }
                (key, values)
            } else if let Some((key, value)) = part.split_once('=') {
                (key, vec![value])
            } else {
                // Other terms, such as a key without a value, match nothing.
                (part, Vec::new())
            };

            let values = values.iter().map(|value| value.trim_end_matches(')'));
            terms.push(Term {
                key: key.trim_end_matches('!').to_owned(),
                values: values.map(str::to_owned).collect(),
                is_negated: key.ends_with('!'),
            });
        }
        Selector(terms)
    }

    pub(super) fn matches(&self, object: &Value) -> bool {
        let labels = &object["metadata"]["labels"];
        self.0.iter().all(|term| {
            let label = labels[&term.key].as_str().unwrap_or_default();
            term.values.iter().any(|value| value == label) != term.is_negated
        })
    }
}

pub(super) fn decode(text: &str) -> String {
    let mut out = Vec::new();
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'%' => {
                let hex: Vec<u8> = bytes.by_ref().take(2).collect();
                let hex = std::str::from_utf8(&hex).unwrap();
                out.push(u8::from_str_radix(hex, 16).unwrap());
            }
            b'+' => out.push(b' '),
            other => out.push(other),
        }
    }
    String::from_utf8(out).unwrap()
}

pub(super) fn parameter(query: &str, name: &str) -> Option<String> {
    let found = query
        .split('&')
        .find_map(|pair| pair.split_once('=').filter(|(key, _)| *key == name));
    found.map(|(_, value)| decode(value))
}

impl World {
    /// Handles a request without any fault.
    pub(super) fn carry_out(&mut self, parts: &Parts, body: &[u8]) -> Answer {
        let path = parts.uri.path().to_owned();
        let query = parts.uri.query().unwrap_or_default().to_owned();
        let segments: Vec<String> = path
            .split('/')
            .filter(|s| !s.is_empty())
            .map(decode)
            .collect();
        if path == "/apis/consulcluster.dev/v1alpha1/consulclusters" {
            return self.read(&["consulclusters"], &query);
        }
        if path == "/apis/consulcluster.dev/v1alpha1" {
            return self.discovery();
        }
        if let Some(answer) = self.read_nodes(&path, &query) {
            return answer;
        }
        match path.as_str() {
            "/api/v1/namespaces" if self.forbidden == "namespaces" => {
                return refuse(StatusCode::FORBIDDEN, "Forbidden");
            }
            "/api/v1/namespaces" => return self.read(&["namespaces"], &query),
            "/api/v1/namespaces/kube-system" => return ok(&json!({"metadata": {"uid": "system"}})),
            "/api/v1/configmaps" => return self.all_config_maps(&query),
            "/.well-known/openid-configuration" => {
                return ok(&json!({"issuer": "https://kubernetes"}));
            }
            "/openid/v1/jwks" => return self.read(&["openid", "jwks"], ""),
            _ => {}
        }

        let Some(at) = segments.iter().position(|segment| segment == "namespaces") else {
            return refuse(StatusCode::NOT_FOUND, "NotFound");
        };
        let elsewhere = format!("configmaps@{}", segments[at + 1]);
        let mut rest: Vec<&str> = segments[at + 2..].iter().map(String::as_str).collect();
        if rest[0] == "configmaps" && segments[at + 1] != PLACE.0 {
            rest[0] = &elsewhere;
        }
        if rest.get(2) == Some(&"proxy") {
            let raw = path.split_once("/proxy").map_or("", |(_, rest)| rest);
            let token = parts.headers.get("x-consul-token");
            let call = Call {
                method: &parts.method,
                token: token.map_or("", |token| token.to_str().unwrap()),
                path: decode(raw),
                query: &query,
                body,
            };
            return self.proxy(rest[1], &call);
        }

        let body: Value = serde_json::from_slice(body).unwrap_or(Value::Null);
        if rest[0] == "events" {
            if parts.method == Method::POST {
                self.events
                    .push(body["reason"].as_str().unwrap_or_default().to_owned());
                return (StatusCode::CREATED, body.to_string());
            }
            let items = if query.contains("FailedCreate") {
                self.refusals(&query)
            } else {
                Vec::new()
            };
            return ok(
                &json!({"kind": "EventList", "apiVersion": "v1", "metadata": {}, "items": items}),
            );
        }

        if parts.method == Method::GET {
            self.reads += 1;
            if rest[..] == [self.unreadable] {
                return refuse(StatusCode::INTERNAL_SERVER_ERROR, "InternalError");
            }
            if let ["pods", pod, "log"] = rest[..] {
                return self.log(pod, &query);
            }
            return self.read(&rest, &query);
        }

        let apply = query.contains("fieldManager")
            && parts
                .headers
                .get("content-type")
                .is_some_and(|t| t.to_str().unwrap().contains("apply-patch"));
        if query.contains("dryRun") {
            let before = (self.objects.clone(), self.version);
            let answer = self.write(&parts.method, &rest, &body, apply);
            (self.objects, self.version) = before;
            return answer;
        }
        self.write(&parts.method, &rest, &body, apply)
    }

    /// Lists the ConfigMaps of all namespaces. Those of other namespaces are stored under the plural `configmaps@NAMESPACE`.
    fn all_config_maps(&self, query: &str) -> Answer {
        let selector = Selector::of(query);
        let maps = self
            .seen()
            .iter()
            .filter(|(plural, _, map)| plural.starts_with("configmaps") && selector.matches(map));
        let items: Vec<&Value> = maps.map(|(_, _, map)| &***map).collect();
        ok(&json!({"metadata": {}, "items": items}))
    }

    /// API discovery for clusters and the kinds that have finalizers. A terminating CRD lacks the verb `create`.
    fn discovery(&self) -> Answer {
        let plurals = [
            "consulclusters",
            "consulconfigentries",
            "consulaclpolicies",
            "consulaclroles",
            "consulacltokens",
            "consulauthmethods",
        ];
        let resources = plurals.map(|plural| {
            let mut verbs = vec!["delete", "get", "list", "watch"];
            verbs.extend((plural != self.terminating_crd).then_some("create"));
            json!({"name": plural, "singularName": "", "kind": "", "namespaced": true, "verbs": verbs})
        });
        ok(&json!({"groupVersion": "consulcluster.dev/v1alpha1", "resources": resources}))
    }

    fn read(&self, rest: &[&str], query: &str) -> Answer {
        let objects = self.seen();
        if let Some(name) = rest.get(1) {
            return match objects.get(rest[0], name) {
                Some(object) => ok_stored(object),
                None => refuse(StatusCode::NOT_FOUND, "NotFound"),
            };
        }
        let selector = Selector::of(query);
        let after = parameter(query, "continue").unwrap_or_default();
        // An API server may return fewer items than the limit, so small tests have several pages too.
        let limit = parameter(query, "limit")
            .map_or(usize::MAX, |limit| limit.parse::<usize>().unwrap().min(10));
        let mut found = objects
            .of(rest[0])
            .iter()
            .filter(|(name, object)| **name > after && selector.matches(object));
        let page: Vec<_> = found.by_ref().take(limit).collect();
        let token = match (page.last(), found.next()) {
            (Some((last, _)), Some(_)) => last.as_str(),
            _ => "",
        };

        let items: Vec<_> = page
            .iter()
            .map(|(_, object)| list_item(rest[0], object))
            .collect();
        let items = items.join(",");
        let list = format!(
            r#"{{"kind":"List","apiVersion":"v1","metadata":{{"resourceVersion":"{}","continue":"{token}"}},"items":[{items}]}}"#,
            self.version
        );
        (StatusCode::OK, list)
    }

    fn write(&mut self, method: &Method, rest: &[&str], body: &Value, apply: bool) -> Answer {
        let plural = rest[0];
        if plural == self.forbidden {
            return refuse(
                StatusCode::FORBIDDEN,
                "admission webhook denied the request",
            );
        }
        if let Some(refusal) = self.write_outage(method, rest) {
            return refusal;
        }
        match (method.as_str(), rest.get(1), rest.get(2)) {
            ("POST", None, _) => {
                let name = body["metadata"]["name"].as_str().unwrap().to_owned();
                if self.get(plural, &name).is_some() {
                    return refuse(StatusCode::CONFLICT, "AlreadyExists");
                }
                let mut object = body.clone();
                object["metadata"]["managedFields"] = json!([managed("Update")]);
                if plural == "services"
                    && let Err(reason) = services::create(&mut object)
                {
                    return refuse(StatusCode::UNPROCESSABLE_ENTITY, reason);
                }
                if matches!(plural, "statefulsets" | "daemonsets") {
                    // The operator declares the fields of the creation as applied.
                    let template = body["spec"]["template"]["metadata"].clone();
                    self.applied.insert(name.clone(), template);
                }
                self.store(plural, &name, object);
                (
                    StatusCode::CREATED,
                    self.get(plural, &name).unwrap().to_string(),
                )
            }
            ("POST", Some(name), Some(&"eviction")) => self.evict(name, body),
            ("PUT", Some(name), None) => self.put(plural, name, body),
            ("PUT", Some(name), Some(&"status")) => self.put_status(plural, name, body),
            ("PATCH", Some(_), Some(&"status")) if self.forbidden == "statefulsets/status" => {
                refuse(StatusCode::FORBIDDEN, "Forbidden")
            }
            ("PATCH", Some(name), None | Some(&"status")) => self.patch(plural, name, body, apply),
            ("PATCH", Some(name), Some(&"resize")) => self.resize(name, body),
            ("DELETE", Some(name), None) => self.delete(plural, name, body),
            _ => refuse(StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
        }
    }

    fn put(&mut self, plural: &str, name: &str, body: &Value) -> Answer {
        self.version += 1;
        let version = self.version.to_string();
        let object = self.edit(plural, name);
        if object["metadata"]["resourceVersion"] != body["metadata"]["resourceVersion"] {
            return refuse(StatusCode::CONFLICT, "Conflict");
        }
        object.clone_from(body);
        object["metadata"]["resourceVersion"] = json!(version);
        ok(object)
    }

    /// Stores an object with the metadata that the API server adds.
    pub(crate) fn store(&mut self, plural: &str, name: &str, mut object: Value) {
        self.made += 1;
        self.version += 1;
        if super::jobs::is_check(&object) || super::jobs::is_node_check(&object) {
            object["metadata"]["creationTimestamp"] = json!(self.now);
        }
        if plural == "persistentvolumeclaims" && object["spec"]["volumeName"].is_null() {
            object["spec"]["volumeName"] = json!(format!("pv-{name}"));
        }
        let metadata = &mut object["metadata"];
        metadata["uid"] = json!(format!("{0:08}-0000-0000-0000-{0:012}", self.made));
        metadata["resourceVersion"] = json!(self.version.to_string());
        if metadata["generation"].is_null() {
            metadata["generation"] = json!(1);
        }
        metadata["namespace"] = json!(plural.strip_prefix("configmaps@").unwrap_or(PLACE.0));
        assert!(
            plural != "statefulsets"
                || !controllers::has_flag(&object["spec"]["template"])
                || self.agents.formed == 0,
            "a StatefulSet with -bootstrap is created although a cluster was formed"
        );
        self.objects.insert(plural, name, object);
    }

    pub(super) fn patch(&mut self, plural: &str, name: &str, body: &Value, apply: bool) -> Answer {
        if apply && plural == "services" {
            return self.apply_service(name, body);
        }
        if self.get(plural, name).is_none() {
            if !apply {
                return refuse(StatusCode::NOT_FOUND, "NotFound");
            }
            if !body["metadata"]["uid"].is_null() {
                return refuse(
                    StatusCode::CONFLICT,
                    "uid mismatch: no existing object was found",
                );
            }
            assert!(
                !controllers::has_flag(&body["spec"]["template"]),
                "a template with -bootstrap is applied"
            );
            self.store(plural, name, body.clone());
            return ok(self.get(plural, name).unwrap());
        }
        // An ephemeral server keeps the flag, which has no effect without the permit.
        let template = &body["spec"]["template"];
        assert!(
            !apply || !controllers::has_flag(template) || controllers::is_ephemeral(template),
            "a template with -bootstrap is applied"
        );

        self.check_scaled(plural, name, body);
        self.version += 1;
        let version = self.version.to_string();
        let before = self.shared(plural, name).unwrap();
        let uid = &body["metadata"]["uid"];
        if !uid.is_null() && *uid != before["metadata"]["uid"] {
            return refuse(StatusCode::CONFLICT, "Conflict");
        }
        let seen = &body["metadata"]["resourceVersion"];
        if !seen.is_null() && *seen != before["metadata"]["resourceVersion"] {
            return refuse(StatusCode::CONFLICT, "Conflict");
        }
        if plural == "persistentvolumeclaims"
            && let Some(refusal) = refuse_size(&before, body, self.volumes_grow)
        {
            return refusal;
        }
        if apply && has_other_controller(&before, body) {
            let reason =
                "metadata.ownerReferences: Only one reference can have Controller set to true";
            return refuse(StatusCode::UNPROCESSABLE_ENTITY, reason);
        }

        let object = self.edit(plural, name);
        if apply {
            drop_common_metadata(&mut object["metadata"]);
        }
        if apply && (plural == "configmaps" || plural == "secrets") {
            // Keys that the only field manager no longer applies are removed.
            let fields = object.as_object_mut().unwrap();
            match body.get("data") {
                Some(data) => fields.insert("data".to_owned(), data.clone()),
                None => fields.remove("data"),
            };
        }
        if apply && matches!(plural, "statefulsets" | "daemonsets") {
            self.drop_applied_template(plural, name, body);
        }
        let object = self.edit(plural, name);
        merge(object, body);
        if *object == **before {
            return ok_stored(&before);
        }
        object["metadata"]["resourceVersion"] = json!(version);
        if object["spec"] != before["spec"] {
            object["metadata"]["generation"] =
                json!(before["metadata"]["generation"].as_i64().unwrap() + 1);
        }

        if plural == "statefulsets" {
            assert_eq!(
                object["spec"]["volumeClaimTemplates"], before["spec"]["volumeClaimTemplates"],
                "claims of a set cannot change"
            );
        }
        let object = self.shared(plural, name).unwrap();
        // Kubernetes deletes the object when the last finalizer is removed.
        let finalizers = object["metadata"]["finalizers"].as_array();
        let is_deleted = !object["metadata"]["deletionTimestamp"].is_null();
        if plural.starts_with("consul") && is_deleted && finalizers.is_none_or(Vec::is_empty) {
            self.remove(plural, name);
        }
        ok_stored(&object)
    }

    /// Removes the fields that the last apply set in the pod template. Labels and annotations of other managers stay.
    fn drop_applied_template(&mut self, plural: &str, name: &str, next: &Value) {
        let next = next["spec"]["template"]["metadata"].clone();
        let last = self
            .applied
            .insert(name.to_owned(), next)
            .unwrap_or_default();
        let template = &mut self.edit(plural, name)["spec"]["template"];
        template["spec"] = Value::Null;
        for (field, entries) in template["metadata"].as_object_mut().unwrap() {
            if let Some(entries) = entries.as_object_mut() {
                entries.retain(|key, _| last[field].get(key).is_none());
            }
        }
    }

    /// A server must not be a peer when its pod is removed by scaling.
    fn check_scaled(&self, plural: &str, name: &str, body: &Value) {
        let Some(replicas) = body["spec"]["replicas"].as_u64() else {
            return;
        };
        // A hibernation stops all servers as voters.
        if plural != "statefulsets" || name != "demo-server" || replicas == 0 {
            return;
        }
        let now = self
            .get(plural, "demo-server")
            .and_then(|set| set["spec"]["replicas"].as_u64());
        for number in replicas..now.unwrap_or(0) {
            let pod = format!("demo-server-{number}");
            assert!(
                !self.agents.counts(&pod),
                "{pod} is a voter that runs, and is scaled away"
            );
        }
    }

    fn put_status(&mut self, plural: &str, name: &str, body: &Value) -> Answer {
        let Some(object) = self.get(plural, name) else {
            return refuse(StatusCode::NOT_FOUND, "NotFound");
        };
        if object["metadata"]["resourceVersion"] != body["metadata"]["resourceVersion"]
            || object["metadata"]["uid"] != body["metadata"]["uid"]
        {
            return refuse(StatusCode::CONFLICT, "Conflict");
        }
        let id = &object["status"]["clusterID"];
        let is_kept = |field: &&str| *id == body["status"][*field];
        if !id.is_null() && !["clusterID", "replacedClusterID"].iter().any(is_kept) {
            return refuse(
                StatusCode::UNPROCESSABLE_ENTITY,
                "clusterID cannot change once it is set",
            );
        }
        let bootstrap = &object["status"]["jobUID"];
        if plural == "consulrestores"
            && !bootstrap.is_null()
            && *bootstrap != body["status"]["jobUID"]
            && !(body["status"]["jobUID"].is_null()
                && *bootstrap == body["status"]["retry"]["jobUID"])
        {
            return refuse(
                StatusCode::UNPROCESSABLE_ENTITY,
                "jobUID cannot change once it is set",
            );
        }
        let ended = |phase: &Value| *phase == "Completed" || *phase == "Failed";
        for (before, after) in [
            (&object["status"]["phase"], &body["status"]["phase"]),
            (
                &object["status"]["restored"]["phase"],
                &body["status"]["restored"]["phase"],
            ),
            (
                &object["status"]["copied"]["phase"],
                &body["status"]["copied"]["phase"],
            ),
        ] {
            assert!(
                !ended(before) || before == after,
                "a terminal phase has changed"
            );
        }

        self.version += 1;
        let version = self.version.to_string();
        let object = self.edit(plural, name);
        object["status"] = body["status"].clone();
        object["metadata"]["resourceVersion"] = json!(version);
        ok_stored(self.objects.get(plural, name).unwrap())
    }

    fn delete(&mut self, plural: &str, name: &str, body: &Value) -> Answer {
        let Some(object) = self.shared(plural, name) else {
            return refuse(StatusCode::NOT_FOUND, "NotFound");
        };
        if name == self.kept {
            return refuse(
                StatusCode::FORBIDDEN,
                "admission webhook denied the request",
            );
        }
        for key in ["uid", "resourceVersion"] {
            let wanted = &body["preconditions"][key];
            if !wanted.is_null() && *wanted != object["metadata"][key] {
                return refuse(StatusCode::CONFLICT, "Conflict");
            }
        }
        match plural {
            "pods" if body["gracePeriodSeconds"] == 0 => {
                self.check_replacement(name);
                if self.nodes.refuses_forced_deletions {
                    return refuse(StatusCode::FORBIDDEN, "Forbidden");
                }
                self.remove_lost_pod(name);
            }
            // Deletions need a precondition where a running server could be hit.
            "pods" => {
                let as_seen = !body["preconditions"]["resourceVersion"].is_null();
                let uid = object["metadata"]["uid"].to_string();
                self.terminate(
                    name,
                    (as_seen || self.plugin_runs) && !self.expired.contains(&uid),
                );
            }
            "persistentvolumeclaims" => {
                if !self.plugin_runs {
                    assert!(!self.nodes.volumes_move, "{name} could move");
                    self.check_replacement(name.trim_start_matches("data-"));
                }
                self.edit(plural, name)["metadata"]["deletionTimestamp"] =
                    json!(controllers::START);
            }
            "statefulsets" => {
                assert_eq!(body["propagationPolicy"], "Foreground");
                self.edit(plural, name)["metadata"]["deletionTimestamp"] =
                    json!(controllers::START);
            }
            _ => {
                self.remove(plural, name);
            }
        }
        ok_stored(&object)
    }

    pub(super) fn evict(&mut self, name: &str, body: &Value) -> Answer {
        let Some(pod) = self.shared("pods", name) else {
            return refuse(StatusCode::NOT_FOUND, "NotFound");
        };
        let uid = &body["deleteOptions"]["preconditions"]["uid"];
        if *uid != pod["metadata"]["uid"] {
            return refuse(StatusCode::CONFLICT, "Conflict");
        }
        if !self.budget_allows_eviction(&pod) {
            return refuse(StatusCode::TOO_MANY_REQUESTS, "TooManyRequests");
        }
        self.terminate(name, !self.expired.contains(&uid.to_string()));
        (StatusCode::CREATED, body.to_string())
    }

    pub(crate) fn budget_allows_eviction(&self, pod: &Value) -> bool {
        let Some(budget) = self.get("poddisruptionbudgets", "demo-server") else {
            return true;
        };
        let allowed = budget["spec"]["maxUnavailable"].as_u64().unwrap_or(0);
        let wanted = self
            .get("statefulsets", "demo-server")
            .and_then(|set| set["spec"]["replicas"].as_u64())
            .unwrap_or(0);
        let counts = |pod: &Value| {
            let name = controllers::name(pod);
            name.starts_with("demo-server-")
                && self.is_ready(pod)
                && !self.deletions.contains_key(&name)
        };
        let servers = self.list("pods").filter(|pod| counts(pod));

        // A running pod that is not ready is only evicted if the budget holds without it.
        let left = servers.count() as u64 - u64::from(counts(pod));
        left + allowed >= wanted || pod["status"]["phase"] == "Pending"
    }

    fn proxy(&mut self, target: &str, call: &Call<'_>) -> Answer {
        let (https, target) = match target.strip_prefix("https:") {
            Some(target) => (true, target),
            None => (false, target),
        };
        let (pod, port) = target.rsplit_once(':').unwrap();
        let pod = pod.to_owned();
        if port != if https { "8501" } else { "8500" } || self.listens(&pod) != Some(https) {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, "connection refused");
        }
        let Some(answers) = self.agents.ask(&pod) else {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, "no endpoints available");
        };
        let uid = self.get("pods", &pod).unwrap()["metadata"]["uid"].to_string();
        if self.expired.contains(&uid) {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, "the handshake failed");
        }
        if let Some((_, status)) = self.refused_path.filter(|(path, _)| *path == call.path) {
            return refuse(status, status.as_str());
        }
        if let Some(answer) = self.protection(&pod, call) {
            return answer;
        }

        let id = parameter(call.query, "id").unwrap_or_default();
        let body = (*call.method != Method::GET).then_some(call.body);
        match call.path.as_str() {
            "/v1/agent/self" => {
                let mut own = controllers::own(&pod, &answers);
                own["Stats"]["tls"] = json!({"files_sha256": self.files(&pod)});
                own["Stats"]["alarms"] = json!(self.alarms);
                own["Meta"] = self.node_meta(&pod);
                let container = &self.get("pods", &pod).unwrap()["spec"]["containers"][0];
                let (release, log_format) = match container["image"].as_str() {
                    Some(NEXT_RELEASE) => ("9.0.0", "9"),
                    Some(UNSUPPORTED_RELEASE) => ("0.7.0", "1"),
                    _ => ("0.8.0", "1"),
                };
                own["Stats"]["build"]["version_metadata"] = json!(format!("agent {release}"));
                own["Stats"]["formats"] = json!({"raft_log": log_format});
                return ok(&own);
            }
            "/v1/agent/members" => {
                let members = controllers::members(&answers, &self.advertised);
                return ok(&self.with_failed_members(&members));
            }
            "/v1/agent/ready" => return (StatusCode::OK, "ready".to_owned()),
            "/v1/operator/autopilot/state" => return ok(&json!({"Servers": {}})),
            "/v1/catalog/services" => return ok(&json!({"db": []})),
            "/v1/health/state/critical" => return ok(&json!([])),
            "/v1/health/service/db" => {
                return ok(&json!([{"Service": {"Address": "10.1.0.1", "Port": 5432}}]));
            }
            "/v1/catalog/nodes" => return ok(&self.catalog_nodes()),
            "/v1/operator/raft/configuration" => return ok(&controllers::configuration(&answers)),
            "/v1/operator/autopilot/configuration" => return self.autopilot(&pod, &answers, body),
            "/v1/agent/leave" => {
                self.agents.tell_leave(&pod);
                if call.query.contains("linger") {
                    self.lingering.insert(uid, 30);
                }
            }
            "/v1/operator/raft/transfer-leader" if self.fails_next_transfer => {
                self.fails_next_transfer = false;
                let why = "leadership transfer timeout".to_owned();
                return (StatusCode::INTERNAL_SERVER_ERROR, why);
            }
            "/v1/operator/raft/transfer-leader" => self.agents.tell_transfer(&pod, &id),
            path => match (
                path.strip_prefix("/v1/agent/join/"),
                path.strip_prefix("/v1/agent/force-leave/"),
            ) {
                (Some(address), _) => {
                    let to = self
                        .list("pods")
                        .find(|other| other["status"]["podIP"] == address);
                    let to = to.map(|other| other["metadata"]["name"].as_str().unwrap().to_owned());
                    let Some(to) = to else {
                        return refuse(StatusCode::INTERNAL_SERVER_ERROR, "connection refused");
                    };
                    self.agents.tell_join(&pod, &to);
                }
                (None, Some(name)) => {
                    if self.daemon_set.failed_members.remove(name).is_none() {
                        self.agents.tell_forget(name, &pod);
                    }
                }
                (None, None) => panic!("the fake agent has no handler for {path}"),
            },
        }
        (StatusCode::OK, String::new())
    }

    fn autopilot(&mut self, pod: &str, answers: &Answers, body: Option<&[u8]>) -> Answer {
        let Some(body) = body else {
            let set = answers.min_quorum.unwrap_or(0);
            return ok(&json!({"CleanupDeadServers": true, "MinQuorum": set, "ModifyIndex": 7}));
        };
        let body: Value = serde_json::from_slice(body).unwrap();
        assert_eq!(body["CleanupDeadServers"], true, "another setting is lost");
        let servers = u32::try_from(body["MinQuorum"].as_u64().unwrap()).unwrap();
        self.agents.tell_min_quorum(pod, servers);
        (StatusCode::OK, "true".to_owned())
    }
}
