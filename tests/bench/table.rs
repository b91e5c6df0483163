//! The table of figures: each beside its peers' figures, the physical limit and the goal. Pure.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Share of its processor time from which the load generator may have been the limit. The table shows such shares in bold.
const BUSY: f64 = 0.9;

/// Whose figure it is, in the order of the columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Who {
    Ours,
    Etcd,
    Consul,
    /// A program that does only what the kernel and the disk cannot spare anybody.
    Limit,
}

impl Who {
    const ALL: [Self; 4] = [Self::Ours, Self::Etcd, Self::Consul, Self::Limit];

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Ours => "consulcluster",
            Self::Etcd => "etcd",
            Self::Consul => "Consul",
            Self::Limit => "physical limit",
        }
    }
}

/// What was measured of somebody, one value for each round.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Figure {
    rounds: Vec<f64>,
    /// Shares of its processor time that the load generator used, where there was one.
    generator: Vec<f64>,
}

impl Figure {
    /// A figure with the share of the load generator in each round.
    pub(crate) fn under_load(rounds: impl IntoIterator<Item = (f64, f64)>) -> Self {
        let (rounds, generator) = rounds.into_iter().unzip();
        Self { rounds, generator }
    }
}

impl From<Vec<f64>> for Figure {
    fn from(rounds: Vec<f64>) -> Self {
        Self {
            rounds,
            generator: Vec::new(),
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

/// What is wanted of this project's figure.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Goal {
    /// The largest value.
    AtMost(f64),
    /// The smallest value.
    AtLeast(f64),
    /// The largest ratio to the figure of somebody else.
    TimesAtMost(f64, Who),
    /// The smallest ratio to the figure of somebody else.
    TimesAtLeast(f64, Who),
}

/// A line of the table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Row {
    what: String,
    /// Written behind each value, such as `ms` or `/s`.
    unit: String,
    figures: BTreeMap<Who, Figure>,
    goal: Option<Goal>,
}

/// A line without figures.
pub(crate) fn row(what: impl Into<String>, unit: &str) -> Row {
    Row {
        what: what.into(),
        unit: unit.to_owned(),
        figures: BTreeMap::new(),
        goal: None,
    }
}

impl Row {
    /// Adds somebody's figure; one without values is left out.
    pub(crate) fn with(mut self, who: Who, figure: impl Into<Figure>) -> Self {
        let figure = figure.into();
        if !figure.rounds.is_empty() {
            self.figures.insert(who, figure);
        }
        self
    }

    /// Adds this project's figure.
    pub(crate) fn ours(self, figure: impl Into<Figure>) -> Self {
        self.with(Who::Ours, figure)
    }

    pub(crate) fn goal(mut self, goal: Goal) -> Self {
        self.goal = Some(goal);
        self
    }

    /// How many times the figure of `who` ours is, in each round in which both were measured.
    fn ratios(&self, who: Who) -> Vec<f64> {
        let rounds = |who| {
            self.figures
                .get(&who)
                .into_iter()
                .flat_map(|one| &one.rounds)
        };
        let pairs = rounds(Who::Ours).zip(rounds(who));
        pairs.map(|(ours, other)| ours / other).collect()
    }

    /// The median of [`Row::ratios`].
    fn ratio(&self, who: Who) -> Option<f64> {
        Some(median(self.ratios(who))).filter(|ratio| ratio.is_finite())
    }

    /// Whether the goal is met; `None` if there is none, or a figure for it is missing.
    pub(crate) fn is_met(&self) -> Option<bool> {
        Some(match self.goal? {
            Goal::AtMost(most) => median_of(self.figures.get(&Who::Ours)?) <= most,
            Goal::AtLeast(least) => median_of(self.figures.get(&Who::Ours)?) >= least,
            Goal::TimesAtMost(most, who) => self.ratio(who)? <= most,
            Goal::TimesAtLeast(least, who) => self.ratio(who)? >= least,
        })
    }

