//! Renders the table that compares this project's results with those of the other systems. Does no I/O.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The CPU utilization at or above which the load generator may have been the bottleneck.
const BUSY: f64 = 0.9;

/// The measured system, in column order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Who {
    Ours,
    Etcd,
    Consul,
}

impl Who {
    const ALL: [Self; 3] = [Self::Ours, Self::Etcd, Self::Consul];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ours => "consulcluster",
            Self::Etcd => "etcd",
            Self::Consul => "Consul",
        }
    }
}

/// The results of one system, with one value per round.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    rounds: Vec<f64>,
    /// The CPU utilization of the load generator in each round, if there was a load generator.
    generator: Vec<f64>,
    /// The system held an election without a fault, or had no CPU to spare under a fixed load.
    is_overloaded: bool,
}

impl Figure {
    /// Builds a figure from pairs of a value and the load generator's CPU utilization, one pair per round.
    pub(crate) fn under_load(rounds: impl IntoIterator<Item = (f64, f64)>) -> Self {
        let (rounds, generator) = rounds.into_iter().unzip();
        Self {
            rounds,
            generator,
            is_overloaded: false,
        }
    }
}

impl From<Vec<f64>> for Figure {
    fn from(rounds: Vec<f64>) -> Self {
        Self {
            rounds,
            ..Self::default()
        }
    }
}

impl From<f64> for Figure {
    fn from(value: f64) -> Self {
        vec![value].into()
    }
}

impl From<Option<f64>> for Figure {
    fn from(value: Option<f64>) -> Self {
        Vec::from_iter(value).into()
    }
}

/// A row of the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Row {
    what: String,
    /// The unit that follows each value, such as `ms` or `/s`.
    unit: String,
    figures: BTreeMap<Who, Figure>,
}

/// Creates a row without figures.
pub(crate) fn row(what: impl Into<String>, unit: &str) -> Row {
    Row {
        what: what.into(),
        unit: unit.to_owned(),
        figures: BTreeMap::new(),
    }
}

impl Row {
    /// Adds rounds to the figure of a system.
    pub(crate) fn with(mut self, who: Who, figure: impl Into<Figure>) -> Self {
        let figure = figure.into();
        if !figure.rounds.is_empty() {
            let all = self.figures.entry(who).or_default();
            all.rounds.extend(figure.rounds);
            all.generator.extend(figure.generator);
        }
        self
    }

    /// Adds this project's figure.
    pub(crate) fn ours(self, figure: impl Into<Figure>) -> Self {
        self.with(Who::Ours, figure)
    }

    /// Marks the figure of `who` as overloaded if `is_overloaded` is set. Such a figure gets no ratio, because it does not
    /// represent a healthy system.
    pub(crate) fn overloaded_if(mut self, who: Who, is_overloaded: bool) -> Self {
        if let Some(figure) = self.figures.get_mut(&who) {
            figure.is_overloaded |= is_overloaded;
        }
        self
    }

    /// Returns the ratio of this project's value to that of `who`, for each round in which both were measured.
    fn ratios(&self, who: Who) -> Vec<f64> {
        let rounds = |who| {
            self.figures
                .get(&who)
                .into_iter()
                .flat_map(|figure| &figure.rounds)
        };
        let pairs = rounds(Who::Ours).zip(rounds(who));
        pairs.map(|(ours, other)| ours / other).collect()
    }

    /// The median of [`Row::ratios`].
    fn ratio(&self, who: Who) -> Option<f64> {
        Some(median(self.ratios(who))).filter(|ratio| ratio.is_finite())
    }

    fn cell(&self, who: Who) -> String {
        let Some(figure) = self.figures.get(&who) else {
            return String::new();
        };
        let mut notes = Vec::new();
        if figure.is_overloaded {
            notes.push("overloaded".to_owned());
        } else if who != Who::Ours
            && let Some(ratio) = self.ratio(who)
        {
            notes.push(number(ratio));
            notes.extend(spread(&self.ratios(who)));
        }
        if median(figure.generator.iter().copied()) >= BUSY {
            notes.push("limited by the load generator".to_owned());
        }

        let value = amount(median_of(figure), &self.unit);
        if notes.is_empty() {
            value
        } else {
            format!("{value} ({})", notes.join("; "))
        }
    }
}

/// The table in Markdown, with a column for each system that has figures.
pub(crate) fn render(rows: &[Row]) -> String {
    let systems = || Who::ALL.into_iter().filter(|who| has(rows, *who));
    let header = ["measurement"].into_iter().chain(systems().map(Who::name));
    let mut lines = vec![header.map(str::to_owned).collect()];
    for row in rows {
        let cells = systems().map(|who| row.cell(who));
        lines.push([row.what.clone()].into_iter().chain(cells).collect());
    }
    markdown(lines)
}

/// Aligns the cells, so that the table can be read in a terminal, too.
pub(crate) fn markdown(mut lines: Vec<Vec<String>>) -> String {
    let width = |column: usize| {
        let widths = lines.iter().map(|line| line[column].chars().count());
        widths.max().unwrap_or(0).max(3)
    };
    let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
    lines.insert(1, widths.iter().map(|width| "-".repeat(*width)).collect());
    let mut text = String::new();
    for line in &lines {
        for (cell, width) in line.iter().zip(&widths) {
            text += &format!("| {cell:<width$} ");
        }
        text += "|\n";
    }
    text
}

/// Whether a figure of `who` is in the table.
pub(crate) fn has(rows: &[Row], who: Who) -> bool {
    rows.iter().any(|row| row.figures.contains_key(&who))
}

/// Returns the median, or NaN if there are no values.
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or(f64::NAN)
}

fn median_of(figure: &Figure) -> f64 {
    median(figure.rounds.iter().copied())
}

/// The lowest and the highest of several values.
fn spread(values: &[f64]) -> Option<String> {
    let lowest = values.iter().copied().min_by(f64::total_cmp)?;
    let highest = values.iter().copied().max_by(f64::total_cmp)?;
    (values.len() > 1).then(|| format!("{} to {}", number(lowest), number(highest)))
}

fn amount(value: f64, unit: &str) -> String {
    let space = if unit.is_empty() || unit.starts_with('/') {
        ""
    } else {
        " "
    };
    format!("{}{space}{unit}", number(value))
}

/// Formats a count for the label of a row.
pub(crate) fn count(things: usize) -> String {
    number(things as f64)
}

/// Formats a number with two or three significant digits, and commas as thousands separators.
pub(crate) fn number(value: f64) -> String {
    let decimals = match value.abs() {
        _ if value.fract() == 0.0 => 0,
        size if size >= 100.0 => 0,
        size if size >= 10.0 => 1,
        size if size >= 0.1 => 2,
        _ => 3,
    };
    let text = format!("{value:.decimals$}");
    let whole = text.find('.').unwrap_or(text.len());
    let mut grouped = String::new();
    for (place, digit) in text.char_indices() {
        let follows_digit = grouped.ends_with(|before: char| before.is_ascii_digit());
        if place < whole && follows_digit && (whole - place).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

#[cfg(test)]
mod tests;
