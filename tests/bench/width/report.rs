//! Compares the costs with the goals, and renders them. Does no I/O.

use std::collections::BTreeMap;

use crate::table::{Row, Who, markdown, number, row};

/// The goal for our CPU time at the large size, as a share of Consul's.
const RATIO_MAX: f64 = 0.5;
/// The goal for the median of all ratios.
const MEDIAN_RATIO_MAX: f64 = 0.2;

/// The goal for the cost of a lookup at the large size, as a multiple of its cost at the usual size.
const LOOKUP_GROWTH_MAX: f64 = 2.0;
/// The goal for the cost of a job at the large size, as a multiple of its cost at the usual size.
const JOB_GROWTH_MAX: f64 = 12.0;

/// The number of operations that the manual names.
const WORST: usize = 5;

const LEGEND: &str = "CPU time is in ms. Columns are for the large size unless they say `usual`; growth is our cost at the large \
    size divided by that at the usual size.\nPairs are ours / Consul's. MB is the peak memory of all processes involved.";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Size {
    Usual,
    Large,
}

impl Size {
    /// The size as a multiple of the usual size.
    pub(super) fn scale(self) -> usize {
        match self {
            Self::Usual => 1,
            Self::Large => 10,
        }
    }
}

/// The cost of an operation in one datacenter.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Cost {
    pub(super) cpu_millis: f64,
    pub(super) peak_memory_bytes: u64,
    /// Shows whether both systems had the same work.
    pub(super) answer_bytes: usize,
}

pub(super) type Costs = BTreeMap<(Who, Size), Cost>;

/// The results of an operation.
pub(super) struct Line {
    pub(super) label: String,
    pub(super) is_lookup: bool,
    pub(super) costs: Costs,
}

impl Line {
    fn cpu(&self, who: Who, size: Size) -> Option<f64> {
        self.costs.get(&(who, size)).map(|cost| cost.cpu_millis)
    }

    fn ratio(&self) -> Option<f64> {
        Some(self.cpu(Who::Ours, Size::Large)? / self.cpu(Who::Consul, Size::Large)?)
    }

    fn growth(&self) -> Option<f64> {
        Some(self.cpu(Who::Ours, Size::Large)? / self.cpu(Who::Ours, Size::Usual)?)
    }

    fn misses_ratio(&self) -> bool {
        self.ratio() > Some(RATIO_MAX)
    }

    fn misses_growth(&self) -> bool {
        let growth_max = if self.is_lookup {
            LOOKUP_GROWTH_MAX
        } else {
            JOB_GROWTH_MAX
        };
        self.growth() > Some(growth_max)
    }

    fn cells(&self) -> Vec<String> {
        let optional = |value: Option<f64>| value.map(number).unwrap_or_default();
        let pair = |size, value: fn(&Cost) -> f64| {
            let costs = [Who::Ours, Who::Consul].map(|who| self.costs.get(&(who, size)));
            let values = costs.into_iter().flatten().map(|cost| number(value(cost)));
            values.collect::<Vec<_>>().join(" / ")
        };
        let miss = match (self.misses_ratio(), self.misses_growth()) {
            (true, true) => "RATIO GROWTH",
            (true, false) => "RATIO",
            (false, true) => "GROWTH",
            (false, false) => "",
        };
        vec![
            miss.to_owned(),
            optional(self.cpu(Who::Ours, Size::Large)),
            optional(self.cpu(Who::Consul, Size::Large)),
            optional(self.ratio()),
            optional(self.growth()),
            if self.is_lookup { "lookup" } else { "job" }.to_owned(),
            pair(Size::Usual, |cost| cost.cpu_millis),
            pair(Size::Large, |cost| {
                (cost.peak_memory_bytes as f64 / 1e6).round()
            }),
            pair(Size::Large, |cost| cost.answer_bytes as f64),
            self.label.clone(),
        ]
    }

    fn row(&self, label: String) -> Row {
        row(label, "ms")
            .ours(self.cpu(Who::Ours, Size::Large))
            .with(Who::Consul, self.cpu(Who::Consul, Size::Large))
    }
}

