//! Lists the bases of an archive.

use std::io::Write as _;

use mainstay_node::restoring::Archive;
use serde_json::json;

use crate::{encoding::show_time, output::Output, screen::Screen, table::Table};

/// Prints the bases, the oldest first.
pub(super) async fn show(archive: &Archive, output: Output) -> anyhow::Result<()> {
    let mut table = Table::new(&["REVISION", "LAST WRITE (UTC)", "BYTES", "STATE HASH"]);
    let mut screen = Screen::new();
    for name in archive.bases().await? {
        let base = archive.base(&name).await?;
        let (revision, hash) = base.at.state.map_or((0, 0), |state| (state.revision, state.hash));
        let row = [
            revision.to_string(),
            show_time(base.at.wall_ms),
            base.bytes().to_string(),
            format!("{hash:032x}"),
        ];
        match output {
            Output::Simple => writeln!(screen, "{}", row.join("\t"))?,
            Output::Table => table.row(row),
            Output::Json => screen.json(&json!({
                "revision": row[0],
                "last_write_ms": base.at.wall_ms.to_string(),
                "bytes": row[2],
                "state_hash": row[3],
            }))?,
        }
    }
    if output == Output::Table {
        screen.write_all(table.render().as_bytes())?;
    }
    screen.finish()
}
