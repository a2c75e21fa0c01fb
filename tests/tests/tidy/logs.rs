//! Checks that the log lines which operators read contain no `Debug` output.

use crate::tidy::{read, relative, sources};

/// The arguments of each `info!`, `warn!` and `error!` in `text`.
fn log_calls(text: &str) -> impl Iterator<Item = &str> {
    let starts =
        ["info!(", "warn!(", "error!("].into_iter().flat_map(|name| text.split(name).skip(1));
    starts.map(|rest| {
        let mut depth = 1;
        let is_end = |character| {
            depth += i32::from(character == '(') - i32::from(character == ')');
            depth == 0
        };
        rest.split(is_end).next().unwrap_or(rest)
    })
}

/// Whether a field of the call is written `?value`.
fn has_debug_field(call: &str) -> bool {
    let mut code = call.split('"').step_by(2);
    code.any(|code| code.split_whitespace().any(|word| word.starts_with('?') && word.len() > 1))
}

#[test]
fn no_field_of_a_log_line_is_in_debug_form() {
    let sample = "info!(last = ?log.last, \"a (b)\"); warn!(n = f(x)?, \"is it ?x\");";
    assert_eq!(log_calls(sample).map(has_debug_field).collect::<Vec<_>>(), [true, false]);
    let mut found = Vec::new();
    for path in sources().filter(|path| relative(path).starts_with("crates/")) {
        let text = read(&path);
        let calls = log_calls(&text).filter(|call| has_debug_field(call));
        found.extend(calls.map(|call| format!("{}: {call}", relative(&path))));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}
