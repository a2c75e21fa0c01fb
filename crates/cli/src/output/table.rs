//! Tables for people. Columns are as wide as their content; lines are cut to the width of a
//! terminal.

use comfy_table::{ColumnConstraint, Row, Width, presets::NOTHING};

use crate::output::format::legible_line;

/// The maximum width of a line, in columns of a terminal.
const WIDTH_MAX: usize = 100;
/// The blanks between columns.
const GAP: u16 = 2;
/// Columns are not cut below this width.
const COLUMN_MIN: u16 = 12;
/// The characters of a cell that are laid out: enough to fill a line, also with combining marks.
const CELL_CHARS_MAX: usize = 4 * WIDTH_MAX;

/// A head and the rows below it.
#[derive(Debug)]
pub(crate) struct Table(comfy_table::Table);

impl Table {
    pub(crate) fn new(head: &[&str]) -> Self {
        let mut table = comfy_table::Table::new();
        // No cell has a line break, so long ones are cut between characters and not between words.
        table.load_style(NOTHING).set_delimiter('\n').set_truncation_indicator("…");
        table.set_header(one_line(head));
        Self(table)
    }

    /// Adds a row, which must have as many cells as the head. Line breaks and control characters in
    /// a cell are escaped.
    pub(crate) fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(Some(N), self.0.header().map(Row::cell_count), "as long as the head");
        self.0.add_row(one_line(cells.map(|cell| cut(&legible_line(&cell), CELL_CHARS_MAX))));
    }

    /// The table as text. As long as it is too wide, its widest column is shortened.
    pub(crate) fn render(mut self) -> String {
        let mut widths = self.0.column_max_content_widths();
        let padded = |widths: &[u16]| widths.iter().map(|it| usize::from(it + GAP)).sum::<usize>();
        while padded(&widths) > WIDTH_MAX + usize::from(GAP)
            && let Some(widest) = widths.iter_mut().max().filter(|widest| **widest > COLUMN_MIN)
        {
            *widest -= 1;
        }
        for (column, width) in self.0.column_iter_mut().zip(widths) {
            column.set_padding((0, GAP));
            column.set_constraint(ColumnConstraint::Absolute(Width::Fixed(width + GAP)));
        }
        self.0.trim_fmt() + "\n"
    }
}

fn one_line(cells: impl Into<Row>) -> Row {
    let mut row = cells.into();
    row.max_height(1);
    row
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
    fn wide_characters_line_up() {
        let mut table = Table::new(&["KEY", "VALUE"]);
        table.row(["日本語".to_owned(), "a".to_owned()]);
        table.row(["e\u{301}".to_owned(), "b".to_owned()]);
        assert_eq!(table.render(), "KEY     VALUE\n日本語  a\ne\u{301}       b\n");
    }

    #[test]
    fn a_long_cell_fills_its_column_and_keeps_its_blanks() {
        let mut table = Table::new(&["KEY", "VALUE"]);
        let value = " two  words".repeat(50);
        table.row(["k".to_owned(), value.clone()]);
        assert_eq!(table.render(), format!("KEY  VALUE\nk    {}…\n", &value[..94]));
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
