//! Tables for people. Columns are as wide as their content; lines are cut to the width of a
//! terminal.

use std::fmt::Write as _;

use crate::encoding::legible_line;

/// The maximum width of a line, in characters.
const WIDTH_MAX: usize = 100;
/// The separator between columns.
const GAP: &str = "  ";
/// Columns are not cut below this width, in characters.
const COLUMN_MIN: usize = 12;

/// A head and the rows below it.
#[derive(Debug)]
pub(crate) struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    pub(crate) fn new(head: &[&str]) -> Self {
        Self { rows: vec![head.iter().map(|cell| (*cell).to_owned()).collect()] }
    }

    /// Adds a row, which must have as many cells as the head. Line breaks and control characters in
    /// a cell are escaped.
    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(cells.len(), self.rows[0].len(), "a row is as long as the head");
        self.rows.push(cells.iter().map(|cell| legible_line(cell)).collect());
    }

    /// The table as text. As long as it is too wide, its widest column is shortened.
    pub(crate) fn render(&self) -> String {
        let width = |column: usize| {
            self.rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0)
        };
        let mut widths: Vec<_> = (0..self.rows[0].len()).map(width).collect();
        let gaps = GAP.len() * widths.len().saturating_sub(1);
        while gaps + widths.iter().sum::<usize>() > WIDTH_MAX {
            let Some(widest) = widths.iter_mut().max().filter(|widest| **widest > COLUMN_MIN)
            else {
                break;
            };
            *widest -= 1;
        }
        let mut text = String::new();
        for row in &self.rows {
            let mut line = String::new();
            for (cell, width) in row.iter().zip(&widths) {
                write!(line, "{:<width$}{GAP}", cut(cell, *width), width = *width)
                    .expect("a string takes all that is written");
            }
            text.push_str(line.trim_end());
            text.push('\n');
        }
        text
    }
}

/// `cell`, shortened to at most `width` characters with an ellipsis at the end.
pub(crate) fn cut(cell: &str, width: usize) -> String {
    if cell.chars().count() <= width {
        return cell.to_owned();
    }
    let mut shown: String = cell.chars().take(width.saturating_sub(1)).collect();
    shown.push('…');
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_line_up_and_lines_have_no_trailing_blanks() {
        let mut table = Table::new(&["NAME", "ROLE"]);
        table.row(["n1".to_owned(), "leader".to_owned()]);
        table.row(["longer".to_owned(), String::new()]);
        assert_eq!(table.render(), "NAME    ROLE\nn1      leader\nlonger\n");
    }

    #[test]
    fn a_cell_stays_on_its_line() {
        let mut table = Table::new(&["NAME"]);
        table.row(["a\nb\x1b[2J".to_owned()]);
        assert_eq!(table.render(), "NAME\na\\nb\\x1b[2J\n");
    }

    #[test]
    fn the_widest_column_is_shortened_until_the_line_fits() {
        let mut table = Table::new(&["KEY", "VALUE", "VERSION"]);
        table.row(["k".repeat(30), "v".repeat(500), "3".to_owned()]);
        let text = table.render();
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH_MAX), "{text}");
        assert!(text.contains(&"k".repeat(30)), "the narrower column is whole: {text}");
        assert!(text.contains("v…"));
    }

    #[test]
    fn a_cell_is_cut_between_characters_not_bytes() {
        assert_eq!(cut("äöüß", 3), "äö…");
        assert_eq!(cut("äöü", 3), "äöü");
    }
}
