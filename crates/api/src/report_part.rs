//! Declares the parts of a node's report, so that each field is written down once.
//!
//! A field with the attribute `shown` names its [`Unit`], and where it appears besides JSON:
//! `column = "Title"` in the tables of the terminal and the console, `gauge = "name"` or
//! `counter = "name"` among the metrics. The first line of its comment is the help text of both.

/// A struct whose fields also appear in tables or metrics.
pub trait ReportPart {
    /// Those fields, in their order.
    const FIELDS: &[Field];

    /// Their values, in the same order.
    fn values(&self) -> Vec<Value>;
}

/// What is declared about a field.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// What it means, in one sentence.
    pub help: &'static str,
    /// Its unit.
    pub unit: Unit,
    /// The title of its column.
    pub column: Option<&'static str>,
    /// The name of its metric.
    pub metric: Option<&'static str>,
    /// Whether that metric is a counter; otherwise it is a gauge.
    pub is_counter: bool,
    /// Whether that metric is 0 while the value is unknown; otherwise it is missing then.
    pub is_zero_if_unknown: bool,
}

/// How a value is to be read. Metrics have times in seconds, and shares from 0 to 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unit {
    /// A text, a flag, or a number that names something, such as a revision.
    Plain,
    /// A number of things.
    Count,
    /// A size.
    Bytes,
    /// A short time in milliseconds, which is shown as such.
    Milliseconds,
    /// A time in milliseconds, which is shown in the unit that suits it.
    Duration,
    /// A point in time, in milliseconds since 1970.
    Time,
    /// The same for a write, which is shown so exactly that a restore can go to it.
    WriteTime,
    /// A share from 0 to 100.
    Percent,
}

/// The value of a field.
#[derive(Debug, Clone, PartialEq, derive_more::From)]
pub enum Value {
    /// It is not known, or there is none.
    Unknown,
    /// Yes or no.
    #[from]
    Flag(bool),
    /// A whole number that is not negative.
    #[from(u8, u32, u64)]
    Whole(u64),
    /// Any other number.
    #[from]
    Real(f64),
    /// A text.
    #[from(String, &str)]
    Text(String),
}

impl Value {
    /// As text, with the sign of `unit` unless a script would not expect one.
    #[must_use]
    pub fn plain(&self, unit: Unit) -> String {
        let sign = match unit {
            Unit::Milliseconds | Unit::Duration => " ms",
            Unit::Percent => " %",
            Unit::Plain | Unit::Count | Unit::Bytes | Unit::Time | Unit::WriteTime => "",
        };
        match self {
            Self::Flag(is_set) => if *is_set { "yes" } else { "no" }.to_owned(),
            Self::Whole(number) => format!("{number}{sign}"),
            Self::Real(count) if unit == Unit::Count => count.to_string(),
            Self::Real(number) => format!("{number:.1}{sign}"),
            Self::Text(text) if !text.is_empty() => text.clone(),
            Self::Text(_) | Self::Unknown => "-".to_owned(),
        }
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Self {
        Self::Real(number as f64)
    }
}

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Unknown, Into::into)
    }
}

impl Field {
    pub(crate) const fn new(help: &'static str, unit: Unit) -> Self {
        let help = help.trim_ascii();
        assert!(matches!(help.as_bytes(), [.., b'.']), "a field's first line must end a sentence");
        Self {
            help,
            unit,
            column: None,
            metric: None,
            is_counter: false,
            is_zero_if_unknown: false,
        }
    }

    pub(crate) const fn column(self, title: &'static str) -> Self {
        Self { column: Some(title), ..self }
    }

    pub(crate) const fn gauge(self, name: &'static str) -> Self {
        Self { metric: Some(name), ..self }
    }

    pub(crate) const fn counter(self, name: &'static str) -> Self {
        Self { is_counter: true, ..self.gauge(name) }
    }

    pub(crate) const fn zero_if_unknown(self) -> Self {
        Self { is_zero_if_unknown: true, ..self }
    }
}

/// Defines a struct as it is written, and implements [`ReportPart`] from its attributes `shown`.
macro_rules! report_part {
    (
        $(#[$attribute:meta])*
        pub struct $name:ident $(<$parameter:ident = $default:ty>)? {$(
            #[doc = $help:literal]
            $(#[doc = $more:literal])*
            $(#[shown($unit:ident $(, $setting:ident $(= $text:literal)?)+)])?
            $(#[serde($($serde:tt)*)])?
            $(#[cfg_attr($($schema:tt)*)])?
            pub $field:ident: $type:ty,
        )+}
    ) => {
        $(#[$attribute])*
        pub struct $name $(<$parameter = $default>)? {$(
            #[doc = $help]
            $(#[doc = $more])*
            $(#[serde($($serde)*)])?
            $(#[cfg_attr($($schema)*)])?
            pub $field: $type,
        )+}

        impl $(<$parameter>)? $crate::ReportPart for $name $(<$parameter>)? {
            const FIELDS: &[$crate::Field] = &[$($(
                $crate::Field::new($help, $crate::Unit::$unit)$(.$setting($($text)?))+,
            )?)+];

            fn values(&self) -> Vec<$crate::Value> {
                // `$unit` selects the fields that have the attribute.
                vec![$($(($crate::Unit::$unit, self.$field.clone()).1.into(),)?)+]
            }
        }
    };
}

pub(crate) use report_part;
