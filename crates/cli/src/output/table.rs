//! Tables for people. Columns are as wide as their content; lines are cut to the width of a
//! terminal.

use std::fmt::Display;

use bytesize::ByteSize;
use comfy_table::{ColumnConstraint, Row, Width, presets::NOTHING};
use mainstay_api::{Unit, Value};

use crate::output::{
    Output,
    format::{legible_line, show_ms, show_time, show_write_time},
};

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
pub(crate) struct Table {
    head: Vec<String>,
    rows: Vec<Vec<String>>,
    /// Whether the last column is never cut.
    has_whole_last_column: bool,
}

/// A table with a row for each of its items, which gets one column after the other.
pub(crate) struct Columns<T> {
    items: Vec<T>,
    table: Table,
}

impl<T: Copy> Columns<T> {
    /// Adds a column that shows the `cell` of each item.
    pub(crate) fn column<C: Display>(mut self, title: &str, cell: impl Fn(T) -> C) -> Self {
        self.table.head.push(title.to_owned());
        for (row, item) in self.table.rows.iter_mut().zip(&self.items) {
            row.push(legible_line(&cell(*item).to_string()));
        }
        self
    }

    pub(crate) fn table(self) -> Table {
        self.table
    }
}

impl Table {
    pub(crate) fn new(head: &[&str]) -> Self {
        let head = head.iter().map(|&name| name.to_owned()).collect();
        Self { head, rows: Vec::new(), has_whole_last_column: false }
    }

    /// Begins a table with a row for each item.
    pub(crate) fn of<T>(items: impl IntoIterator<Item = T>) -> Columns<T> {
        let items: Vec<T> = items.into_iter().collect();
        let table = Self { rows: vec![Vec::new(); items.len()], ..Self::new(&[]) };
        Columns { items, table }
    }

    /// A table of one row, from its titles and cells.
    pub(crate) fn of_row<const N: usize>(cells: [(&str, &dyn Display); N]) -> Self {
        let mut table = Self::new(&cells.map(|(title, _cell)| title));
        table.row(cells.map(|(_title, cell)| cell.to_string()));
        table
    }

    /// Lets lines grow as long as their last cell needs, for reasons and advice.
    pub(crate) fn with_whole_last_column(self) -> Self {
        Self { has_whole_last_column: true, ..self }
    }

    /// Adds a row, which must have as many cells as the head. Line breaks and control characters in
    /// a cell are escaped.
    pub(crate) fn row(&mut self, cells: impl IntoIterator<Item = String>) {
        let row: Vec<_> = cells.into_iter().map(|cell| legible_line(&cell)).collect();
        debug_assert_eq!(row.len(), self.head.len(), "as long as the head");
        self.rows.push(row);
    }

    /// The table for `--output table`; otherwise its rows, whole and with tabs between the cells.
    pub(crate) fn show(self, output: Output) -> String {
        match output {
            Output::Table => self.render(),
            Output::Simple | Output::Json => {
                self.rows.iter().map(|row| row.join("\t") + "\n").collect()
            }
        }
    }

    /// The same for one of several tables of a command: with tabs, each row begins with `kind`.
    pub(crate) fn show_as(self, kind: &str, output: Output) -> String {
        match output {
            Output::Table => self.render() + "\n",
            Output::Simple | Output::Json => {
                self.show(output).lines().map(|row| format!("{kind}\t{row}\n")).collect()
            }
        }
    }

    /// The table as text. As long as it is too wide, its widest column is shortened.
    pub(crate) fn render(self) -> String {
        let mut table = comfy_table::Table::new();
        // No cell has a line break, so long ones are cut between characters and not between words.
        table.load_style(NOTHING).set_delimiter('\n').set_truncation_indicator("…");
        table.set_header(one_line(&self.head));
        for row in &self.rows {
            table.add_row(one_line(row.iter().map(|cell| cut(cell, CELL_CHARS_MAX))));
        }
        let mut widths = table.column_max_content_widths();
        let shrinkable = widths.len() - usize::from(self.has_whole_last_column);
        let shrinkable = &mut widths[..shrinkable];
        let padded = |widths: &[u16]| widths.iter().map(|it| usize::from(it + GAP)).sum::<usize>();
        while padded(shrinkable) > WIDTH_MAX + usize::from(GAP)
            && let Some(widest) = shrinkable.iter_mut().max().filter(|widest| **widest > COLUMN_MIN)
        {
            *widest -= 1;
        }
        for (column, width) in table.column_iter_mut().zip(widths) {
            column.set_padding((0, GAP));
            column.set_constraint(ColumnConstraint::Absolute(Width::Fixed(width + GAP)));
        }
        table.trim_fmt() + "\n"
    }
}

impl From<mainstay_admin::Table> for Table {
    fn from(report: mainstay_admin::Table) -> Self {
        let head = report.columns.iter().map(|column| column.title.to_uppercase()).collect();
        let mut table = Self { head, rows: Vec::new(), has_whole_last_column: true };
        for at in 0..report.height() {
            table.row(report.columns.iter().map(|column| {
                match (&column.cells[at].0, column.unit) {
                    (Value::Whole(ms), Unit::Time) => show_time(*ms),
                    (Value::Whole(ms), Unit::WriteTime) => show_write_time(*ms),
                    (Value::Whole(ms), Unit::Duration) => show_ms(*ms),
                    (Value::Whole(bytes), Unit::Bytes) => ByteSize(*bytes).to_string(),
                    (value, unit) => value.plain(unit),
                }
            }));
        }
        table
    }
}

/// A flag as a cell.
pub(crate) const fn yes_or_no(is_set: bool) -> &'static str {
    if is_set { "yes" } else { "no" }
}

/// A value that may be missing as a cell.
pub(crate) fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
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
    fn simple_output_has_whole_cells_between_tabs_and_no_head() {
        let table = || {
            let mut table = Table::new(&["NAME", "WHY"]);
            table.row(["a\tb".to_owned(), "w".repeat(500)]);
            table
        };
        let row = format!("a\\tb\t{}\n", "w".repeat(500));
        assert_eq!(table().show(Output::Simple), row);
        assert_eq!(table().show_as("refusal", Output::Simple), format!("refusal\t{row}"));
    }

    #[test]
    fn a_reason_in_the_last_column_is_not_cut() {
        let mut table = Table::new(&["NAME", "WHY"]).with_whole_last_column();
        table.row(["n1".to_owned(), "w".repeat(200)]);
        assert_eq!(table.render(), format!("NAME  WHY\nn1    {}\n", "w".repeat(200)));
    }

    #[test]
    fn a_table_of_items_has_its_head_without_items_and_escapes_its_cells() {
        let table = |items: &[(&str, Option<u8>)]| {
            Table::of(items).column("NAME", |it| it.0).column("LAG", |it| or_dash(it.1)).table()
        };
        assert_eq!(table(&[]).render(), Table::new(&["NAME", "LAG"]).render());
        assert_eq!(
            table(&[("a\tb", Some(7)), ("c", None)]).show(Output::Simple),
            "a\\tb\t7\nc\t-\n"
        );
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
