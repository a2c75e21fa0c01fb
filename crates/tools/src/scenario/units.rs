//! Times, percentages, sizes, bandwidths and ranges of them, as they are written in a file.

use std::{fmt, ops::RangeInclusive};

use mainstay_world::whole_ms;

/// The unit of a signed amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Milliseconds,
    Thousandths,
    Bytes,
    KilobitsPerSecond,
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
            Self::Thousandths => parse_tenths(text.strip_suffix('%')?)?,
            Self::Bytes if text.ends_with('B') => mainstay_node::parse_size(text)?,
            Self::Bytes => return None,
            Self::KilobitsPerSecond => {
                let text = text.strip_suffix("bit/s")?;
                if let Some(kilobits) = text.strip_suffix('k') {
                    kilobits.trim().parse().ok()?
                } else if let Some(megabits) = text.strip_suffix('M') {
                    parse_tenths(megabits)?.checked_mul(100)?
                } else {
                    parse_tenths(text.strip_suffix('G')?)?.checked_mul(100_000)?
                }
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
            Self::Bytes => format!("{sign}{amount}B"),
            Self::KilobitsPerSecond if amount % 1_000 == 0 => {
                format!("{sign}{}Mbit/s", amount / 1_000)
            }
            Self::KilobitsPerSecond => format!("{sign}{amount}kbit/s"),
        }
    }

    pub(crate) const fn example(self) -> &'static str {
        match self {
            Self::Milliseconds => "a time such as \"500ms\" or \"2s\"",
            Self::Thousandths => "a percentage such as \"5%\"",
            Self::Bytes => "a number of bytes such as \"1400B\"",
            Self::KilobitsPerSecond => "a bandwidth such as \"500kbit/s\" or \"2.4Mbit/s\"",
        }
    }
}

/// A number with at most one decimal place, in tenths.
fn parse_tenths(text: &str) -> Option<u64> {
    let text = text.trim();
    let (whole, tenths) = text.split_once('.').unwrap_or((text, "0"));
    let tenths = tenths.parse::<u64>().ok().filter(|_tenths| tenths.len() == 1)?;
    whole.parse::<u64>().ok()?.checked_mul(10)?.checked_add(tenths)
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

/// Writes a line of TOML for each key that has a value.
pub(crate) fn write_keys(
    out: &mut fmt::Formatter<'_>,
    keys: &[(&str, Option<String>)],
) -> fmt::Result {
    let mut set = keys.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    set.try_for_each(|(key, value)| writeln!(out, "{key} = {value}"))
}

#[cfg(test)]
mod tests {
    use mainstay_world::Rng;

    use super::*;

    #[test]
    fn sizes_and_bandwidths_need_their_units() {
        for (unit, text, amount) in [
            (Unit::KilobitsPerSecond, "2.4Mbit/s", Some(2_400)),
            (Unit::KilobitsPerSecond, "1 Gbit/s", Some(1_000_000)),
            (Unit::KilobitsPerSecond, "500kbit/s", Some(500)),
            (Unit::KilobitsPerSecond, "2MB/s", None),
            (Unit::KilobitsPerSecond, "2.45Mbit/s", None),
            (Unit::Bytes, "1400B", Some(1_400)),
            (Unit::Bytes, "4KiB", Some(4_096)),
            (Unit::Bytes, "1400", None),
        ] {
            assert_eq!(unit.parse(text), amount, "{text}");
        }
    }

    #[test]
    fn every_amount_is_read_as_it_is_shown() {
        let mut rng = Rng::derive(1, "amounts", 0);
        for unit in [Unit::Milliseconds, Unit::Thousandths, Unit::Bytes, Unit::KilobitsPerSecond] {
            for _case in 0..1_000 {
                let amount = (rng.below(10_000) * rng.pick(&[1, 10, 1_000])).cast_signed();
                assert_eq!(unit.parse(&unit.show(amount)), Some(amount), "{unit:?}");
            }
        }
    }
}
