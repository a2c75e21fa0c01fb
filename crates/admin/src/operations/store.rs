//! Compacts the store, takes snapshots of it, and changes its replicated settings.

use mainstay_api::{AllSettings, ErrorCode, SettingsChange, SnapshotTaken};
use mainstay_kv::{QueryError, Refusal, Settings, Store};
use mainstay_service::{QUOTA_BYTES_MIN, ServiceError, WriteResult};

use super::{Form, FormField, form_value};
use crate::{node::Call, problem::Problem};

pub(super) const FORMS: &[Form] = &[
    Form {
        name: "compact",
        title: "Compact the history",
        effect: "Drops earlier revisions.",
        field: |authorized| FormField::Number(authorized.store(Store::revision)),
        command_line: |_authorized, revision| format!("mainstay compact {revision}"),
        submit: |call, revision| Box::pin(submit_compaction(call, revision)),
    },
    Form {
        name: "read_only",
        title: "Switch read-only mode",
        effect: "While it is on, writes are refused.",
        field: |authorized| {
            let wanted = !authorized.store(|store| store.settings().read_only);
            FormField::Choice(vec![(wanted.to_string(), on_or_off(wanted).to_owned())])
        },
        command_line: |_authorized, wanted| {
            format!("mainstay read-only {}", on_or_off(wanted == "true"))
        },
        submit: |call, wanted| Box::pin(submit_read_only(call, wanted)),
    },
];

async fn submit_compaction(call: Call, revision: &str) -> Result<String, Problem> {
    let dry_run = call.context.dry_run;
    let oldest = compact(call, form_value("compact", revision)?).await?.outcome;
    Ok(if dry_run {
        format!(
            "Revisions before {oldest} could no longer be read or watched; every key keeps its \
             present value"
        )
    } else {
        format!("The history begins at revision {oldest}")
    })
}

async fn submit_read_only(call: Call, wanted: &str) -> Result<String, Problem> {
    let (read_only, dry_run) = (form_value("read_only", wanted)?, call.context.dry_run);
    configure(call, SettingsChange { read_only: Some(read_only), ..Default::default() }, None)
        .await?;
    Ok(match (dry_run, read_only) {
        (true, true) => {
            "Writes would be refused; reads, watches and renewals of leases go on".into()
        }
        (true, false) => "Writes would be accepted again".into(),
        (false, _) => format!("Read-only mode is {}", on_or_off(read_only)),
    })
}

const fn on_or_off(is_on: bool) -> &'static str {
    if is_on { "on" } else { "off" }
}

/// Removes the versions of keys before `revision`; returns the oldest revision that stays readable.
///
/// # Errors
/// The user is no administrator, that revision is not readable, or the cluster refuses writes.
pub async fn compact(call: Call, revision: u64) -> Result<WriteResult<u64>, Problem> {
    call.node.service.compact(&call.context, revision).await.map_err(not_compacted)
}

/// The error for a revision that is already compacted. The one for reads would suggest the lowest
/// readable revision, which makes no sense here.
fn not_compacted(error: ServiceError) -> Problem {
    let (ServiceError::Refused(Refusal::Query(query))
    | ServiceError::RefusedBefore(Refusal::Query(query))) = &error
    else {
        return error.into();
    };
    let QueryError::Compacted { compact_revision, .. } = query else { return error.into() };
    let detail = match compact_revision {
        0 => "there is nothing below revision 0; nothing was done".to_owned(),
        _ => format!(
            "everything below revision {compact_revision} is compacted already; nothing was done"
        ),
    };
    Problem::compacted(*compact_revision, "Compacted already", detail)
}

/// Takes a snapshot of this node.
///
/// # Errors
/// The user is no administrator, or the snapshot cannot be written.
pub async fn take_snapshot(call: Call) -> Result<SnapshotTaken, Problem> {
    Ok(SnapshotTaken { index: call.node.service.snapshot(&call.context).await? })
}

/// Changes some settings, and returns all. `format` is that of settings which are sent back as they came.
///
/// # Errors
/// The user is no administrator, a setting is invalid, or the cluster refuses writes.
pub async fn configure(
    call: Call,
    change: SettingsChange,
    format: Option<u64>,
) -> Result<(WriteResult<()>, AllSettings), Problem> {
    let (Call { node, context }, authorized) = (&call, call.admit_user("configure").await?);
    let settings = authorized.store(|store| store.settings().clone());
    // Settings that were saved before an upgrade have a lower one.
    if format.is_some_and(|format| format > settings.format || change == SettingsChange::default())
    {
        let detail = "the field format cannot be changed: the cluster raises it when all members \
            are upgraded; nothing was changed";
        return Err(Problem::bad_request(ErrorCode::MalformedJson, detail));
    }
    // Only a new quota is checked: older versions accepted smaller ones, and the other settings
    // must remain changeable.
    if let Some(quota_bytes) = change.quota_bytes
        && quota_bytes < QUOTA_BYTES_MIN
        && quota_bytes != settings.quota_bytes
    {
        let detail = format!(
            "the setting quota_bytes cannot be {quota_bytes}: it is at least {QUOTA_BYTES_MIN}, what \
             one full transaction takes; nothing was changed"
        );
        return Err(Problem::bad_request(ErrorCode::BadSetting, detail));
    }
    let written = node.service.configure(context, change.values()).await?;
    // A follower may not have applied the change yet.
    let mut settings = Settings::clone(&node.service.settings());
    change.apply(&mut settings);
    Ok((written, AllSettings(settings)))
}
