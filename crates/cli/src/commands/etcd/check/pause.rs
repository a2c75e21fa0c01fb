//! Estimates how long a conversion pauses writes, from what this machine's parts of it take.
//!
//! `scripts/bench.sh large-swap` compares the estimate with the pause.

use std::{num::NonZeroUsize, thread, time::Duration};

use futures_util::future::join_all;
use mainstay_etcd_migration::data_dir::survey::{DiskSpeed, Survey};
use mainstay_node::Config;

use super::{
    finding::{Finding, Status},
    members::is_on_this_machine,
};

const CHECK: &str = "pause";

/// What a node takes from its start to its first write besides disk, log and data.
const START: Duration = Duration::from_millis(20);

/// The syncs of a conversion and of the start that follows it, and the bytes of their new files.
const SYNCS: u32 = 60;
const EMPTY_FILES_BYTES: u64 = 1536 * 1024;

/// The store is built twice, for its hash and for its snapshot. Copying the versions and encoding the
/// snapshot take as long again.
const BUILDS: u32 = 4;

/// Returns the estimate, unless the disk cannot be tried.
pub(super) async fn check(config: &Config, survey: &Survey) -> (Option<Duration>, Finding) {
    let disk = match DiskSpeed::of(&config.data_dir.join("member")) {
        Ok(disk) => disk,
        Err(error) => {
            let found = format!("the speed of the disk is unknown, since writing fails: {error}");
            return (None, Finding::new(Status::Unknown, CHECK, found));
        }
    };
    // Members on one machine share its disk and its cores.
    let are_here = join_all(survey.members.iter().map(is_on_this_machine)).await;
    let sharing = are_here.into_iter().filter(|is_here| *is_here).count().max(1) as f64;
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get) as f64;

    let reading = survey.log_read_in.max(survey.versions_read_in);
    let computing =
        (START + reading + BUILDS * survey.store_built_in).mul_f64(1_f64.max(sharing / cores));
    let bytes = (survey.data_bytes + EMPTY_FILES_BYTES) as f64 * sharing;
    let writing = SYNCS * disk.sync + Duration::from_secs_f64(bytes / disk.bytes_per_second);
    let election_ms =
        if survey.members.len() > 1 { config.settings().election_timeout_ms_min } else { 0 };
    let election = Duration::from_millis(election_ms);
    let pause = computing + writing + election;
    let [in_all, computing, writing, election] =
        [pause, computing, writing, election].map(|it| it.as_secs_f64());
    let found = format!(
        "writes pause for about {in_all:.1} s after the last etcd has ended, and etcd may take 7 s to \
         end. This is an estimate from samples on this machine: {computing:.1} s to read and build \
         the store, {writing:.1} s to write it, and {election:.1} s for an election. The slowest member \
         decides; the time to start a container is not included"
    );
    (Some(pause), Finding::new(Status::Ok, CHECK, found))
}
