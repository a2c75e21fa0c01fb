//! `mainstay lock --list`: who holds what, a line for each holder.

use mainstay_client::{Client, LockHolder, LockStatus};

use crate::{
    exit::Exit,
    output::{Output, error_report::note, format::escaped, stdio, table::Table},
};

pub(super) async fn run(prefix: String, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let mut list = client.locks(prefix.clone()).await?.value;
    // A lock that a key blocks has no queue, since all requests are refused.
    if !prefix.is_empty() && list.locks.iter().all(|lock| lock.name != prefix) {
        match client.lock_status(prefix.as_bytes()).await.map(|it| it.value) {
            Ok(named) if named.blocked_by.is_some() => list.locks.insert(0, named),
            Ok(_free) => {}
            Err(error) => note(&format!("the lock {prefix:?} may be blocked: {error}"), output),
        }
    }
    let mut table =
        Table::new(&["NAME", "LIMIT", "TOKEN", "LEASE", "VALUE", "WAITING", "BLOCKED BY"]);
    list.locks.iter().flat_map(rows).for_each(|row| table.row(row));
    stdio::show_text(output, &list, &table.show(output))?;
    if list.more {
        note("there may be more locks; give the beginning of their names", output);
    }
    Ok(Exit::Done)
}

fn rows(lock: &LockStatus) -> Vec<[String; 7]> {
    let row = |holder: Option<&LockHolder>| {
        let or_dash = |cell: Option<String>| cell.filter(|it| !it.is_empty()).unwrap_or("-".into());
        [
            escaped(&lock.name),
            lock.limit.to_string(),
            or_dash(holder.map(|holder| holder.token.to_string())),
            or_dash(holder.map(|holder| holder.lease.to_string())),
            or_dash(holder.map(|holder| escaped(&holder.value))),
            lock.waiting.to_string(),
            or_dash(lock.blocked_by.as_deref().map(escaped)),
        ]
    };
    if lock.holders.is_empty() {
        return vec![row(None)];
    }
    lock.holders.iter().map(|holder| row(Some(holder))).collect()
}