/// The table of all operations, and how many of them miss a goal.
pub(super) fn whole_table(lines: &[Line]) -> String {
    let header = "miss,ours,Consul,ratio,growth,kind,usual,MB,bytes of answer,operation";
    let mut cells = vec![header.split(',').map(str::to_owned).collect()];
    cells.extend(lines.iter().map(Line::cells));
    // Labels differ much in length, so the last column is not padded.
    let table = markdown(cells);
    let table = table.lines().map(|line| line.trim_end_matches([' ', '|']));
    let mut text: Vec<String> = table.map(str::to_owned).collect();

    text.push(format!("\n{LEGEND}"));
    text.push(format!(
        "GROWTH: {} of {} operations grow more than {LOOKUP_GROWTH_MAX} times as a lookup, or {JOB_GROWTH_MAX} times as a job.",
        lines.iter().filter(|line| line.misses_growth()).count(),
        lines.len(),
    ));
    let compared = worst_first(lines);
    if let Some((median, _)) = compared.get(compared.len() / 2) {
        text.push(format!(
            "RATIO: {} of {} operations cost more than {RATIO_MAX} of Consul's CPU time.\n\
             The median ratio is {}, and its goal is {MEDIAN_RATIO_MAX}.",
            lines.iter().filter(|line| line.misses_ratio()).count(),
            compared.len(),
            number(*median),
        ));
    }
    text.join("\n") + "\n"
}

/// The rows for the manual: the operation with the median ratio, and those with the worst. Without Consul, only our median cost.
pub(super) fn summary(lines: &[Line]) -> Vec<Row> {
    let compared = worst_first(lines);
    let Some((_, median)) = compared.get(compared.len() / 2) else {
        let costs = lines.iter().map(|line| line.cpu(Who::Ours, Size::Large));
        let label = format!("median of {} operations", lines.len());
        return vec![row(label, "ms").ours(costs.flatten().collect::<Vec<_>>())];
    };

    let label = format!("the median ratio of {} operations", compared.len());
    let worst = compared.iter().take(WORST);
    let worst = worst.map(|(_, line)| line.row(line.label.clone()));
    [median.row(label)].into_iter().chain(worst).collect()
}

/// The operations that both systems have, with their ratios.
fn worst_first(lines: &[Line]) -> Vec<(f64, &Line)> {
    let compared = lines.iter().filter_map(|line| Some((line.ratio()?, line)));
    let mut compared: Vec<_> = compared.collect();
    compared.sort_by(|(left, _), (right, _)| right.total_cmp(left));
    compared
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(label: &str, usual: f64, large: f64, consul: Option<f64>) -> Line {
        let costs = [
            ((Who::Ours, Size::Usual), Some(usual)),
            ((Who::Ours, Size::Large), Some(large)),
            ((Who::Consul, Size::Large), consul),
        ];
        let costs = costs.into_iter().filter_map(|(column, millis)| {
            let cost = Cost {
                cpu_millis: millis?,
                ..Cost::default()
            };
            Some((column, cost))
        });
        Line {
            label: label.to_owned(),
            is_lookup: label == "lookup",
            costs: costs.collect(),
        }
    }

    #[test]
    fn operations_that_miss_a_goal_are_marked() {
        let mark = |line: Line| line.cells().remove(0);
        assert_eq!(mark(line("lookup", 1.0, 2.0, Some(4.0))), "");
        assert_eq!(mark(line("lookup", 1.0, 2.0, Some(3.9))), "RATIO");
        assert_eq!(mark(line("lookup", 1.0, 2.1, None)), "GROWTH");
        assert_eq!(mark(line("job", 1.0, 12.0, None)), "");
        assert_eq!(mark(line("job", 1.0, 13.0, Some(1.0))), "RATIO GROWTH");
    }

    #[test]
    fn the_manual_gets_the_median_and_the_five_worst_ratios() {
        let mut lines = Vec::from(
            [3, 1, 7, 5, 2, 6, 4]
                .map(|millis| line(&format!("takes {millis}"), 1.0, millis.into(), Some(10.0))),
        );
        lines.push(line("only ours", 1.0, 99.0, None));

        let expected =
            |label: &str, millis: f64| row(label, "ms").ours(millis).with(Who::Consul, 10.0);
        let mut rows = vec![expected("the median ratio of 7 operations", 4.0)];
        rows.extend(
            [7.0, 6.0, 5.0, 4.0, 3.0].map(|millis| expected(&format!("takes {millis}"), millis)),
        );
        assert_eq!(summary(&lines), rows);
    }
}
