//! Sets and checks `spec.commonMetadata`.

use serde_json::json;

use crate::fake_kube::FakeKube;

pub(crate) fn set_team(platform: &FakeKube, team: Option<&str>) {
    let common = team.map_or(
        json!({}),
        |team| json!({"labels": {"team": team}, "annotations": {"team": team}}),
    );
    platform.world().change("commonMetadata", common);
}

#[track_caller]
pub(crate) fn assert_team_of(platform: &FakeKube, plural: &str, name: &str, team: Option<&str>) {
    let world = platform.world();
    let object = world
        .get(plural, name)
        .unwrap_or_else(|| panic!("{plural}/{name} is missing"));
    for field in ["labels", "annotations"] {
        assert_eq!(
            object["metadata"][field]["team"].as_str(),
            team,
            "{field} of {plural}/{name}"
        );
    }
}
