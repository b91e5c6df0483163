//! Preflight checks that run before anything is copied.

use std::time::Duration;

use serde_json::Value;

use crate::inventory::ANONYMOUS;
use crate::object::text;
use crate::side::ReadOnly;
use crate::{Error, Kind, Side};

/// How long a cluster may be unreachable at the start, because a job may start at the same time as its servers.
const START_TIME_MAX: Duration = Duration::from_secs(30);
/// Id of the policy `global-management`.
const MANAGEMENT: &str = "00000000-0000-0000-0000-000000000001";
/// The first Consul version whose responses report that ACLs filtered the results.
const TELLS_OMISSIONS: [u32; 2] = [1, 11];

/// How much of a cluster the given token may read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Everything, because the cluster has no ACLs.
    Open,
    /// Everything, because the token is a management token.
    Management,
    /// Perhaps not everything.
    Limited,
}

/// Checks both clusters, and returns those of `kinds` that exist on the old side.
pub(crate) async fn check(
    old: &ReadOnly,
    new: &ReadOnly,
    kinds: &[Kind],
) -> Result<Vec<Kind>, Error> {
    let old_access = access(old).await?;
    let new_access = access(new).await?;
    let is_acl = |kind: &Kind| kind.is_acl();
    let old_has_acls = old_access != Access::Open;
    if old_has_acls && new_access == Access::Open && kinds.iter().any(is_acl) {
        return Err(Error::AclsDisabled);
    }

    let of_old = servers(old).await;
    let of_new = servers(new).await;
    if let (Ok(of_old), Ok(of_new)) = (&of_old, &of_new)
        && of_old
            .iter()
            .any(|server| of_new.iter().any(|other| is_same_server(server, other)))
        // After a takeover, Consul and this agent list the same servers, so also require that both sides run the same product.
        && old.is_consul().await? == new.is_consul().await?
    {
        return Err(Error::SameCluster);
    }

    // A newer version would either have listed the servers or reported the list as filtered.
    if old_access == Access::Limited
        && of_old.is_ok_and(|servers| !servers.iter().any(tells_omissions))
    {
        return Err(Error::Unreliable { side: old.side() });
    }

    let kinds = kinds.iter().copied();
    Ok(kinds
        .filter(|kind| old_has_acls || !kind.is_acl())
        .collect())
}

/// Determines the token's access. Without a valid token, a cluster with ACLs would return empty lists.
async fn access(side: &ReadOnly) -> Result<Access, Error> {
    let path = "/v1/acl/token/self";
    let response = side.get_within(path, START_TIME_MAX).await?;
    let policy = response.headers.get("x-consul-default-acl-policy");
    let denies = policy.is_some_and(|policy| policy == "deny");
    let token = match response.status.as_u16() {
        401 => return Ok(Access::Open),
        403 => None,
        _ => Some(side.decode::<Value>(path, response)?.0),
    };

    let token = token.filter(|token| text(token, "AccessorID") != ANONYMOUS);
    if token.is_none() && denies {
        return Err(Error::NoToken { side: side.side() });
    }
    let policies = token
        .as_ref()
        .and_then(|token| token["Policies"].as_array());
    let mut policies = policies.into_iter().flatten();
    Ok(if policies.any(|policy| text(policy, "ID") == MANAGEMENT) {
        Access::Management
    } else {
        Access::Limited
    })
}

/// The servers of a cluster, as its catalog has them.
async fn servers(side: &ReadOnly) -> Result<Vec<Value>, Error> {
    let (servers, _) = side.json("/v1/catalog/service/consul").await?;
    Ok(servers)
}

fn is_same_server(a: &Value, b: &Value) -> bool {
    let mut fields = ["ID", "Address", "ServicePort"].into_iter();
    fields.all(|field| a[field] == b[field])
}

/// Whether a server's version is new enough to report filtered results.
fn tells_omissions(server: &Value) -> bool {
    let version = text(&server["ServiceMeta"], "version").split('.');
    let version: Vec<u32> = version.map_while(|part| part.parse().ok()).collect();
    version.as_slice() >= TELLS_OMISSIONS.as_slice()
}

