use super::*;

#[test]
fn a_table_is_aligned_and_has_only_the_systems_that_were_measured() {
    let writes = row("writes", "/s")
        .ours(vec![40_000.0, 42_000.0, 39_000.0])
        .with(Who::Etcd, vec![8000.0, 7000.0, 6500.0]);
    let memory = row("memory", "MB")
        .ours(41.5)
        .with(Who::Consul, None::<f64>);
    assert_eq!(
        render(&[writes, memory]),
        "| measurement | consulcluster | etcd                |\n\
         | ----------- | ------------- | ------------------- |\n\
         | writes      | 40,000/s      | 7,000/s (6; 5 to 6) |\n\
         | memory      | 41.5 MB       |                     |\n"
    );
}

#[test]
fn a_ratio_is_the_median_of_per_round_ratios_and_not_the_ratio_of_medians() {
    let reads = row("GET", "/s")
        .ours(vec![100.0, 10.0, 50.0])
        .with(Who::Consul, vec![50.0, 10.0, 10.0]);
    // The ratios of the rounds are 2, 1 and 5. The medians are 50 and 10.
    assert_eq!(reads.ratio(Who::Consul), Some(2.0));
}

#[test]
fn a_peer_that_was_overloaded_in_any_round_gets_no_ratio() {
    let mut row = row("latency", "ms");
    for is_overloaded in [false, true, false] {
        row = row.ours(1.0).with(Who::Etcd, 2.0).with(Who::Consul, 900.0);
        row = row.overloaded_if(Who::Consul, is_overloaded);
    }
    assert_eq!(row.cell(Who::Consul), "900 ms (overloaded)");
    assert_eq!(row.cell(Who::Etcd), "2 ms (0.50; 0.50 to 0.50)");
}

#[test]
fn a_busy_load_generator_is_marked() {
    let cell = |share| {
        row("reads", "/s")
            .ours(Figure::under_load([(5.0, share)]))
            .cell(Who::Ours)
    };
    assert_eq!(cell(0.45), "5/s");
    assert_eq!(cell(0.97), "5/s (limited by the load generator)");
}

#[test]
fn numbers_are_formatted_with_significant_digits_and_commas() {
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
fn rows_round_trip_through_json() {
    let writes = row("PUT", "/s").ours(Figure::under_load([(0.1, 0.25)]));
    let text = serde_json::to_string(&[&writes]).expect("JSON");
    let back: Vec<Row> = serde_json::from_str(&text).expect("the same type");
    assert_eq!(back, [writes]);
}
