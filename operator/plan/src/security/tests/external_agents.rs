//! External agents while security features are being enabled.

use super::*;

fn world(spec: &str, outside: &[&str]) -> World {
    let mut world = World::new(spec, Stages::default());
    world.outside = outside.iter().map(|name| (*name).to_owned()).collect();
    world
}

#[test]
fn enabling_security_waits_until_external_agents_are_confirmed() {
    let mut world = world("{gossip: {}, tls: {}, acl: {}}", &["db-1", "Web-7"]);
    let said = world.waits().unwrap();
    // Up to this stage all agents understand each other.
    assert_eq!(world.secrets.stages, all(Stage::Prepared));
    let expected = "waiting for external agents: Web-7, db-1 are not pods of this cluster and may not have the gossip key, a certificate, a token yet: configure them with the values in Secret demo-security,";
    assert!(said.starts_with(expected), "{said}");
    assert!(
        said.ends_with("in the annotation consulcluster.dev/outside-agents-ready"),
        "{said}"
    );
    // Other names and prefixes do not match.
    for ready in ["", "db-1", "db,Web-7", "web-*,*-1", "db-1 Web-7"] {
        world.annotate(crate::security::external_agents::OUTSIDE_READY, ready);
        assert!(world.waits().is_some(), "{ready}");
        assert_eq!(world.secrets.stages, all(Stage::Prepared));
    }
    for ready in ["db-1,Web-7", " DB-1 , web-7", "db-*,web-*", "*"] {
        let mut world = world.clone();
        world.annotate(crate::security::external_agents::OUTSIDE_READY, ready);
        assert_eq!(world.waits(), None, "{ready}");
        assert_eq!(world.secrets.stages, all(Stage::Full));
    }
    // Agents that left are not waited for.
    world.outside.clear();
    world.settle();
    assert_eq!(world.secrets.stages, all(Stage::Full));
}

#[test]
fn enforcing_security_waits_for_a_newly_joined_external_agent() {
    let mut world = world("{gossip: {}}", &["db-1"]);
    world.annotate(crate::security::external_agents::OUTSIDE_READY, "db-1");
    while world.secrets.stages.gossip < Stage::Outgoing {
        assert!(world.turn());
    }
    world.outside.insert("db-2".into());
    let said = world.waits().unwrap();
    assert!(
        said.contains("db-2 are not pods of this cluster and may not have the gossip key yet"),
        "{said}"
    );
    assert_eq!(world.secrets.stages.gossip, Stage::Outgoing);
}

#[test]
fn disabling_security_does_not_wait_for_external_agents() {
    // Nothing is being enabled.
    assert_eq!(world("{}", &["db-1"]).waits(), None);
    // Features are being disabled.
    let off = "{tls: {mode: Disabled}, acl: {enabled: false}}";
    let mut world = World::new(off, all(Stage::Full));
    world.outside.insert("db-1".into());
    assert_eq!(world.waits(), None);
    assert_eq!(world.secrets.stages.tls, Stage::Disabled);
}

#[test]
fn the_message_about_many_external_agents_fits_into_the_status() {
    let names: Vec<_> = (0..500)
        .map(|n| format!("{}-{n}", "x".repeat(59)))
        .collect();
    let names: Vec<_> = names.iter().map(String::as_str).collect();
    let said = world("{gossip: {}, tls: {}, acl: {}}", &names)
        .waits()
        .unwrap();
    assert!(said.contains(" and 494 more are not pods"), "{said}");
    assert!(said.len() < 1024, "{}", said.len());
}
