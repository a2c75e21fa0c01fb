//! A percentage with up to four decimals, kept exactly.

use std::str::FromStr;

/// A share from 0 to 100 %.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Percent {
    millionths: u32,
}

impl Percent {
    pub(crate) const fn of_millionths(millionths: u32) -> Self {
        Self { millionths }
    }

    pub(crate) const fn millionths(self) -> u32 {
        self.millionths
    }

    /// From 0 to 100.
    pub fn as_f64(self) -> f64 {
        f64::from(self.millionths) / 1e4
    }

    /// From 0 to 1.
    pub fn share(self) -> f64 {
        f64::from(self.millionths) / 1e6
    }
}

impl FromStr for Percent {
    type Err = &'static str;

    /// Parses `99.95` or `99.95%`.
    fn from_str(text: &str) -> Result<Self, &'static str> {
        let number = text.trim().trim_end_matches('%').trim_end();
        let (whole, decimals) = number.split_once('.').unwrap_or((number, ""));
        let is_well_formed =
            whole.starts_with(|it: char| it.is_ascii_digit()) && decimals.len() <= 4;
        match format!("{whole}{decimals:0<4}").parse() {
            Ok(millionths @ 0..=1_000_000) if is_well_formed => Ok(Self { millionths }),
            _ => Err("it is a percentage from 0 to 100 with at most four decimals, such as 99.9"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn an_invalid_percentage_is_refused() {
        for text in ["", ".", "%", "+", "-1", "100.0001", "0.00001", "1e2", "1,5", "1.2.3", "NaN"] {
            assert!(text.parse::<Percent>().is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_formatted_percentage_round_trips(millionths in 0..=1_000_000_u32, sign in "( ?%)?") {
            let percent = Percent::of_millionths(millionths);
            prop_assert_eq!(format!("{}{sign}", percent.as_f64()).parse(), Ok(percent));
        }
    }
}
