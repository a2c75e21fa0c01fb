//! Reads typed values from the tree of a TOML file. Every error has its line.

use std::ops::RangeInclusive;

use toml::{
    Spanned,
    de::{DeTable, DeValue},
};

use crate::scenario::{error::LineError, units::Unit};

pub(crate) type Parsed<T> = Result<T, LineError>;

/// The longest time in a file: a day.
pub(crate) const MS_MAX: u64 = 24 * 3_600_000;

/// From this similarity on, a valid word is suggested for an unknown one.
const SIMILARITY_MIN: f64 = 0.75;

/// Parses the syntax of a file.
pub(crate) fn parse(text: &str) -> Parsed<DeTable<'_>> {
    DeTable::parse(text).map(Spanned::into_inner).map_err(|error| syntax_error(text, &error))
}

pub(crate) fn syntax_error(text: &str, error: &toml::de::Error) -> LineError {
    let line = line_at(text, error.span().map_or(text.len(), |span| span.start));
    LineError { line, cause: error.message().trim_end_matches('.').to_owned() }
}

fn line_at(text: &str, offset: usize) -> usize {
    text.bytes().take(offset).filter(|byte| *byte == b'\n').count() + 1
}

/// The cause for a `word` that is not one of the `valid` ones.
pub(crate) fn unknown<T: AsRef<str>>(kind: &str, word: &str, valid: &[T]) -> String {
    let valid: Vec<&str> = valid.iter().map(AsRef::as_ref).collect();
    let similarity = |other: &str| {
        let is_part = word.len() > 3 && other.contains(word);
        strsim::jaro_winkler(word, other).max(if is_part { SIMILARITY_MIN } else { 0.0 })
    };
    match valid.iter().max_by(|one, other| similarity(one).total_cmp(&similarity(other))) {
        // A short word is similar to any long one that contains its letters.
        Some(nearest)
            if similarity(nearest) >= SIMILARITY_MIN && 3 * nearest.len() >= word.len() =>
        {
            format!("unknown {kind} {word:?}; did you mean {nearest:?}?")
        }
        _ => format!("unknown {kind} {word:?}; there are {}", valid.join(", ")),
    }
}

/// The keys of a table with their values, in the order of the file.
#[derive(Default)]
pub(crate) struct Table<'a> {
    pub(crate) fields: Vec<Field<'a>>,
}

impl<'a> Table<'a> {
    pub(crate) fn of(text: &'a str, table: &'a DeTable<'a>) -> Self {
        let mut entries: Vec<_> = table.iter().collect();
        entries.sort_by_key(|(key, _value)| key.span().start);
        let fields = entries.into_iter().map(|(key, value)| Field {
            text,
            offset: key.span().start,
            key: key.get_ref(),
            value: value.get_ref(),
        });
        Self { fields: fields.collect() }
    }

    /// Refuses other keys than these.
    pub(crate) fn only(self, keys: &[&str]) -> Parsed<Self> {
        match self.fields.iter().find(|field| !keys.contains(&field.key)) {
            Some(field) => Err(field.error(unknown("key", field.key, keys))),
            None => Ok(self),
        }
    }

    pub(crate) fn get(&self, key: &str) -> Option<Field<'a>> {
        self.fields.iter().find(|field| field.key == key).copied()
    }

    /// The value of `key` if it is there.
    pub(crate) fn read<T>(
        &self,
        key: &str,
        read: impl FnOnce(Field<'a>) -> Parsed<T>,
    ) -> Parsed<Option<T>> {
        self.get(key).map(read).transpose()
    }

    /// The table `key`, which may have these keys; empty if it is not there.
    pub(crate) fn section(&self, key: &str, keys: &[&str]) -> Parsed<Self> {
        self.read(key, Field::table)?.unwrap_or_default().only(keys)
    }
}

/// A key and its value, or one item of that.
#[derive(Clone, Copy)]
pub(crate) struct Field<'a> {
    text: &'a str,
    offset: usize,
    pub(crate) key: &'a str,
    value: &'a DeValue<'a>,
}

impl<'a> Field<'a> {
    pub(crate) fn line(self) -> usize {
        line_at(self.text, self.offset)
    }

