//! The ten figures at the top of the page, and their chart. Pure.

use std::fmt::Write as _;

use crate::table::{Lines, Who};

/// A row of the results that the summary shows.
struct Headline {
    part: &'static str,
    row: &'static str,
    /// Its name in the summary.
    label: &'static str,
}

const HEADLINES: [Headline; 10] = [
    Headline {
        part: "Forming and failover",
        row: "leader killed (`kill -9`), until the next write",
        label: "failover: leader killed, until the next write",
    },
    Headline {
        part: "Forming and failover",
        row: "manual bootstrap by hand, until the first server votes again",
        label: "manual bootstrap of three servers",
    },
    Headline {
        part: "Key-value store",
        row: "PUT, 64 connections, leader",
        label: "KV writes, 64 connections",
    },
    Headline {
        part: "Key-value store",
        row: "PUT, 1 connection, leader, median time",
        label: "KV write latency, 1 connection, median",
    },
    Headline {
        part: "Key-value store",
        row: "GET `default`, 64 connections, leader",
        label: "KV reads, 64 connections",
    },
    Headline {
        part: "Key-value store",
        row: "GET `consistent`, 64 connections, leader",
        label: "consistent KV reads, 64 connections",
    },
    Headline {
        part: "DNS, ten instances",
        row: "A",
        label: "DNS lookups of a service with 10 instances",
    },
    Headline {
        part: "Service discovery",
        row: "`/v1/health/service/NAME?passing`, 10 instances",
        label: "HTTP lookups of a service with 10 instances",
    },
    Headline {
        part: "Forming and failover",
        row: "memory of an idle server (RSS, largest of three)",
        label: "memory of an idle server (RSS)",
    },
    Headline {
        part: "Key-value store",
        row: "memory of a key of 128 B, at 1,000,000 keys (RSS)",
        label: "memory per key of 128 B, at 1,000,000 keys",
    },
];

/// Replaces a figure in the results, so that it stands only in the summary.
const MOVED: &str = "see summary";

/// Whose figures the summary has, with the colour of their bars.
const SYSTEMS: [(Who, &str); 3] = [
    (Who::Ours, "#2563eb"),
    (Who::Etcd, "#94a3b8"),
    (Who::Consul, "#d97706"),
];

/// Moves the headline figures out of the results, and returns their table. Rows that were not measured are left out.
pub(crate) fn take(results: &mut Lines) -> Lines {
    let column = |(who, _): &(Who, _)| results[0].iter().position(|name| name == who.name());
    let columns: Vec<usize> = SYSTEMS.iter().filter_map(column).collect();
    let pick = |label: &str, line: &[String]| -> Vec<String> {
        let figures = columns.iter().map(|column| line[*column].clone());
        [label.to_owned()].into_iter().chain(figures).collect()
    };
    let mut summary = vec![pick(&results[0][0], &results[0])];
    for Headline { part, row, label } in HEADLINES {
        let title = format!("**{part}**");
        let mut of_part = results.iter_mut().skip_while(|line| line[0] != title);
        let Some(line) = of_part.find(|line| line[0] == row) else {
            continue;
        };
        summary.push(pick(label, line));
        for column in &columns {
            if !line[*column].is_empty() {
                line[*column] = MOVED.to_owned();
            }
        }
    }
    summary
}

/// A throughput of the summary.
struct Bar<'a> {
    system: &'a str,
    colour: &'a str,
    /// As in the table: `78,283`.
    text: &'a str,
    per_second: f64,
}

fn bars<'a>(header: &'a [String], line: &'a [String]) -> Vec<Bar<'a>> {
    let bar = |(system, cell): (&'a String, &'a String)| {
        let (_, colour) = SYSTEMS.iter().find(|(who, _)| who.name() == system)?;
        let (text, _) = cell.split_once("/s")?;
        let per_second = text.replace(',', "").parse().ok()?;
        Some(Bar {
            system,
            colour,
            text,
            per_second,
        })
    };
    header.iter().zip(line).filter_map(bar).collect()
}

