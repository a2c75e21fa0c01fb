//! The parsers for flags that take a size or a time, with a unit or as a plain number.

use mainstay_service::Unit;

pub(super) fn bytes(text: &str) -> Result<u64, String> {
    parse(Unit::Bytes, text)
}

pub(super) fn bytes_per_second(text: &str) -> Result<u64, String> {
    bytes(text.strip_suffix("/s").unwrap_or(text))
}

pub(super) fn milliseconds(text: &str) -> Result<u64, String> {
    parse(Unit::Milliseconds, text)
}

pub(super) fn days(text: &str) -> Result<u64, String> {
    parse(Unit::Days, text)
}

fn parse(unit: Unit, text: &str) -> Result<u64, String> {
    unit.parse(text).ok_or_else(|| format!("it is {}", unit.expected()))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::Options;

    #[test]
    fn every_size_and_time_takes_a_unit_in_the_file_and_in_its_variable() {
        let mut checked = 0;
        for name in Options::declared().map(|flag| flag.get_id().as_str()) {
            let (written, plain) = match Unit::of_name(name) {
                Some(Unit::Bytes) => ("2 MiB", 2 << 20),
                Some(Unit::Milliseconds) => ("1m30s", 90_000),
                Some(Unit::Days) => ("2w", 14),
                None => continue,
            };
            let file = |value: String| {
                Options::from_toml(&format!("{name} = {value}"), Path::new("node.toml"))
            };
            let expected = file(plain.to_string()).expect(name);
            assert_ne!(expected, Options::default(), "{name}");
            assert_eq!(file(format!("'{written}'")).expect(name), expected);
            let variable = (format!("MAINSTAY_{name}"), written.to_owned());
            assert_eq!(Options::from_environment([variable]).expect(name), expected);
            checked += 1;
        }
        assert!(checked >= 16, "{checked}");
        assert_eq!(bytes_per_second("2MiB/s"), Ok(2 << 20));
    }
}
