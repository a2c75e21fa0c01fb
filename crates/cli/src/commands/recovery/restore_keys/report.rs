//! Prints what `restore-keys` would change, and what it has changed.

use mainstay_client::{KeyRestoreResult, diagnosis::text::count};
use serde_json::json;

use super::RestoreKeysArguments;
use crate::output::{
    Output,
    error_report::note,
    format::{count_irregular, escaped},
    stdio::{line, show_json},
};

/// The difference, for the user to decide on.
pub(super) fn plan(found: &KeyRestoreResult, arguments: &RestoreKeysArguments) -> String {
    let KeyRestoreResult { revision, to_write, to_delete, unchanged, leased, changes, .. } = found;
    let quoted = |prefixes: &[String]| {
        let each = prefixes.iter().map(|prefix| format!("'{}'", escaped(prefix.as_bytes())));
        each.collect::<Vec<_>>().join(" or ")
    };
    let mut prefixes = quoted(&arguments.prefix);
    if !arguments.exclude.is_empty() {
        prefixes.push_str(&format!(", but not {},", quoted(&arguments.exclude)));
    }
    let mut text = format!(
        "Keys with the prefix {prefixes} as of revision {revision}: {to_write} to write, {to_delete} \
         to delete, {unchanged} as they were\n"
    );
    for change in changes {
        let what = if change.deletes { "delete" } else { "write" };
        text.push_str(&format!("  {what}\t{}\n", escaped(&change.key)));
    }
    let more = (to_write + to_delete).saturating_sub(changes.len() as u64);
    if more > 0 {
        text.push_str(&format!("  and {more} more\n"));
    }
    if *leased > 0 {
        text.push_str(&format!(
            "left alone, because their programs write them: {} with a lease\n",
            count(*leased, "key")
        ));
    }
    text
}

/// Prints the result; `has_written` is false after a dry run, and if there was nothing to do.
pub(super) fn outcome(
    result: &KeyRestoreResult,
    has_written: bool,
    output: Output,
) -> anyhow::Result<()> {
    let skipped: Vec<_> = result.skipped.iter().map(|key| escaped(key)).collect();
    if output == Output::Json {
        return show_json(&json!({
            "revision": result.revision.to_string(),
            "to_write": result.to_write.to_string(),
            "to_delete": result.to_delete.to_string(),
            "unchanged": result.unchanged.to_string(),
            "leased": result.leased.to_string(),
            "done": result.done.to_string(),
            "overtaken": result.overtaken.to_string(),
            "skipped": skipped,
        }));
    }
    if !has_written {
        return Ok(());
    }
    let named: String = skipped.iter().map(|key| format!("  skipped\t{key}\n")).collect();
    line(&format!("{named}{} put back", count_irregular(result.done, "key was", "keys were")))?;
    if result.overtaken > 0 {
        let text = format!(
            "{} written meanwhile and skipped: repeat the command, or leave keys that programs \
             keep writing out with --exclude",
            count_irregular(result.overtaken, "key was", "keys were"),
        );
        note(&text, output);
    }
    Ok(())
}
