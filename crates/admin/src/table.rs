//! Tables without a layout: the terminal and the console only draw their cells.

use mainstay_api::{ReportPart, Unit, Value};
use mainstay_diagnosis::Severity;

/// Columns of the same length.
#[derive(Debug)]
pub struct Table {
    /// From left to right. The first one names the rows.
    pub columns: Vec<Column>,
}

/// One column with its cells.
#[derive(Debug)]
pub struct Column {
    /// Its title.
    pub title: &'static str,
    /// What it means; may be empty.
    pub help: &'static str,
    /// The unit of its values.
    pub unit: Unit,
    /// Its values from top to bottom. One that is a state has a severity.
    pub cells: Vec<(Value, Option<Severity>)>,
}

/// Makes a [`Table`] with one row for each `R`.
pub(crate) struct Rows<R> {
    rows: Vec<R>,
    columns: Vec<Column>,
}

impl Table {
    /// The number of rows.
    #[must_use]
    pub fn height(&self) -> usize {
        self.columns.first().map_or(0, |column| column.cells.len())
    }
}

impl<R> Rows<R> {
    pub(crate) fn of(rows: impl IntoIterator<Item = R>) -> Self {
        Self { rows: rows.into_iter().collect(), columns: Vec::new() }
    }

    /// Adds the columns that a part of the report declares.
    pub(crate) fn declared<P: ReportPart>(mut self, part: impl Fn(&R) -> &P) -> Self {
        let rows: Vec<_> = self.rows.iter().map(|row| part(row).values()).collect();
        for (at, field) in P::FIELDS.iter().enumerate() {
            let Some(title) = field.column else { continue };
            let cells = rows.iter().map(|values| (values[at].clone(), None)).collect();
            self.columns.push(Column { title, help: field.help, unit: field.unit, cells });
        }
        self
    }

    /// Adds a column that follows from the row.
    pub(crate) fn column<V: Into<Value>>(
        mut self,
        title: &'static str,
        unit: Unit,
        value: impl Fn(&R) -> V,
    ) -> Self {
        let cells = self.rows.iter().map(|row| (value(row).into(), None)).collect();
        self.columns.push(Column { title, help: "", unit, cells });
        self
    }

    /// Lets the first two columns change places.
    pub(crate) fn second_first(mut self) -> Self {
        self.columns.swap(0, 1);
        self
    }

    /// Makes the values of a column states.
    pub(crate) fn judged(self, title: &str, severity: impl Fn(&R) -> Option<Severity>) -> Self {
        self.changed(&[title], |row, cell| cell.1 = severity(row))
    }

    /// Hides the values of some columns in the rows where they mean nothing.
    pub(crate) fn unknown_if(self, titles: &[&str], is_unknown: impl Fn(&R) -> bool) -> Self {
        self.changed(titles, |row, cell| {
            if is_unknown(row) {
                cell.0 = Value::Unknown;
            }
        })
    }

    pub(crate) fn finish(self) -> Table {
        Table { columns: self.columns }
    }

    fn changed(
        mut self,
        titles: &[&str],
        change: impl Fn(&R, &mut (Value, Option<Severity>)),
    ) -> Self {
        for title in titles {
            let column = self.columns.iter_mut().find(|column| column.title == *title);
            let cells = &mut column.expect("the table has that column").cells;
            self.rows.iter().zip(cells).for_each(|(row, cell)| change(row, cell));
        }
        self
    }
}
