//! Decides which environment variables apply to a command line.
//!
//! clap treats a variable like a flag. An empty variable, which templates produce for unset values,
//! would be an empty value; an invalid one would cause an error although the flag on the command
//! line overrides it; and one could conflict with a flag that was given. This module therefore
//! removes such variables from the parser's definition before parsing: a variable applies only if
//! it is not empty and the command line neither sets nor excludes its flag. The exceptions are
//! the [guards of a write](GUARDS), whose empty value is an error.

use clap::{Arg, ArgAction, Command, Id, builder::BoolishValueParser};

use super::FOREIGN_FLAGS;

/// The variables whose empty value would make a write unconditional or permanent, or send it to another
/// cluster.
const GUARDS: [&str; 5] = [
    "MAINSTAY_IF",
    "MAINSTAY_IF_MATCH",
    "MAINSTAY_IF_LOCK",
    "MAINSTAY_LEASE",
    "MAINSTAY_ENDPOINTS",
];

/// Removes from `all` the variables that do not apply. `words` is the command line, beginning with
/// the program's name.
pub(super) fn with_applicable_variables(all: Command, words: &[String]) -> Command {
    // Words after `--` are not flags.
    let end = words.iter().position(|word| word == "--").unwrap_or(words.len());
    let words = &words[..end.min(words.len() - words_of_child(&all, words))];
    let command = command_of(&all, words);
    let foreign = FOREIGN_FLAGS.iter().find(|(name, _flags)| Some(*name) == command);
    let foreign = foreign.map_or(&[][..], |(_name, flags)| *flags);
    of_command(all, words, foreign)
}

/// How many of the last `words` belong to the program that a command such as `lock` runs.
fn words_of_child(all: &Command, words: &[String]) -> usize {
    let count = || {
        let command = all.find_subcommand(command_of(all, words)?)?;
        let child = command.get_arguments().find(|argument| argument.is_trailing_var_arg_set())?;
        let matches = all.clone().ignore_errors(true).try_get_matches_from(words).ok()?;
        Some(matches.subcommand()?.1.get_raw(child.get_id().as_str())?.len())
    };
    count().unwrap_or(0)
}

/// The same for one command and its subcommands. The variables of `foreign` flags, which the
/// command does not support, are removed too.
fn of_command(command: Command, words: &[String], foreign: &[&str]) -> Command {
    let given: Vec<&Arg> =
        command.get_arguments().filter(|argument| is_given(argument, words)).collect();
    let excludes = |one: &Arg, other: &Arg| {
        command.get_arg_conflicts_with(one).iter().any(|arg| arg.get_id() == other.get_id())
    };
    let passed_over: Vec<Id> = command
        .get_arguments()
        .filter(|argument| {
            is_blank(argument)
                || foreign.contains(&argument.get_id().as_str())
                || given.iter().any(|given| {
                    given.get_id() == argument.get_id()
                        || excludes(argument, given)
                        || excludes(given, argument)
                })
        })
        .map(|argument| argument.get_id().clone())
        .collect();
    command
        .mut_args(|argument| {
            let is_switch = matches!(argument.get_action(), ArgAction::SetTrue);
            if passed_over.contains(argument.get_id()) {
                argument.env(None::<&'static str>)
            } else if is_switch && argument.get_env().is_some() {
                // The values 1, yes and on are accepted as well as true.
                argument.value_parser(BoolishValueParser::new())
            } else {
                argument
            }
        })
        .mut_subcommands(|inner| of_command(inner, words, foreign))
}

/// Whether the variable of `argument` is set, but empty, and so counts as not set.
fn is_blank(argument: &Arg) -> bool {
    let variable = argument.get_env().filter(|name| !GUARDS.iter().any(|guard| name == guard));
    let value = variable.and_then(std::env::var_os);
    value.is_some_and(|value| value.to_string_lossy().trim().is_empty())
}

/// Whether `words` contain the flag of `argument`.
fn is_given(argument: &Arg, words: &[String]) -> bool {
    words.iter().any(|word| is_flag(argument, word))
}

fn is_flag(argument: &Arg, word: &str) -> bool {
    if let Some(long) = word.strip_prefix("--") {
        let name = long.split('=').next().unwrap_or_default();
        return argument.get_long() == Some(name)
            || argument.get_all_aliases().is_some_and(|aliases| aliases.contains(&name));
    }
    // The value may follow a short flag without a space, as in `-ojson`.
    let short = word.strip_prefix('-').and_then(|rest| rest.chars().next());
    short.is_some() && argument.get_short() == short
}

/// The name of the command in `words`: the first word that is neither a flag nor a flag's value.
fn command_of<'a>(all: &Command, words: &'a [String]) -> Option<&'a str> {
    let mut words = words.iter().skip(1);
    while let Some(word) = words.next() {
        if !word.starts_with('-') {
            return Some(word);
        }
        let holds_value = word.contains('=') || (!word.starts_with("--") && word.len() > 2);
        let takes_value = all
            .get_arguments()
            .any(|argument| argument.get_action().takes_values() && is_flag(argument, word));
        if takes_value && !holds_value {
            words.next();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn the_command_is_found_after_flags_and_their_values() {
        let all = super::super::all_arguments();
        for (line, command) in [
            ("mainstay get dev", Some("get")),
            ("mainstay --endpoints serve get k", Some("get")),
            ("mainstay --endpoints=a -ojson serve", Some("serve")),
            ("mainstay -o json --timeout 5s recover", Some("recover")),
            ("mainstay --help", None),
        ] {
            assert_eq!(command_of(&all, &words(line)), command, "{line}");
        }
    }

    #[test]
    fn a_variable_is_ignored_if_the_command_line_sets_or_excludes_its_flag() {
        let names = |line: &str| -> Vec<String> {
            let all = with_applicable_variables(super::super::all_arguments(), &words(line));
            let get = all.find_subcommand("get").expect("get").get_arguments();
            let variables = all.get_arguments().chain(get).filter_map(Arg::get_env);
            variables.map(|name| name.to_string_lossy().into_owned()).collect()
        };
        let has = |line: &str, name: &str| names(line).iter().any(|variable| variable == name);
        assert!(has("mainstay get k", "MAINSTAY_ENDPOINTS"));
        assert!(has("mainstay get k -- --endpoints", "MAINSTAY_ENDPOINTS"));
        assert!(has("mainstay lock name etcdctl --endpoints a get k", "MAINSTAY_ENDPOINTS"));
        assert!(!has("mainstay lock name --endpoints a etcdctl get k", "MAINSTAY_ENDPOINTS"));
        assert!(!has("mainstay get k --endpoints=a", "MAINSTAY_ENDPOINTS"));
        assert!(!has("mainstay get k -ojson", "MAINSTAY_OUTPUT"));
        assert!(has("mainstay get k --raw", "MAINSTAY_REVISION"));
        for opposite in ["MAINSTAY_PREFIX", "MAINSTAY_HEX", "MAINSTAY_BASE64"] {
            assert!(!has("mainstay get k --raw", opposite), "{opposite}");
        }
        assert!(!has("mainstay get k --base64", "MAINSTAY_HEX"));
    }

    #[test]
    fn a_command_that_refuses_a_flag_does_not_read_its_variable() {
        let all = with_applicable_variables(
            super::super::all_arguments(),
            &words("mainstay serve --name get"),
        );
        let serve = all.find_subcommand("serve").expect("serve").get_arguments();
        let read: Vec<_> = all.get_arguments().chain(serve).filter_map(Arg::get_env).collect();
        assert_eq!(read, ["MAINSTAY_CONFIG"]);
    }
}
