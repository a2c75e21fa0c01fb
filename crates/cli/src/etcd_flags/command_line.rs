//! Parses etcd's command line, which has the syntax of Go's package `flag`, and its variables.

use std::ffi::OsString;

use super::{
    settings::{Setting, Settings},
    table::{self, Flag},
};
use crate::exit::UsageError;

/// The prefix of etcd's variables.
const PREFIX: &str = "ETCD_";

/// etcd never reads this one, because scripts use it for the version that they install.
const VERSION_VARIABLE: &str = "ETCD_VERSION";

/// Parses the words after the program's name. `None` if they ask for the help.
///
/// A flag has one or two dashes. Its value follows `=`, or is the next word, whatever that begins
/// with; a boolean takes a value only after `=`. Of a repeated flag, the last value counts.
pub(super) fn parse(words: &[OsString]) -> Result<Option<Settings>, UsageError> {
    let mut words = words.iter().map(|word| {
        word.to_str().ok_or_else(|| UsageError(format!("the argument {word:?} is not UTF-8")))
    });
    let mut settings = Settings::default();
    while let Some(word) = words.next().transpose()? {
        if word == "--" {
            return words.next().transpose()?.map_or(Ok(Some(settings)), |word| Err(stray(word)));
        }
        let flag = word.strip_prefix("--").or_else(|| word.strip_prefix('-'));
        let flag = flag.filter(|flag| !flag.is_empty()).ok_or_else(|| stray(word))?;
        let (name, attached) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => (flag, None),
        };
        if matches!(name, "h" | "help") {
            return Ok(None);
        }
        let flag = table::find(name).ok_or_else(|| unknown(name))?;
        let text = match attached {
            Some(text) => text,
            None if flag.kind.takes_next_word() => {
                words.next().ok_or_else(|| UsageError(format!("--{name} needs a value")))??
            }
            None => "true",
        };
        settings.insert(Setting::parse(flag, text, format!("--{name}"))?);
    }
    Ok(Some(settings))
}

fn unknown(name: &str) -> UsageError {
    let hint = match table::suggestion(name) {
        Some(nearest) => format!("did you mean --{nearest}?"),
        None => {
            "--help lists the flags, and Mainstay's own options are set as MAINSTAY_* variables"
                .to_owned()
        }
    };
    UsageError(format!("etcd 3.4 to 3.7 has no flag --{}; {hint}", name.escape_debug()))
}

fn stray(word: &str) -> UsageError {
    let hint = match word {
        "gateway" | "grpc-proxy" => "Mainstay has no proxy, so keep etcd's program for that",
        "true" | "false" => "the value of a boolean follows an equals sign, as in --debug=false",
        _ => "all arguments of etcd are flags, and Mainstay's commands need the name mainstay",
    };
    UsageError(format!("{word:?} is not a flag; {hint}"))
}

/// The variables that begin with `ETCD_` and are not empty, each with its flag if it has one.
pub(super) fn variables(
    environment: &[(OsString, OsString)],
) -> impl Iterator<Item = (&str, Option<Flag>, &OsString)> {
    environment.iter().filter(|(_name, value)| !value.is_empty()).filter_map(|(name, value)| {
        let name = name.to_str()?;
        let rest = name.strip_prefix(PREFIX)?;
        let is_read = name != VERSION_VARIABLE && rest == rest.to_ascii_uppercase();
        let flag = table::find(&rest.to_ascii_lowercase().replace('_', "-"));
        Some((name, flag.filter(|_flag| is_read), value))
    })
}

/// The setting that a variable makes.
pub(super) fn of_variable(name: &str, flag: Flag, value: &OsString) -> Result<Setting, UsageError> {
    let text = value.to_str().ok_or_else(|| UsageError(format!("{name} is not UTF-8")))?;
    Setting::parse(flag, text, name.to_owned())
}

/// Adds the variables to the flags. As in etcd, a variable beside its flag is an error, and one
/// without a flag a warning. That never shows the value: launchers keep passwords in such variables.
pub(super) fn add_variables(
    settings: &mut Settings,
    environment: &[(OsString, OsString)],
    warnings: &mut Vec<String>,
) -> Result<(), UsageError> {
    let mut foreign = Vec::new();
    for (name, flag, value) in variables(environment) {
        let Some(flag) = flag else {
            let nearest = table::suggestion(&name[PREFIX.len()..]);
            foreign.push((name, nearest.filter(|_flag| name != VERSION_VARIABLE)));
            continue;
        };
        let setting = of_variable(name, flag, value)?;
        // Two variables for one flag are its names with and without `EXPERIMENTAL`.
        let conflicts =
            |earlier: &&Setting| earlier.source.starts_with('-') || earlier.value != setting.value;
        if let Some(earlier) = settings.get(flag.name).filter(conflicts) {
            let other = &earlier.source;
            return Err(UsageError(format!("{name} and {other} are both set; remove one of them")));
        }
        settings.insert(setting);
    }
    let mut ignored = Vec::new();
    for (name, nearest) in foreign {
        let Some(flag) = nearest else {
            ignored.push(name.to_owned());
            continue;
        };
        // A variable that is one edit away from a flag that is not set is refused. Launchers keep
        // variables of their own that are further away, or that they pass on as flags.
        let meant = variable_of(flag);
        if settings.get(flag).is_none() && strsim::damerau_levenshtein(name, &meant) == 1 {
            let why = format!("{name} is no variable of etcd; write {meant}, or unset it");
            return Err(UsageError(why));
        }
        ignored.push(format!("{name} (did you mean {meant}?)"));
    }
    if !ignored.is_empty() {
        warnings.push(format!("ignored {}: etcd has no such variable", ignored.join(", ")));
    }
    Ok(())
}

fn variable_of(flag: &str) -> String {
    format!("{PREFIX}{}", flag.to_ascii_uppercase().replace('-', "_"))
}
