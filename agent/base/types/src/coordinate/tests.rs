use proptest::prelude::*;

use super::*;
use agent_env::{Random as _, SeededRandom};

fn at(x: f64, height: f64, adjustment: f64) -> Coordinate {
    let mut coordinate = Coordinate {
        height,
        adjustment,
        ..Coordinate::default()
    };
    coordinate.vec[0] = x;
    coordinate
}

/// Lets the nodes probe each other in turn and returns their final coordinates. `rtt` gives the true round-trip times.
fn converge(
    nodes: usize,
    rounds: usize,
    seed: u64,
    rtt: impl Fn(usize, usize) -> f64,
) -> Vec<Coordinate> {
    let random = SeededRandom::new(seed);
    let mut all = vec![Vivaldi::default(); nodes];
    for _ in 0..rounds {
        for a in 0..nodes {
            let b = (a + 1 + random.below(nodes as u64 - 1) as usize) % nodes;
            let other = *all[b].coordinate();
            let mut unit = || random.below(1 << 20) as f64 / f64::from(1 << 20);
            let time = Duration::from_secs_f64(rtt(a, b));
            all[a].update(Uuid::from_u128(b as u128), &other, time, &mut unit);
        }
    }
    all.iter().map(|node| *node.coordinate()).collect()
}

/// The mean of |estimate - truth| / truth over all pairs.
fn wrongness(found: &[Coordinate], rtt: impl Fn(usize, usize) -> f64) -> f64 {
    let pairs = (0..found.len()).flat_map(|a| (0..a).map(move |b| (a, b)));
    let errors: Vec<f64> = pairs
        .map(|(a, b)| (found[a].distance(&found[b]) - rtt(a, b)).abs() / rtt(a, b))
        .collect();
    errors.iter().sum::<f64>() / errors.len() as f64
}

#[test]
fn distance_includes_height_and_adjustment() {
    let a = at(0.1, 0.01, 0.0);
    let b = at(-0.2, 0.02, 0.0);
    assert!((a.distance(&b) - 0.33).abs() < 1e-12);
    let adjusted = at(-0.2, 0.02, -0.03);
    assert!((a.distance(&adjusted) - 0.30).abs() < 1e-12);
    let absurd = at(-0.2, 0.02, -9.0);
    assert!(
        (a.distance(&absurd) - 0.33).abs() < 1e-12,
        "a distance is never negative"
    );
    assert_eq!(a.rtt(&b), Duration::from_secs_f64(a.distance(&b)));
}

#[test]
fn coordinates_converge_for_nodes_on_a_line() {
    let rtt = |a: usize, b: usize| 0.01 * a.abs_diff(b) as f64;
    let found = converge(10, 1000, 1, rtt);
    let wrong = wrongness(&found, rtt);
    assert!(wrong < 0.05, "{wrong}");
}

#[test]
fn estimated_rtt_is_low_within_a_datacenter_and_high_between_datacenters() {
    let rtt = |a: usize, b: usize| if a / 8 == b / 8 { 0.001 } else { 0.100 };
    let found = converge(16, 1000, 2, rtt);
    let far = found[0].distance(&found[15]);
    let near = found[0].distance(&found[7]);
    assert!(
        (0.090..0.110).contains(&far) && near < 0.010,
        "{near} {far}"
    );
}

#[test]
fn single_slow_sample_is_ignored() {
    let mut vivaldi = Vivaldi::default();
    let peer = Uuid::from_u128(1);
    let other = at(0.0, 10e-6, 0.0);
    let mut half = || 0.7;
    for _ in 0..50 {
        vivaldi.update(peer, &other, Duration::from_millis(10), &mut half);
    }
    let before = vivaldi.coordinate().distance(&other);
    vivaldi.update(peer, &other, Duration::from_secs(9), &mut half);
    assert!((vivaldi.coordinate().distance(&other) - before).abs() < 0.001);
    let placed = *vivaldi.coordinate();
    vivaldi.update(peer, &other, Duration::from_secs(11), &mut half);
    assert_eq!(
        *vivaldi.coordinate(),
        placed,
        "samples above the limit are ignored"
    );
}

#[test]
fn invalid_coordinates_are_ignored() {
    let mut vivaldi = Vivaldi::default();
    let mut half = || 0.5;
    let broken = at(f64::NAN, 0.0, 0.0);
    vivaldi.update(Uuid::nil(), &broken, Duration::from_millis(1), &mut half);
    assert_eq!(*vivaldi.coordinate(), Coordinate::default());
    let huge = at(f64::MAX, f64::MAX, 0.0);
    vivaldi.update(Uuid::nil(), &huge, Duration::from_millis(1), &mut half);
    assert!(vivaldi.coordinate().is_valid());
    assert_eq!(Coordinate::from_numbers(broken.numbers()), None);
    let good = at(0.1, 0.2, 0.3);
    assert_eq!(Coordinate::from_numbers(good.numbers()), Some(good));
}

#[test]
fn rtt_order_sorts_nearest_first_and_nodes_without_a_coordinate_last() {
    let places = [at(0.0, 0.0, 0.0), at(0.5, 0.0, 0.0), at(0.1, 0.0, 0.0)];
    let named = ["Own", "far", "near"].into_iter().zip(&places);
    let nearness = RttOrder::new("own", named.clone()).unwrap();
    let mut entries = ["z", "far", "NEAR", "a", "own"];
    nearness.sort(&mut entries, |entry| entry);
    assert_eq!(entries, ["own", "NEAR", "far", "z", "a"]);
    assert!(RttOrder::new("z", named).is_none());
}

#[test]
fn json_encoding_matches_consul() {
    let json = serde_json::to_string(&at(0.5, 0.25, 0.125)).unwrap();
    assert_eq!(
        json,
        r#"{"Vec":[0.5,0.0,0.0,0.0,0.0,0.0,0.0,0.0],"Error":1.5,"Adjustment":0.125,"Height":0.25}"#
    );
}

/// Vivaldi is a heuristic: now and then a few nodes settle in a local minimum.
#[test]
fn coordinates_converge_for_at_least_90_percent_of_random_node_layouts() {
    let errors = (0..30).map(|seed| {
        let random = SeededRandom::new(seed);
        let place = || random.below(100_000) as f64 / 1e6;
        let places: Vec<_> = (0..4 + seed % 8).map(|_| (place(), place())).collect();
        // Add 1 ms of access link latency on either side, so that no two nodes are at distance zero.
        let rtt = |a: usize, b: usize| {
            let (ax, ay) = places[a];
            let (bx, by) = places[b];
            (ax - bx).hypot(ay - by) + 0.002
        };
        let found = converge(places.len(), 600, seed, rtt);
        assert!(found.iter().all(Coordinate::is_valid), "{found:?}");
        wrongness(&found, rtt)
    });
    let large: Vec<f64> = errors.filter(|error| *error >= 0.25).collect();
    assert!(large.len() <= 3, "{large:?}");
}

proptest! {
    #[test]
    fn distance_is_symmetric_and_never_negative(
        a in proptest::array::uniform11(-1.0..1.0_f64),
        b in proptest::array::uniform11(-1.0..1.0_f64),
    ) {
        let height = |mut numbers: [f64; 11]| {
            numbers[10] = numbers[10].abs();
            Coordinate::from_numbers(numbers).unwrap()
        };
        let a = height(a);
        let b = height(b);
        prop_assert!((a.distance(&b) - b.distance(&a)).abs() < 1e-12);
        prop_assert!(a.distance(&b) >= 0.0);
    }
}
