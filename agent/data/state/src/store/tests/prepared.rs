//! Tests of the index of prepared queries.

use proptest::prelude::*;

use super::*;

/// Finds a query by a scan: by name, or else the template with the longest prefix.
fn scan(all: &[Arc<PreparedQuery>], name: &str) -> Option<Arc<PreparedQuery>> {
    let name = name.to_lowercase();
    let (plain, templates): (Vec<_>, Vec<_>) =
        all.iter().partition(|query| query.template.kind.is_empty());
    let named = plain
        .into_iter()
        .find(|query| !name.is_empty() && query.name.to_lowercase() == name);
    let matching = templates
        .into_iter()
        .filter(|query| name.starts_with(&query.name.to_lowercase()));
    named
        .or(matching.max_by_key(|query| query.name.len()))
        .cloned()
}

fn all(f: &Fixture) -> Vec<Arc<PreparedQuery>> {
    f.store.read(&crate::queries::prepared_queries())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn queries_are_found_and_refused_as_by_a_scan(
        steps in prop::collection::vec((0..6_u8, 0..8_u128, "[aAbéèÉ]{0,3}", any::<bool>()), 1..30),
        names in prop::collection::vec("[aAbéèÉ]{0,4}", 8),
    ) {
        let mut f = Fixture::new();
        for (kind, id, name, is_template) in steps {
            let id = Uuid::from_u128(id);
            if kind == 0 {
                f.apply(Command::Prepared(PreparedQueryCommand::Delete(id)));
                prop_assert_eq!(f.store.prepared_query(id), None);
                continue;
            }

            let mut query = PreparedQuery { id, name, ..PreparedQuery::default() };
            if is_template {
                query.template.kind = "name_prefix_match".into();
            }
            let is_taken = query.ruled_name().is_some() && all(&f).iter().any(|other| {
                other.id != id && other.name.eq_ignore_ascii_case(&query.name) && other.template == query.template
            });
            let outcome = f.apply(Command::Prepared(PreparedQueryCommand::Create(Box::new(query))));
            prop_assert_eq!(outcome != Outcome::Done, is_taken);

            for name in &names {
                let found = f.store.read(&crate::queries::prepared_query(name.clone()));
                prop_assert_eq!(found, scan(&all(&f), name), "{}", name);
            }
        }
    }
}

#[test]
fn end_of_a_session_deletes_only_the_queries_that_are_still_bound_to_it() {
    let mut f = Fixture::new();
    f.node("n");
    let session = f.session("n", Behavior::Release);
    let query = |id, session: String| {
        Box::new(PreparedQuery {
            id: Uuid::from_u128(id),
            session,
            ..PreparedQuery::default()
        })
    };
    for step in [
        PreparedQueryCommand::Create(query(1, session.to_string())),
        PreparedQueryCommand::Create(query(2, session.to_string())),
        PreparedQueryCommand::Update(query(2, String::new())),
    ] {
        assert_eq!(f.apply(Command::Prepared(step)), Outcome::Done);
    }

    f.apply(Command::SessionDestroy { id: session });
    let left: Vec<_> = all(&f).iter().map(|query| query.id.as_u128()).collect();
    assert_eq!(left, [2]);
}