    fn cells(&self) -> Vec<String> {
        let figures = Who::ALL.iter().map(|who| {
            let Some(figure) = self.figures.get(who) else {
                return String::new();
            };
            let value = amount(median_of(figure), &self.unit);
            let is_ratio = *who == Who::Ours && self.unit == "times";
            let ratio = self.ratio(*who).filter(|_| *who != Who::Ours);
            let notes = match ratio {
                Some(ratio) => [Some(number(ratio)), spread(&self.ratios(*who))],
                None => [spread(&figure.rounds).filter(|_| is_ratio), None],
            };
            match Vec::from_iter(notes.into_iter().flatten()).join("; ") {
                notes if notes.is_empty() => value,
                notes => format!("{value} ({notes})"),
            }
        });
        let goal = match self.goal {
            None => String::new(),
            Some(Goal::AtMost(most)) => format!("at most {}", amount(most, &self.unit)),
            Some(Goal::AtLeast(least)) => format!("at least {}", amount(least, &self.unit)),
            Some(Goal::TimesAtMost(most, who)) => {
                format!("at most {} times {}", number(most), who.name())
            }
            Some(Goal::TimesAtLeast(least, who)) => {
                format!("at least {} times {}", number(least), who.name())
            }
        };
        let met = match (self.goal, self.is_met()) {
            (None, _) => "",
            (_, Some(true)) => "met",
            (_, Some(false)) => "**missed**",
            (_, None) => "not measured",
        };
        let generator = Who::ALL.iter().filter_map(|who| {
            let figure = self.figures.get(who)?;
            (!figure.generator.is_empty()).then(|| share(median(figure.generator.iter().copied())))
        });
        let generator = generator.collect::<Vec<_>>().join(", ");
        [self.what.clone()]
            .into_iter()
            .chain(figures)
            .chain([goal, met.to_owned(), generator])
            .collect()
    }
}

/// The lines about one subject.
pub(crate) struct Part {
    pub(crate) title: &'static str,
    pub(crate) rows: Vec<Row>,
}

/// The cells of a table, starting with its header.
pub(crate) type Lines = Vec<Vec<String>>;

/// The whole table in Markdown.
pub(crate) fn render(parts: &[Part]) -> String {
    markdown(lines(parts))
}

/// The cells of the table. Columns in which nothing stands are left out.
pub(crate) fn lines(parts: &[Part]) -> Lines {
    let header = ["what"]
        .into_iter()
        .chain(Who::ALL.iter().map(|who| who.name()))
        .chain(["goal", "", "load generator"]);
    let mut lines: Vec<Vec<String>> = vec![header.map(str::to_owned).collect()];
    for part in parts {
        let mut title = vec![String::new(); lines[0].len()];
        title[0] = format!("**{}**", part.title);
        lines.push(title);
        lines.extend(part.rows.iter().map(|row| row.cells()));
    }
    let is_used = |column: &usize| lines[1..].iter().any(|line| !line[*column].is_empty());
    let used: Vec<usize> = (0..lines[0].len()).filter(is_used).collect();
    for line in &mut lines {
        *line = used.iter().map(|column| line[*column].clone()).collect();
    }
    lines
}

/// Removes the goals and whether they are met: they are for developers, not for the page.
pub(crate) fn without_goals(mut lines: Lines) -> Lines {
    let is_kept: Vec<bool> = lines[0]
        .iter()
        .map(|name| !matches!(name.as_str(), "goal" | ""))
        .collect();
    for line in &mut lines {
        let mut is_kept = is_kept.iter();
        line.retain(|_| is_kept.next() == Some(&true));
    }
    lines
}

/// A table in Markdown, aligned so that it can be read in a terminal, too.
pub(crate) fn markdown(mut lines: Lines) -> String {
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
pub(crate) fn has(parts: &[Part], who: Who) -> bool {
    let mut rows = parts.iter().flat_map(|part| &part.rows);
    rows.any(|row| row.figures.contains_key(&who))
}

/// The value in the middle; of none, not a number.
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

fn share(of_generator: f64) -> String {
    let text = format!("{:.0}%", of_generator * 100.0);
    if of_generator >= BUSY {
        format!("**{text}**")
    } else {
        text
    }
}

/// A number of things, for the name of a row.
pub(crate) fn count(things: usize) -> String {
    number(things as f64)
}

/// Two or three digits that count, and commas between thousands.
fn number(value: f64) -> String {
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
