//! Validates and normalizes the log filter.
//!
//! `tracing-subscriber` interprets an unknown level as the name of a crate and then logs only that
//! crate: `warning` would silence the node. So this module accepts common spellings and refuses
//! unknown words with a list of the levels.

use super::ConfigError;

const LEVELS: &str = "the levels are off, error, warn, info, debug and trace, and a crate is written \
    with one, as in info,mainstay_node=debug";

/// Crates with log lines whose names could be mistaken for a misspelt level.
const LIBRARIES: [&str; 7] = ["h2", "hyper", "openraft", "sled", "tokio", "tonic", "tower"];

/// Translates `text` into a filter for `tracing-subscriber`.
pub(super) fn log_filter(text: &str) -> Result<String, ConfigError> {
    let directives = text.split(',').map(str::trim).filter(|directive| !directive.is_empty());
    let understood: Option<Vec<_>> = directives.map(directive).collect();
    match understood {
        Some(directives) if directives.is_empty() => Ok("info".to_owned()),
        Some(directives) => Ok(directives.join(",")),
        None => Err(ConfigError::invalid("log", text, LEVELS)),
    }
}

fn directive(text: &str) -> Option<String> {
    // An equals sign inside brackets belongs to a field of a span.
    let after_span = text.rfind(']').unwrap_or(0);
    match text[after_span..].rfind('=') {
        Some(at) => {
            let (target, level_name) = text.split_at(after_span + at);
            Some(format!("{}={}", target.trim_end(), level(&level_name[1..])?))
        }
        None => level(text).or_else(|| is_target(text).then(|| text.to_owned())),
    }
}

fn level(word: &str) -> Option<String> {
    let word = word.trim().to_ascii_lowercase();
    match word.as_str() {
        "off" | "error" | "warn" | "info" | "debug" | "trace" => Some(word),
        "warning" => Some("warn".to_owned()),
        // `tracing-subscriber` accepts numeric levels, too.
        "0" | "1" | "2" | "3" | "4" | "5" => Some(word),
        _ => None,
    }
}

/// Whether a directive without a level is a crate, a module or a span.
fn is_target(word: &str) -> bool {
    word.contains(['_', ':', '[']) || word == "mainstay" || LIBRARIES.contains(&word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_spellings_of_levels_are_accepted() {
        for (text, filter) in [
            ("info", "info"),
            ("INFO ", "info"),
            ("Warning", "warn"),
            ("", "info"),
            (" , ", "info"),
            ("info, mainstay_node=DEBUG,", "info,mainstay_node=debug"),
            ("mainstay_node = debug", "mainstay_node=debug"),
            ("info,hyper", "info,hyper"),
            ("mainstay_node::join", "mainstay_node::join"),
            ("[request{id=7}]", "[request{id=7}]"),
            ("mainstay_node[request{id=7}]=Trace", "mainstay_node[request{id=7}]=trace"),
            ("off", "off"),
        ] {
            assert_eq!(log_filter(text).expect(text), filter, "{text}");
        }
    }

    #[test]
    fn other_words_are_refused_with_the_levels() {
        for text in
            ["verbose", "info,quiet", "mainstay_node=verbose", "mainstay_node=", "info;warn"]
        {
            let error = log_filter(text).expect_err(text).to_string();
            assert!(error.contains("error, warn, info, debug and trace"), "{text}: {error}");
        }
    }
}
