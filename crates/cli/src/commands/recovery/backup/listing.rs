//! Lists the bases and the lost writes of an archive, over all its chains.

use std::io::Write as _;

use anyhow::{Context as _, ensure};
use mainstay_disaster_recovery::Archive;
use serde_json::json;

use crate::output::{
    Output,
    error_report::note,
    format::{legible_line, show_time},
    stdio::BufferedStdout,
    table::Table,
};

/// Prints the bases, the oldest first.
pub(super) async fn bases(
    archive: &Archive,
    current_chain: Option<String>,
    output: Output,
) -> anyhow::Result<()> {
    let mut table = Table::new(&["REVISION", "LAST WRITE (UTC)", "BYTES", "STATE HASH", "CHAIN"]);
    let mut screen = BufferedStdout::new();
    let history = archive.history().await?;
    for chain in &history {
        for name in chain.usable_bases().await? {
            let base = chain.base(&name).await?;
            let (revision, hash) = base.at.state.map_or((0, 0), |at| (at.revision, at.hash));
            let row = [
                revision.to_string(),
                show_time(base.at.wall_ms),
                base.bytes().to_string(),
                format!("{hash:032x}"),
                directory(chain),
            ];
            match output {
                Output::Simple => writeln!(screen, "{}", row.join("\t"))?,
                Output::Table => table.row(row),
                Output::Json => screen.json(&json!({
                    "revision": row[0],
                    "last_write_ms": base.at.wall_ms.to_string(),
                    "bytes": row[2],
                    "state_hash": row[3],
                    "chain": row[4],
                }))?,
            }
        }
    }
    if output == Output::Table {
        screen.write_all(table.render().as_bytes())?;
    }
    screen.finish()?;
    check_is_complete(archive, &history, current_chain).await
}

/// Prints the writes that former primaries reported as lost, one a line.
pub(super) async fn lost_writes(
    archive: &Archive,
    current_chain: Option<String>,
    output: Output,
) -> anyhow::Result<()> {
    let (mut screen, mut is_empty) = (BufferedStdout::new(), true);
    let history = archive.history().await?;
    for chain in &history {
        for name in chain.lost_write_reports().await? {
            is_empty = false;
            for write in String::from_utf8_lossy(&chain.lost_writes(&name).await?).lines() {
                match output {
                    Output::Json => {
                        screen.json(&json!({ "chain": directory(chain), "write": write }))?;
                    }
                    Output::Simple | Output::Table => writeln!(screen, "{}", legible_line(write))?,
                }
            }
        }
    }
    screen.finish()?;
    check_is_complete(archive, &history, current_chain).await?;
    if is_empty {
        let text = "the archive has no report of lost writes; a former primary writes its report \
            when it returns";
        note(text, output);
    }
    Ok(())
}

/// Fails if chains may follow those of `history`. `current_chain` is the one that the cluster uses.
async fn check_is_complete(
    archive: &Archive,
    history: &[Archive],
    current_chain: Option<String>,
) -> anyhow::Result<()> {
    const INCOMPLETE: &str = "the list may lack later chains; name one with --cluster to list it";
    archive.check_history_is_complete().await.context(INCOMPLETE)?;
    if let Some(current) = current_chain {
        let is_listed = history.iter().any(|chain| directory(chain) == current);
        ensure!(is_listed, "{INCOMPLETE}: nothing leads on to the cluster's chain {current}");
    }
    Ok(())
}

/// The name of a chain's directory.
fn directory(chain: &Archive) -> String {
    format!("{:016x}", chain.cluster_id())
}