/// An SVG bar chart of those throughputs of the summary that were measured for several systems.
pub(crate) fn chart(summary: &Lines) -> String {
    /// Length of the longest bar in pixels.
    const LONGEST: f64 = 480.0;
    let groups = summary[1..]
        .iter()
        .map(|line| (&line[0], bars(&summary[0], line)));
    let groups: Vec<_> = groups.filter(|(_, bars)| bars.len() > 1).collect();
    let all = groups.iter().flat_map(|(_, bars)| bars);
    let most = all.map(|bar| bar.per_second).fold(1.0, f64::max);
    let (mut body, mut y) = (String::new(), 30);
    for (label, bars) in &groups {
        y += 34;
        // Writing to a string cannot fail.
        let _ = writeln!(
            body,
            r#"<text x="20" y="{y}" font-weight="bold">{label}</text>"#
        );
        for Bar {
            system,
            colour,
            text,
            per_second,
        } in bars
        {
            y += 24;
            let width = (per_second / most * LONGEST).round();
            let (top, end) = (y - 14, width + 138.0);
            let _ = writeln!(body, r#"<text x="20" y="{y}">{system}</text>"#);
            let _ = writeln!(
                body,
                r#"<rect x="130" y="{top}" width="{width}" height="18" fill="{colour}"/>"#
            );
            let _ = writeln!(body, r#"<text x="{end}" y="{y}">{text}</text>"#);
        }
    }
    let height = y + 22;
    format!(
        r##"<svg xmlns="http://www.w3.org/2000/svg" width="700" height="{height}" viewBox="0 0 700 {height}" font-family="sans-serif" font-size="14" fill="#0f172a">
<rect width="700" height="{height}" rx="6" fill="#ffffff"/>
<text x="20" y="30" font-size="16">Requests per second (higher is better)</text>
{body}</svg>
"##
    )
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::page::{CHART, path_of};
    use crate::table::{Goal, Part, lines, row, without_goals};

    /// The cells of the table in a section of the page.
    fn on_page(section: &str) -> Lines {
        let page = fs::read_to_string(path_of(section)).expect("the page");
        let (_, rest) = page
            .split_once(&format!("<!-- {section}: begin"))
            .expect(section);
        let (text, _) = rest.split_once("<!--").expect("its end");
        let rows = text
            .lines()
            .filter(|line| line.starts_with('|') && !line.starts_with("| ---"));
        let cells = |line: &str| {
            line.trim_matches('|')
                .split('|')
                .map(|cell| cell.trim().to_owned())
                .collect()
        };
        rows.map(cells).collect()
    }

    #[test]
    fn headline_figures_move_to_the_summary_and_goals_are_left_out() {
        let put = row("PUT, 64 connections, leader", "/s").ours(4000.0);
        let put = put.with(Who::Etcd, 1000.0).with(Who::Limit, 8000.0);
        let rows = vec![put.goal(Goal::AtLeast(1.0)), row("other", "ms").ours(2.0)];
        let mut results = without_goals(lines(&[Part {
            title: "Key-value store",
            rows,
        }]));
        let summary = take(&mut results);
        assert_eq!(
            summary,
            [
                ["what", "consulcluster", "etcd"],
                ["KV writes, 64 connections", "4,000/s", "1,000/s (4)"]
            ]
        );
        assert_eq!(
            results[0],
            ["what", "consulcluster", "etcd", "physical limit"]
        );
        assert_eq!(results[2][1..], [MOVED, MOVED, "8,000/s (0.50)"]);
        assert_eq!(results[3], ["other", "2 ms", "", ""]);
        let chart = chart(&summary);
        assert!(
            chart.contains(r#"width="480""#) && chart.contains(r#"width="120""#),
            "{chart}"
        );
    }

    #[test]
    fn the_page_has_every_headline() {
        assert_eq!(take(&mut on_page("make bench")).len(), HEADLINES.len() + 1);
        assert_eq!(on_page(crate::SUMMARY).len(), HEADLINES.len() + 1);
    }

    #[test]
    fn the_chart_shows_the_figures_of_the_page() {
        let wanted = chart(&on_page(crate::SUMMARY));
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(CHART, &wanted).expect("written");
        }
        let found = fs::read_to_string(CHART).unwrap_or_default();
        assert!(
            found == wanted,
            "{CHART} is stale: run this test with UPDATE_GOLDEN=1"
        );
    }
}