/// Refuses answers in which secrets are hidden: a copy of them would lock everybody out.
pub(crate) fn refuse_hidden_secrets(side: Side, kind: Kind, rows: &[Value]) -> Result<(), Error> {
    let is_hidden = |row: &Value| {
        ["SecretID", "Token", "PrivateKey"]
            .iter()
            .any(|field| text(row, field) == "<hidden>")
    };
    if matches!(kind, Kind::Tokens | Kind::Queries | Kind::ConfigEntries)
        && rows.iter().any(is_hidden)
    {
        Err(Error::Hidden { side, kind })
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use agent_client::Client;
    use agent_env::SeededRandom;
    use agent_testing::{ScriptedAnswer, ScriptedServer};
    use serde_json::json;

    async fn side(side: Side, answers: &[ScriptedAnswer]) -> ReadOnly {
        let server = ScriptedServer::start(answers).await;
        let client = Client::new(&server.address).expect("an address");
        ReadOnly::new(client, side, Arc::new(SeededRandom::new(1)))
    }

    const OFF: ScriptedAnswer = (401, "ACL support disabled");
    const TOKEN: ScriptedAnswer = (
        200,
        r#"{"AccessorID": "a", "Policies": [{"ID": "00000000-0000-0000-0000-000000000001"}]}"#,
    );
    const LIMITED: ScriptedAnswer = (200, r#"{"AccessorID": "a", "Policies": [{"ID": "p"}]}"#);
    const SERVERS: ScriptedAnswer = (200, r#"[{"ID": "1", "Address": "a", "ServicePort": 8300}]"#);
    const OTHERS: ScriptedAnswer = (200, r#"[{"ID": "2", "Address": "a", "ServicePort": 8300}]"#);

    async fn checked(old: &[ScriptedAnswer], new: &[ScriptedAnswer]) -> Result<Vec<Kind>, Error> {
        let old = side(Side::Old, old).await;
        let new = side(Side::New, new).await;
        check(&old, &new, &[Kind::Tokens, Kind::Keys]).await
    }

    #[tokio::test]
    async fn tokens_need_acls_on_both_sides() {
        let both = checked(&[TOKEN, SERVERS], &[TOKEN, OTHERS]).await;
        assert_eq!(both.unwrap(), [Kind::Tokens, Kind::Keys]);
        let none = checked(&[OFF, SERVERS], &[OFF, OTHERS]).await;
        assert_eq!(none.unwrap(), [Kind::Keys]);
        let lost = checked(&[TOKEN, SERVERS], &[OFF, OTHERS]).await;
        assert!(matches!(lost, Err(Error::AclsDisabled)));
    }

    #[tokio::test]
    async fn cluster_is_not_copied_to_itself() {
        let own = [OFF, SERVERS, (200, "")];
        let consul = [OFF, SERVERS, (404, "")];
        assert!(checked(&own, &consul).await.is_ok());
        let same = checked(&own, &own).await;
        assert!(matches!(same, Err(Error::SameCluster)));
    }

    #[tokio::test]
    async fn migration_from_consul_before_1_11_requires_a_management_token() {
        const OLD: ScriptedAnswer = (
            200,
            r#"[{"ID": "1", "ServiceMeta": {"version": "1.10.12+ent"}}]"#,
        );
        const NEWER: ScriptedAnswer = (
            200,
            r#"[{"ID": "1", "ServiceMeta": {"version": "1.11.0"}}]"#,
        );
        let new = [TOKEN, OTHERS];
        for hidden in [OLD, (200, "[]")] {
            let refused = checked(&[LIMITED, hidden], &new).await;
            assert!(matches!(refused, Err(Error::Unreliable { .. })));
        }
        assert!(checked(&[TOKEN, OLD], &new).await.is_ok());
        assert!(checked(&[LIMITED, NEWER], &new).await.is_ok());
    }

    #[test]
    fn listing_with_redacted_secrets_is_refused() {
        let rows = [json!({"SecretID": "s"}), json!({"SecretID": "<hidden>"})];
        let refused = refuse_hidden_secrets(Side::Old, Kind::Tokens, &rows);
        assert!(matches!(refused, Err(Error::Hidden { .. })));
        assert!(refuse_hidden_secrets(Side::Old, Kind::Tokens, &rows[..1]).is_ok());
    }
}
