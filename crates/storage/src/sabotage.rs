//! The planted bugs of this crate.
//!
//! A simulation plants one of them to show that its checkers detect it; `chaos/src/planted_bugs.rs`
//! lists them. The code that a bug breaks calls a function here, which changes or skips something
//! only if that bug is planted. In production none is.

use std::{io, sync::Arc};

use mainstay_world::{Buggify, Disk};

use crate::vote::VoteRecord;

/// `ack-before-sync`: the log reports entries as durable before they are.
pub(crate) fn acknowledge<E>(buggify: &Buggify, callbacks: &mut Vec<impl FnOnce(Result<(), E>)>) {
    if buggify.is_planted("ack-before-sync") {
        callbacks.drain(..).for_each(|callback| callback(Ok(())));
    }
}

/// `forget-vote`: a vote is promised, but the file says that there was none.
pub(crate) fn vote_record(buggify: &Buggify, record: VoteRecord) -> VoteRecord {
    if buggify.is_planted("forget-vote") { VoteRecord { vote: None, ..record } } else { record }
}

/// Syncs the directory. `skip-dir-sync`: it does not, so created and renamed files may be lost.
pub(crate) async fn sync_directory(buggify: &Buggify, disk: &Arc<dyn Disk>) -> io::Result<()> {
    if buggify.is_planted("skip-dir-sync") { Ok(()) } else { disk.sync_directory().await }
}

/// `trust-recovered-cache`: a start continues in the newest segment as if everything that can be
/// read there were durable. Returns that segment only if the bug is planted.
pub(crate) fn trusted_segment<T>(buggify: &Buggify, newest: Option<T>) -> Option<T> {
    newest.filter(|_newest| buggify.is_planted("trust-recovered-tail"))
}
