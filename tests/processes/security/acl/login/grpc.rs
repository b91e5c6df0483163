//! Logins over gRPC, as `consul-dataplane` makes them.

use serde_json::json;
use tests::Cluster;

use super::{Issuer, MANAGEMENT_TOKEN, create_jwt_method};
use crate::api::grpc::FEATURES;
use crate::api::grpc::client::{Client, Message, code};

const LOGIN: &str = "/hashicorp.consul.acl.ACLService/Login";
const LOGOUT: &str = "/hashicorp.consul.acl.ACLService/Logout";

#[test]
fn a_token_from_a_grpc_login_works_at_once_on_a_follower() {
    let mut cluster = Cluster::new();
    let acl = format!(
        r#"acl {{ enabled = true tokens {{ initial_management = "{MANAGEMENT_TOKEN}" }} }}"#
    );
    let a = cluster.address("A");
    cluster["A"].start(&["-server", "-bootstrap", "-hcl", &acl]);
    cluster["B"].start(&[
        "-server",
        "-retry-join",
        &a,
        "-grpc-port=8502",
        "-hcl",
        &acl,
    ]);
    tests::eventually("B knows the management token", || {
        let path = format!("/v1/acl/tokens?stale&token={MANAGEMENT_TOKEN}");
        let reply = cluster["B"].http().get(&path).map_err(|e| e.to_string())?;
        (reply.status == 200).then_some(()).ok_or(reply.text())
    });
    cluster.wait_for_voters(&["A", "B"]);
    let issuer = Issuer::new("a");
    create_jwt_method(&cluster["A"].http(), &issuer, &json!({}));
    let client = Client::of(&cluster["B"]);
    let log_in = |method: &str, bearer: &str| {
        client.call(
            LOGIN,
            "",
            &Message::default().with(1, method).with(2, bearer),
        )
    };
    let log_out = |secret: &str| {
        client
            .call(LOGOUT, "", &Message::default().with(1, secret))
            .map(drop)
    };

    let bearer = issuer.bearer("web", &json!({}));
    for _ in 0..5 {
        let secret = log_in("ci", &bearer).expect("a token").field(1).text(2);
        client
            .call(FEATURES, &secret, &Message::default())
            .expect("a known token");
        assert_eq!(log_out(&secret), Ok(()));
        let path = format!("/v1/acl/token/self?token={secret}");
        assert_eq!(cluster["A"].get(&path).status, 403);
        assert_eq!(log_out(&secret), Ok(()), "gone already");
    }
    assert_eq!(log_in("other", &bearer), Err(code::INVALID_ARGUMENT));
    let forged = Issuer::new("a").bearer("web", &json!({}));
    assert_eq!(log_in("ci", &forged), Err(code::UNAUTHENTICATED));
    let unbound = issuer.bearer("nobody", &json!({}));
    assert_eq!(log_in("ci", &unbound), Err(code::PERMISSION_DENIED));
    assert_eq!(log_out(MANAGEMENT_TOKEN), Err(code::PERMISSION_DENIED));
    assert_eq!(log_out(""), Err(code::INVALID_ARGUMENT));
}
