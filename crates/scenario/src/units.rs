//! Times, percentages and ranges of them, as they are written in a file.

use std::ops::RangeInclusive;

use mainstay_world::whole_ms;

/// The unit of a signed amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Milliseconds,
    Thousandths,
}

impl Unit {
    /// Parses an amount, or a range such as `1s..2s`.
    pub(crate) fn parse_range(self, text: &str) -> Option<RangeInclusive<i64>> {
        let (first, last) = text.split_once("..").unwrap_or((text, text));
        Some(self.parse(first)?..=self.parse(last)?)
    }

    fn parse(self, text: &str) -> Option<i64> {
        let text = text.trim();
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let amount = match self {
            Self::Milliseconds => {
                let time = mainstay_node::parse_duration(text)?;
                // What is shorter than the simulator's step must not become 0.
                whole_ms(time).checked_add(u64::from(time.subsec_nanos() % 1_000_000 > 0))?
            }
            Self::Thousandths => {
                let percent = text.strip_suffix('%')?.trim();
                let (whole, tenths) = percent.split_once('.').unwrap_or((percent, "0"));
                let tenths = tenths.parse::<u64>().ok().filter(|_tenths| tenths.len() == 1)?;
                whole.parse::<u64>().ok()?.checked_mul(10)?.checked_add(tenths)?
            }
        };
        Some(sign * i64::try_from(amount).ok()?)
    }

    /// The text that [`Self::parse_range`] reads.
    pub(crate) fn show_range(self, range: &RangeInclusive<i64>) -> String {
        if range.start() == range.end() {
            return self.show(*range.start());
        }
        format!("{}..{}", self.show(*range.start()), self.show(*range.end()))
    }

    pub(crate) fn show(self, amount: i64) -> String {
        let (sign, amount) = (if amount < 0 { "-" } else { "" }, amount.unsigned_abs());
        match self {
            Self::Milliseconds if amount % 1_000 == 0 => format!("{sign}{}s", amount / 1_000),
            Self::Milliseconds => format!("{sign}{amount}ms"),
            Self::Thousandths if amount % 10 == 0 => format!("{sign}{}%", amount / 10),
            Self::Thousandths => format!("{sign}{}.{}%", amount / 10, amount % 10),
        }
    }

    pub(crate) const fn example(self) -> &'static str {
        match self {
            Self::Milliseconds => "a time such as \"500ms\" or \"2s\"",
            Self::Thousandths => "a percentage such as \"5%\"",
        }
    }
}

/// A range of milliseconds as a string of TOML.
pub(crate) fn quoted_times(ms: &RangeInclusive<u64>) -> String {
    let signed = ms.start().cast_signed()..=ms.end().cast_signed();
    format!("\"{}\"", Unit::Milliseconds.show_range(&signed))
}

/// Milliseconds as a string of TOML.
pub(crate) fn quoted_time(ms: u64) -> String {
    quoted_times(&(ms..=ms))
}

/// Words as a string of TOML, or as a list if there are several.
pub(crate) fn quoted_words<T: ToString>(words: &[T]) -> String {
    let words: Vec<_> = words.iter().map(|word| toml::Value::from(word.to_string())).collect();
    match &words[..] {
        [one] => one.to_string(),
        _ => toml::Value::Array(words).to_string(),
    }
}
