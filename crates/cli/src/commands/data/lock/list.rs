//! `mainstay lock --list`: who holds what, a line for each holder.

use mainstay_client::{Client, LockStatus};

use crate::{
    exit::Exit,
    output::{
        Output,
        error_report::note,
        format::escaped,
        stdio,
        table::{Table, or_dash},
    },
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
    stdio::show_text(output, &list, &table(&list.locks).show(output))?;
    if list.more {
        note("there may be more locks; give the beginning of their names", output);
    }
    Ok(Exit::Done)
}

/// A row for each holder, and one for each lock without a holder.
fn table(locks: &[LockStatus]) -> Table {
    let rows = locks.iter().flat_map(|lock| {
        let holders = lock.holders.iter().map(Some).chain(lock.holders.is_empty().then_some(None));
        holders.map(move |holder| (lock, holder))
    });
    let text = |bytes: Option<&[u8]>| or_dash(bytes.filter(|it| !it.is_empty()).map(escaped));
    Table::of(rows)
        .column("NAME", |(lock, _holder)| escaped(&lock.name))
        .column("LIMIT", |(lock, _holder)| lock.limit)
        .column("TOKEN", |(_lock, holder)| or_dash(holder.map(|holder| holder.token)))
        .column("LEASE", |(_lock, holder)| or_dash(holder.map(|holder| holder.lease)))
        .column("VALUE", |(_lock, holder)| text(holder.map(|holder| &holder.value[..])))
        .column("WAITING", |(lock, _holder)| lock.waiting)
        .column("BLOCKED BY", |(lock, _holder)| text(lock.blocked_by.as_deref()))
        .table()
}
