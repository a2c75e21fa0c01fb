//! The option `protection`: the limits of a node, as `KEY=VALUE` or as a table in the file.
//!
//! The keys and their values are defined by [`Protection`].

use mainstay_service::Protection;
use toml::de::DeValue;

use super::ConfigError;

/// Applies the settings in order, so that a later one overrides an earlier one.
pub(super) fn resolve(settings: &[String]) -> Result<Protection, ConfigError> {
    let mut protection = Protection::default();
    for setting in settings.iter().filter(|setting| !setting.trim().is_empty()) {
        // Split at the last `=`: a prefix in a key may contain one, a value cannot.
        let (key, value) = setting.rsplit_once('=').ok_or_else(|| {
            ConfigError::invalid("protection", setting, "write KEY=VALUE, as in client_rate=1000")
        })?;
        protection.set(key.trim(), value.trim())?;
    }
    protection.check()?;
    Ok(protection)
}

/// The settings in `value`, which stands at the dotted `key` within the table. The error is a value of
/// the wrong type. The parser of TOML bounds the depth.
pub(super) fn flatten<'a, 'i>(
    key: &str,
    value: &'a DeValue<'i>,
) -> Result<Vec<String>, &'a DeValue<'i>> {
    match value {
        DeValue::Table(table) => {
            let dot = if key.is_empty() { "" } else { "." };
            let mut settings = Vec::new();
            for (name, value) in table {
                settings
                    .extend(flatten(&format!("{key}{dot}{}", name.get_ref()), value.get_ref())?);
            }
            Ok(settings)
        }
        DeValue::String(text) => Ok(vec![format!("{key}={text}")]),
        DeValue::Integer(number) => Ok(vec![format!("{key}={number}")]),
        other => Err(other),
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, Options};

    fn resolve(flag: &str, file: &str) -> Result<Config, crate::ConfigError> {
        let flags = Options { protection: Some(vec![flag.to_owned()]), ..Options::default() };
        Config::resolve(flags, Options::default(), Options::from_toml(file, "node.toml".as_ref())?)
    }

    #[test]
    fn a_flag_overrides_single_keys_of_the_table() {
        let file = "[protection]\nnode_rate = 9_000\nclient_rate = 5\nprefix_rate.'a=b,c/' = '7'";
        let entries = resolve("client_rate=50", file).expect("is valid").protection.entries();
        let values = ["node_rate", "client_rate", "prefix_rate.a=b,c/"].map(|key| &entries[key]);
        assert_eq!(values, ["9000", "50", "7"]);
    }

    #[test]
    fn mistakes_are_named() {
        for (flag, file, expected) in [
            ("client_rate", "", "KEY=VALUE"),
            ("clint_rate=5", "", "clint_rate"),
            ("", "protection.client_rate = true", "not a boolean"),
        ] {
            let refusal = resolve(flag, file).expect_err(expected).to_string();
            assert!(refusal.contains(expected), "{refusal}");
        }
    }
}
