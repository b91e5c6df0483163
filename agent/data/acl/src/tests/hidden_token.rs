//! Tests of prepared queries that are written back with a placeholder for their token.

use super::super::{Denied, HIDDEN_SECRET};
use super::*;

fn query(token: &str) -> PreparedQuery {
    let mut query = PreparedQuery {
        id: Uuid::from_u128(0x61),
        name: "q".into(),
        token: token.into(),
        ..PreparedQuery::default()
    };
    query.service.service = "web".into();
    query
}

/// Applies `change` to an update that contains the token placeholder, and returns the query's resulting token.
fn token_after(rules: &str, change: impl Fn(&mut PreparedQuery)) -> Result<String, Denied> {
    let mut store = store();
    let create = PreparedQueryCommand::Create(Box::new(query("secret")));
    apply(&mut store, Command::Prepared(create));
    let mut changed = Box::new(query(HIDDEN_SECRET));
    change(&mut changed);
    let mut step = PreparedQueryCommand::Update(changed);
    holder(rules).restore_hidden_token(&store, &mut step)?;
    match step {
        PreparedQueryCommand::Update(query) => Ok(query.token.clone()),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_prepared_query_keeps_its_token_when_written_back_with_the_placeholder() {
    let writes = "query \"q\" { policy = \"write\" }";
    let kept = Ok("secret".to_owned());
    assert_eq!(token_after(writes, |_| {}), kept);
    let harmless = |query: &mut PreparedQuery| {
        query.name = "r".into();
        query.dns.ttl = "5s".into();
        query.service.near = "n1".into();
        query.service.only_passing = true;
    };
    assert_eq!(token_after(writes, harmless), kept);
    let other = |query: &mut PreparedQuery| query.token = "mine".into();
    assert_eq!(token_after(writes, other), Ok("mine".to_owned()));
}

#[test]
fn changing_the_target_of_a_prepared_query_with_a_hidden_token_needs_acl_write() {
    let writes = "query_prefix \"\" { policy = \"write\" }";
    let changes: [fn(&mut PreparedQuery); 3] = [
        |query| query.service.service = "db".into(),
        |query| query.service.tags = vec!["v2".into()],
        |query| query.template.kind = "name_prefix_match".into(),
    ];
    for change in changes {
        let denied = token_after(writes, change).unwrap_err();
        assert!(denied.0.starts_with("Permission denied: "), "{denied}");
        assert!(!denied.0.contains("secret"), "{denied}");
        let manager = token_after("acl = \"write\"", change);
        assert_eq!(manager, Ok("secret".to_owned()));
    }
}
