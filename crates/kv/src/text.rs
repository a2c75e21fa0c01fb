//! Describes keys and commands in words, for responses, the audit log and reports.
//!
//! No description contains a password or another secret.

use crate::{
    KeyRange, RangeEnd, SettingValues,
    auth::{AuthCommand, KeyAccess, Permission},
};

/// The bytes of a key that are shown; `...` stands for the rest.
const SHOWN_BYTES_MAX: usize = 200;

/// The most items that a list names.
const LISTED_MAX: usize = 10;

/// `bytes` in single quotes. Control characters and bytes that are not UTF-8 are written as `\xNN`.
#[must_use]
pub fn quoted(bytes: &[u8]) -> String {
    let (shown, rest) = bytes.split_at(bytes.len().min(SHOWN_BYTES_MAX));
    let mut text = String::from("'");
    let escape = |text: &mut String, bytes: &[u8]| {
        text.extend(bytes.iter().map(|byte| format!("\\x{byte:02x}")));
    };
    for chunk in shown.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\'' | '\\' => text.extend(['\\', character]),
                _ if character.is_control() => {
                    escape(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes());
                }
                _ => text.push(character),
            }
        }
        escape(&mut text, chunk.invalid());
    }
    text + if rest.is_empty() { "'" } else { "'..." }
}

/// The keys of a range, such as `the keys with the prefix 'app/'`.
#[must_use]
pub fn keys(range: &KeyRange) -> String {
    let start = quoted(&range.start);
    match &range.end {
        RangeEnd::Single => format!("the key {start}"),
        RangeEnd::Unbounded if matches!(range.start[..], [] | [0]) => "all keys".to_owned(),
        _ if *range == KeyRange::prefix(range.start.clone()) => {
            format!("the keys with the prefix {start}")
        }
        RangeEnd::Before(end) => format!("the keys from {start} to just before {}", quoted(end)),
        RangeEnd::Unbounded => format!("all keys from {start} on"),
    }
}

/// The first few `items`, separated by commas, and the number of the others.
#[must_use]
pub fn list(mut items: impl Iterator<Item = String>) -> String {
    let named = items.by_ref().take(LISTED_MAX).collect::<Vec<_>>().join(", ");
    match items.count() {
        0 => named,
        more => format!("{named}, and {more} more"),
    }
}

/// What a change of users, roles or permissions does, such as `add the role 'app'`.
#[must_use]
pub fn auth_change(command: &AuthCommand) -> String {
    let user = |name: &str| format!("the user {}", quoted(name.as_bytes()));
    let role = |name: &str| format!("the role {}", quoted(name.as_bytes()));
    match command {
        AuthCommand::Enable { .. } => "enable authentication".to_owned(),
        AuthCommand::Disable => "disable authentication".to_owned(),
        AuthCommand::AddUser { name, password: Some(_) } => format!("add {}", user(name)),
        AuthCommand::AddUser { name, .. } => format!("add {} without a password", user(name)),
        AuthCommand::DeleteUser { name } => format!("delete {}", user(name)),
        AuthCommand::ChangePassword { name, .. } => {
            format!("change the password of {}", user(name))
        }
        AuthCommand::GrantRole { user: to, role: name } => {
            format!("grant {} to {}", role(name), user(to))
        }
        AuthCommand::RevokeRole { user: from, role: name } => {
            format!("revoke {} from {}", role(name), user(from))
        }
        AuthCommand::AddRole { name } => format!("add {}", role(name)),
        AuthCommand::DeleteRole { name } => format!("delete {}", role(name)),
        AuthCommand::GrantPermission { role: name, permission: Permission { range, access } } => {
            let verb = match access {
                KeyAccess::Read => "read",
                KeyAccess::Write => "write",
                KeyAccess::ReadWrite => "read and write",
            };
            format!("allow {} to {verb} {}", role(name), keys(range))
        }
        AuthCommand::RevokePermission { role: name, range } => {
            format!("revoke the permission of {} for {}", role(name), keys(range))
        }
        AuthCommand::LimitRole { role: name, limits } => {
            let limits = limits.iter().map(|(limit, value)| match value {
                Some(value) => format!("{}={value}", limit.name()),
                None => format!("{}=off", limit.name()),
            });
            format!("limit {} to {}", role(name), list(limits))
        }
        AuthCommand::SetProtection(settings) => {
            let settings = settings
                .iter()
                .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("default")));
            format!("store the protection settings {}", list(settings))
        }
    }
}

/// Settings as `NAME=VALUE`, separated by spaces.
#[must_use]
pub fn settings(values: &SettingValues) -> String {
    let assignments = values.iter().map(|(name, value)| match name.as_str() {
        "autopilot" | "read_only" => format!("{name}={}", *value != 0),
        _ => format!("{name}={value}"),
    });
    assignments.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::Settings;

    #[test]
    fn text_stays_readable_and_other_bytes_are_escaped() {
        assert_eq!(quoted("größe/it's".as_bytes()), r"'größe/it\'s'");
        assert_eq!(quoted(b"j\x9a\x7f\n\\"), r"'j\x9a\x7f\x0a\\'");
        assert!(quoted(&[b'a'; 201]).ends_with("a'..."));
    }

    #[test]
    fn every_kind_of_range_is_described_in_words() {
        let key = |text: &'static str| Bytes::from_static(text.as_bytes());
        let from_a = |end| KeyRange { start: key("a"), end };
        for (range, wanted) in [
            (KeyRange::key(key("a")), "the key 'a'"),
            (KeyRange::prefix(key("app/")), "the keys with the prefix 'app/'"),
            (KeyRange::all(), "all keys"),
            (from_a(RangeEnd::Before(key("c"))), "the keys from 'a' to just before 'c'"),
            (from_a(RangeEnd::Unbounded), "all keys from 'a' on"),
        ] {
            assert_eq!(keys(&range), wanted);
        }
    }

    #[test]
    fn all_settings_are_listed_under_the_names_by_which_they_are_changed() {
        let defaults = Settings::default();
        assert_eq!(defaults.with(&defaults.values()), Ok(defaults.clone()));
        let text = settings(&defaults.values());
        assert!(text.starts_with("autopilot=true ") && text.contains(" heartbeat_ms="), "{text}");
    }
}