    pub(crate) fn error(self, cause: impl Into<String>) -> LineError {
        LineError { line: self.line(), cause: cause.into() }
    }

    fn must_be(self, wanted: &str) -> LineError {
        self.error(format!("{} must be {wanted}", self.key))
    }

    pub(crate) fn is_table(self) -> bool {
        self.value.is_table()
    }

    pub(crate) fn table(self) -> Parsed<Table<'a>> {
        let table = self.value.as_table().ok_or_else(|| self.must_be("a table"))?;
        Ok(Table::of(self.text, table))
    }

    /// The items of a list; any other value is one item.
    pub(crate) fn items(self) -> Parsed<Vec<Self>> {
        let Some(items) = self.value.as_array() else { return Ok(vec![self]) };
        let item = |item: &'a Spanned<DeValue<'a>>| Self {
            offset: item.span().start,
            value: item.get_ref(),
            ..self
        };
        if items.is_empty() {
            return Err(self.must_be("a list that is not empty"));
        }
        Ok(items.iter().map(item).collect())
    }

    pub(crate) fn text(self) -> Parsed<&'a str> {
        self.value.as_str().ok_or_else(|| self.must_be("a string in quotes"))
    }

    pub(crate) fn switch(self) -> Parsed<bool> {
        self.value.as_bool().ok_or_else(|| self.must_be("true or false"))
    }

    /// The choice that the value names.
    pub(crate) fn choice<T: Copy>(self, kind: &str, choices: &[(&str, T)]) -> Parsed<T> {
        let word = self.text()?;
        let found = choices.iter().find(|(name, _choice)| *name == word);
        found.map(|(_name, choice)| *choice).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _choice)| *name).collect();
            self.error(unknown(kind, word, &names))
        })
    }

    pub(crate) fn count(self, valid: RangeInclusive<u32>) -> Parsed<u32> {
        let number = self.value.as_integer();
        let number = number.and_then(|it| u32::from_str_radix(it.as_str(), it.radix()).ok());
        number.filter(|number| valid.contains(number)).ok_or_else(|| {
            self.must_be(&format!("a whole number from {} to {}", valid.start(), valid.end()))
        })
    }

    /// A number of bytes, or a size with a unit.
    pub(crate) fn size(self, valid: RangeInclusive<u32>) -> Parsed<u32> {
        let Some(text) = self.value.as_str() else { return self.count(valid) };
        let bytes = mainstay_node::parse_size(text).and_then(|bytes| u32::try_from(bytes).ok());
        bytes.filter(|bytes| valid.contains(bytes)).ok_or_else(|| {
            let (least, most) = (valid.start(), valid.end());
            self.must_be(&format!("a size such as \"4KiB\", from {least} to {most} bytes"))
        })
    }

    /// An amount with a unit, or a range of two.
    pub(crate) fn amounts(
        self,
        unit: Unit,
        valid: &RangeInclusive<i64>,
    ) -> Parsed<RangeInclusive<i64>> {
        let range = self.value.as_str().and_then(|text| unit.parse_range(text));
        let range = range.ok_or_else(|| self.must_be(unit.example()))?;
        if range.is_empty() {
            return Err(self.must_be("a range that begins with its smaller end"));
        }
        if !valid.contains(range.start()) || !valid.contains(range.end()) {
            let (least, most) = (unit.show(*valid.start()), unit.show(*valid.end()));
            return Err(self.must_be(&format!("between {least} and {most}")));
        }
        Ok(range)
    }

    /// A time in milliseconds, or a range of two.
    pub(crate) fn times(self, valid: RangeInclusive<u64>) -> Parsed<RangeInclusive<u64>> {
        let valid = valid.start().cast_signed()..=valid.end().cast_signed();
        let range = self.amounts(Unit::Milliseconds, &valid)?;
        Ok(range.start().unsigned_abs()..=range.end().unsigned_abs())
    }

    /// One time in milliseconds.
    pub(crate) fn time(self, valid: RangeInclusive<u64>) -> Parsed<u64> {
        let (first, last) = self.times(valid)?.into_inner();
        if first == last { Ok(first) } else { Err(self.must_be("one time, not a range")) }
    }
}
