//! Arguments of the form `KEY=VALUE`.

use std::collections::BTreeMap;

use mainstay_client::{CallError, ErrorCode, Failure};

use crate::exit::UsageError;

/// Splits at the last `=`, because a key may name a prefix that contains one.
pub(crate) fn parse_assignment(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.rsplit_once('=').ok_or("write KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The values by key. A key with two values is an error, because one of them would be ignored.
pub(crate) fn by_key(
    assignments: &[(String, String)],
) -> Result<BTreeMap<String, String>, UsageError> {
    let mut values = BTreeMap::new();
    for (key, value) in assignments {
        if values.insert(key.clone(), value.clone()).is_some_and(|first| first != *value) {
            return Err(UsageError(format!("{key} is given twice, so nothing was changed")));
        }
    }
    Ok(values)
}

/// Removes the position from a node's complaint about the JSON that was made of assignments. The
/// user has written no JSON.
pub(crate) fn without_json_position(mut error: CallError) -> CallError {
    if error.has_code(ErrorCode::MalformedJson)
        && let Failure::Refused(problem) = &mut error.failure
        && let Some((_position, why)) = problem.detail.split_once(": ")
    {
        problem.detail = why.to_owned();
    }
    error
}
