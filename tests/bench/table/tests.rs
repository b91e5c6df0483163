use super::*;

fn part(rows: Vec<Row>) -> Part {
    Part {
        title: "Keys",
        rows,
    }
}

/// The cells of each line, without the space that aligns them.
fn cells(text: &str) -> Vec<Vec<&str>> {
    let lines = text.lines().map(|line| {
        let inner = line
            .strip_prefix('|')
            .and_then(|line| line.strip_suffix('|'));
        let inner = inner.expect("a line of a table");
        inner.split('|').map(str::trim).collect()
    });
    lines.collect()
}

#[test]
fn figures_stand_beside_ratio_goal_and_load_generator() {
    let puts = row("PUT", "/s")
        .ours(Figure::under_load([
            (40_000.0, 0.5),
            (42_000.0, 0.52),
            (39_000.0, 0.6),
        ]))
        .with(
            Who::Etcd,
            Figure::under_load([(8000.0, 0.3), (7000.0, 0.31), (6500.0, 0.2)]),
        )
        .goal(Goal::TimesAtLeast(5.0, Who::Etcd));
    let memory = row("memory", "MB").ours(41.5).goal(Goal::AtMost(40.0));
    let text = render(&[part(vec![puts, memory])]);
    let lines = cells(&text);
    assert_eq!(
        lines[0],
        [
            "what",
            "consulcluster",
            "etcd",
            "goal",
            "",
            "load generator"
        ]
    );
    assert!(
        lines[1]
            .iter()
            .all(|cell| cell.len() >= 3 && cell.chars().all(|c| c == '-'))
    );
    assert_eq!(lines[2], ["**Keys**", "", "", "", "", ""]);
    assert_eq!(
        lines[3],
        [
            "PUT",
            "40,000/s",
            "7,000/s (6; 5 to 6)",
            "at least 5 times etcd",
            "met",
            "52%, 30%"
        ]
    );
    assert_eq!(
        lines[4],
        ["memory", "41.5 MB", "", "at most 40 MB", "**missed**", ""]
    );
}

#[test]
fn lines_of_a_table_are_equally_long() {
    let rows = vec![
        row("short", "ms").ours(0.5),
        row("a longer one", "/s").ours(123_456.0),
    ];
    let text = render(&[part(rows)]);
    let mut widths = text.lines().map(|line| line.chars().count());
    let first = widths.next().expect("a header");
    assert!(widths.all(|width| width == first), "{text}");
}

#[test]
fn a_ratio_is_the_median_of_rounds_and_not_the_ratio_of_medians() {
    let one = row("GET", "/s")
        .ours(vec![100.0, 10.0, 50.0])
        .with(Who::Consul, vec![50.0, 10.0, 10.0]);
    // 2, 1 and 5; the medians are 50 and 10.
    assert_eq!(one.ratio(Who::Consul), Some(2.0));
}

#[test]
fn a_figure_that_is_a_ratio_has_its_spread() {
    let cell = |unit| row("x", unit).ours(vec![1.5, 1.25, 2.0]).cells().remove(1);
    assert_eq!(cell("times"), "1.50 times (1.25 to 2)");
    assert_eq!(cell("ms"), "1.50 ms");
}

#[test]
fn a_goal_against_a_peer_that_was_not_measured_is_neither_met_nor_missed() {
    let dns = row("A", "/s")
        .ours(1000.0)
        .with(Who::Consul, None::<f64>)
        .goal(Goal::TimesAtLeast(5.0, Who::Consul));
    assert_eq!(dns.is_met(), None);
    let parts = [part(vec![dns])];
    assert!(!has(&parts, Who::Consul));
    let text = render(&parts);
    let lines = cells(&text);
    assert!(!lines[0].contains(&"Consul"));
    assert!(lines[3].contains(&"not measured"));
}

#[test]
fn columns_in_which_nothing_stands_are_left_out() {
    let text = render(&[part(vec![row("limit", "ms").with(Who::Limit, 1.0)])]);
    assert_eq!(cells(&text)[0], ["what", "physical limit"]);
}

#[test]
fn goals_include_their_bounds() {
    let met = |ours: f64, goal| {
        let one = row("x", "ms").ours(ours).with(Who::Limit, 2.0);
        one.goal(goal).is_met()
    };
    assert_eq!(met(4.0, Goal::AtMost(4.0)), Some(true));
    assert_eq!(met(4.1, Goal::AtMost(4.0)), Some(false));
    assert_eq!(met(4.0, Goal::TimesAtMost(2.0, Who::Limit)), Some(true));
    assert_eq!(met(4.1, Goal::TimesAtMost(2.0, Who::Limit)), Some(false));
    assert_eq!(met(4.0, Goal::TimesAtLeast(2.0, Who::Limit)), Some(true));
    assert_eq!(met(3.9, Goal::TimesAtLeast(2.0, Who::Limit)), Some(false));
}

#[test]
fn a_busy_load_generator_is_marked() {
    assert_eq!(share(0.449), "45%");
    assert_eq!(share(0.97), "**97%**");
}

#[test]
fn numbers_have_the_digits_that_count() {
    for (value, text) in [
        (0.0, "0"),
        (0.0456, "0.046"),
        (0.5234, "0.52"),
        (15.43, "15.4"),
        (162.4, "162"),
        (999.6, "1,000"),
        (1234.4, "1,234"),
        (1_234_567.0, "1,234,567"),
        (-123.4, "-123"),
        (-1234.0, "-1,234"),
    ] {
        assert_eq!(number(value), text);
    }
}

#[test]
fn rows_survive_the_way_from_another_process() {
    let one = row("PUT", "/s")
        .ours(Figure::under_load([(0.1, 0.25)]))
        .goal(Goal::TimesAtMost(2.0, Who::Limit));
    let text = serde_json::to_string(&[&one]).expect("JSON");
    let back: Vec<Row> = serde_json::from_str(&text).expect("the same type");
    assert_eq!(back, [one]);
}
