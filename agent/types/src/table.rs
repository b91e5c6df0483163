//! Tables in Consul's format: left-aligned columns, two spaces apart, without trailing spaces. Pure.

use std::borrow::Cow;

use super::escape;

/// Formats rows as lines. Rows may have fewer cells than others.
pub fn print(rows: &[Vec<String>]) -> String {
    print_apart(rows, 2)
}

/// Formats rows as lines with `gap` spaces between columns.
pub fn print_apart(rows: &[Vec<String>], gap: usize) -> String {
    let rows: Vec<Vec<Cow<'_, str>>> = rows
        .iter()
        .map(|row| row.iter().map(|cell| escape::line(cell)).collect())
        .collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let widths: Vec<usize> = (0..columns)
        .map(|i| {
            rows.iter()
                .filter_map(|row| row.get(i))
                .map(|cell| width(cell))
                .max()
                .unwrap_or(0)
        })
        .collect();
    let mut text = String::new();
    for row in &rows {
        let mut line = String::new();
        for (i, cell) in row.iter().enumerate() {
            line.push_str(cell);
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
}
