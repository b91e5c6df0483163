//! Tables in Consul's format: left-aligned columns, two spaces apart, without trailing spaces. Pure.

use std::borrow::Cow;

use super::colour::{Palette, Tone};
use super::escape;

/// A cell with the tone of its text.
pub type Cell = (Tone, String);

/// Formats rows as lines. Rows may have fewer cells than others.
pub fn print(rows: &[Vec<String>]) -> String {
    print_apart(rows, 2)
}

/// Formats rows as lines with `gap` spaces between columns.
pub fn print_apart(rows: &[Vec<String>], gap: usize) -> String {
    let rows = rows.iter().map(|row| {
        let cells = row.iter().map(|cell| (Tone::Normal, escape::line(cell)));
        cells.collect()
    });
    align(&rows.collect::<Vec<_>>(), gap, Palette::Plain)
}

/// Formats rows as [`print()`] does, with each cell in the colour of its tone.
pub fn paint(rows: &[Vec<Cell>], palette: Palette) -> String {
    let rows = rows.iter().map(|row| {
        let cells = row.iter().map(|(tone, cell)| (*tone, escape::line(cell)));
        cells.collect()
    });
    align(&rows.collect::<Vec<_>>(), 2, palette)
}

fn align(rows: &[Vec<(Tone, Cow<'_, str>)>], gap: usize, palette: Palette) -> String {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns)
        .map(|i| {
            rows.iter()
                .filter_map(|row| row.get(i))
                .map(|(_, cell)| width(cell))
                .max()
                .unwrap_or(0)
        })
        .collect();
    let mut text = String::new();
    for row in rows {
        let mut line = String::new();
        for (i, (tone, cell)) in row.iter().enumerate() {
            line.push_str(&palette.paint(*tone, cell));
            if i + 1 < row.len() {
                let padding = widths[i] - width(cell) + gap;
                line.extend(std::iter::repeat_n(' ', padding));
            }
        }
        text.push_str(line.trim_end());
        text.push('\n');
    }
    text
}

fn width(cell: &str) -> usize {
    cell.chars().count()
}

/// A row from string slices.
pub fn row<const N: usize>(cells: [&str; N]) -> Vec<String> {
    cells.map(str::to_owned).to_vec()
}

/// A row whose cells all have one tone.
pub fn toned<const N: usize>(tone: Tone, cells: [&str; N]) -> Vec<Cell> {
    cells.map(|cell| (tone, cell.to_owned())).to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_two_spaces_apart() {
        let rows = [
            row(["Node", "ID", "Voter"]),
            row(["é", "long-id", "true"]),
            row(["abcdef", "", ""]),
        ];
        assert_eq!(
            print(&rows),
            "Node    ID       Voter\né       long-id  true\nabcdef\n"
        );
        let rows = [row(["a\nb", "c"]), row(["\u{1b}[2J", "d"])];
        assert_eq!(print(&rows), "a\\nb       c\n\\u{1b}[2J  d\n");
        assert_eq!(print(&[]), "");
    }

    #[test]
    fn coloured_table_is_aligned_and_escaped_like_a_plain_one() {
        let rows = [
            toned(Tone::Good, ["a", "\u{1b}"]),
            toned(Tone::Normal, ["abc", "d"]),
        ];
        assert_eq!(
            paint(&rows, Palette::Ansi),
            "\x1b[32ma\x1b[0m    \x1b[32m\\u{1b}\x1b[0m\nabc  d\n"
        );
        assert_eq!(paint(&rows, Palette::Plain), "a    \\u{1b}\nabc  d\n");
    }
}
