//! The flags that were set, each with its value and its source.

use std::{collections::BTreeMap, time::Duration};

use super::{table::Flag, value::Value};
use crate::exit::UsageError;

/// A flag that was set.
#[derive(Debug, Clone)]
pub(super) struct Setting {
    pub(super) flag: Flag,
    pub(super) value: Value,
    /// How the operator wrote it: `--name`, `ETCD_NAME` or `name in FILE`.
    pub(super) source: String,
}

impl Setting {
    /// Parses `text` as the value of `flag`.
    pub(super) fn parse(flag: Flag, text: &str, source: String) -> Result<Self, UsageError> {
        match flag.kind.parse(text) {
            Ok(value) => Ok(Self { flag, value, source }),
            Err(why) => Err(UsageError(format!("{source} cannot be {text:?}: {why}"))),
        }
    }
}

/// The settings by the name of their flag. The translation takes out what it has honoured.
#[derive(Debug, Clone, Default)]
pub(super) struct Settings(BTreeMap<&'static str, Setting>);

impl Settings {
    /// Returns the earlier setting of the same flag.
    pub(super) fn insert(&mut self, setting: Setting) -> Option<Setting> {
        self.0.insert(setting.flag.name, setting)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Setting> {
        self.0.get(name)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Setting> {
        self.0.values()
    }

    pub(super) fn take(&mut self, name: &str) -> Option<Value> {
        self.0.remove(name).map(|setting| setting.value)
    }

    /// As in etcd, an empty string is the same as none.
    pub(super) fn take_text(&mut self, name: &str) -> Option<String> {
        self.take(name).map(|value| value.to_string()).filter(|text| !text.trim().is_empty())
    }

    /// The elements of a list with commas.
    pub(super) fn take_list(&mut self, name: &str) -> Option<Vec<String>> {
        let text = self.take_text(name)?;
        let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
        Some(parts.map(str::to_owned).collect()).filter(|list: &Vec<_>| !list.is_empty())
    }

    pub(super) fn take_bool(&mut self, name: &str) -> bool {
        self.take(name) == Some(Value::Bool(true))
    }

    pub(super) fn take_number(&mut self, name: &str) -> Option<i128> {
        match self.take(name)? {
            Value::Number(number) => Some(number),
            _ => None,
        }
    }

    pub(super) fn take_duration(&mut self, name: &str) -> Option<Duration> {
        match self.take(name)? {
            Value::Duration(duration) => Some(duration),
            _ => None,
        }
    }
}
