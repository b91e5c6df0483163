use super::*;

#[tokio::test(start_paused = true)]
async fn token_list_rejects_more_than_one_filter() {
    let bench = TestServer::with_acls().await;
    let all = bench.get("/v1/acl/tokens?policy=&servicename=web").await;
    assert_eq!(all.status, 200, "{all:?}");
    let role = Uuid::from_u128(1);
    let both = format!("/v1/acl/tokens?role={role}&servicename=web");
    bench.get(&both).await.is(
        500,
        "can only filter by one of policy, role, serviceName, or methodName at a time",
    );
}

#[tokio::test(start_paused = true)]
async fn deleting_a_missing_object_returns_404() {
    let bench = TestServer::with_acls().await;
    let id = Uuid::from_u128(0xaa).to_string();
    let id = id.as_str();
    for (path, key, what) in [
        ("token", id, "token"),
        ("policy", id, "policy"),
        ("role", id, "role"),
        ("binding-rule", id, "binding rule"),
        ("auth-method", "ci", "auth method"),
    ] {
        let gone = bench.delete(&format!("/v1/acl/{path}/{key}")).await;
        gone.is(404, &format!("Cannot find {what} to delete"));
    }
    let body = json!({"Name": "p", "Rules": ""}).to_string();
    let policy = bench.put("/v1/acl/policy", body).await.json();
    let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
    bench.delete(&path).await.is(200, "true");
    assert_eq!(bench.delete(&path).await.status, 404);
}

#[tokio::test(start_paused = true)]
async fn creating_an_auth_method_again_replaces_it_and_keeps_its_rules() {
    let bench = TestServer::with_acls().await;
    let method = |description: &str| {
        let config = json!({"JWKSURL": "https://127.0.0.1:1"});
        json!({"Name": "ci", "Type": "jwt", "Description": description, "Config": config})
            .to_string()
    };
    let first = bench.put("/v1/acl/auth-method", method("old")).await.json();
    let rule = json!({"AuthMethod": "ci", "BindType": "service", "BindName": "web"});
    let rule = bench.put("/v1/acl/binding-rule", rule.to_string()).await;
    assert_eq!(rule.status, 200, "{rule:?}");
    let again = bench.put("/v1/acl/auth-method", method("new")).await;
    assert_eq!(again.status, 200, "{again:?}");
    let stored = bench.get("/v1/acl/auth-method/ci").await.json();
    assert_eq!(stored["Description"], "new");
    assert_eq!(stored["CreateIndex"], first["CreateIndex"]);
    let rules = bench.get("/v1/acl/binding-rules").await.json();
    assert_eq!(rules[0]["BindName"], "web");
}

#[tokio::test(start_paused = true)]
async fn policies_are_sorted_by_name() {
    let bench = TestServer::with_acls().await;
    for name in ["zoo", "Mouse", "ant"] {
        let body = json!({"Name": name, "Rules": ""}).to_string();
        assert_eq!(bench.put("/v1/acl/policy", body).await.status, 200);
    }
    let found = bench.get("/v1/acl/policies").await.json();
    let names = found.as_array().unwrap().iter();
    let names: Vec<_> = names
        .map(|policy| policy["Name"].as_str().unwrap())
        .collect();
    let wanted = [
        "ant",
        "builtin/global-read-only",
        "global-management",
        "Mouse",
        "zoo",
    ];
    assert_eq!(names, wanted);
}

#[tokio::test(start_paused = true)]
async fn the_case_of_an_accessor_id_does_not_matter() {
    let bench = TestServer::with_acls().await;
    let id = "aaaaaaaa-0000-0000-0000-000000000001";
    let body = json!({"AccessorID": id}).to_string();
    assert_eq!(bench.put("/v1/acl/token", &body).await.status, 200);
    let path = format!("/v1/acl/token/{}", id.to_uppercase());
    let updated = bench.put(&path, &body).await;
    assert_eq!(updated.json()["AccessorID"], id);
}
