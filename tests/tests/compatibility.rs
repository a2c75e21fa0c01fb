//! Programs that were written for a release keep working, and that release is the judge.
//!
//! The files in `stories/` send every operation of the HTTP API and run every command, in each
//! [variation](variation) that real clients have. Today's binary must give the answers that each
//! release gave, except for the deliberate ones in `corrections.toml`.
//!
//! `answers/` has the recorded answers of the releases. With `MAINSTAY_RELEASES=run`, the tests build
//! the releases and ask them instead, and also run their commands against today's nodes. After a
//! story has changed, `MAINSTAY_RELEASES=record` does the same and writes `answers/` again.

mod answer;
mod comparison;
mod interface;
mod player;
mod release;
mod story;
mod variation;

use futures_util::{StreamExt as _, stream};

use self::{
    answer::Answers,
    comparison::Corrections,
    player::{Programs, play},
    release::{RELEASES, Source},
    story::StoryFile,
};
use crate::PROGRAM;

/// The number of variations of one file that run at the same time.
const CONCURRENT_VARIATIONS: usize = 2;

/// Plays all variations of `file`, each on nodes of its own.
async fn answers_of(programs: Programs<'_>, file: &StoryFile) -> Answers {
    let runs = file.variations.iter().map(|variation| play(programs, file, *variation));
    stream::iter(runs).buffered(CONCURRENT_VARIATIONS).concat().await
}

async fn assert_answers_as_every_release(name: &str) {
    let file = StoryFile::read(name);
    let today = answers_of(Programs { nodes: PROGRAM, commands: PROGRAM }, &file).await;
    let mut corrections = Corrections::read(name);
    let mut breaks = Vec::new();
    for release in RELEASES {
        let released = match release.source() {
            Source::Recorded => answer::parse(&release.recorded(name), &file),
            Source::Binary(binary) => {
                let old = Programs { nodes: &binary, commands: &binary };
                let released = answers_of(old, &file).await;
                release.record(name, &answer::format(&released, &file));
                if file.has_remote_commands() {
                    let mixed = answers_of(Programs { nodes: PROGRAM, ..old }, &file).await;
                    let found =
                        comparison::breaks(release, &file, &released, &mixed, &mut corrections);
                    breaks
                        .extend(found.iter().map(|line| format!("with its own commands: {line}")));
                }
                released
            }
        };
        breaks.extend(comparison::breaks(release, &file, &released, &today, &mut corrections));
    }
    assert!(breaks.is_empty(), "programs would break:\n{}", breaks.join("\n"));
    let unused = corrections.unused();
    assert!(unused.is_empty(), "corrections.toml lists differences that do not exist: {unused:?}");
}

#[tokio::test]
async fn keys_leases_and_locks_are_answered_as_by_every_release() {
    assert_answers_as_every_release("store").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn the_gateway_of_etcd_answers_as_that_of_every_release() {
    assert_answers_as_every_release("gateway").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn users_and_roles_are_administered_as_in_every_release() {
    assert_answers_as_every_release("users").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn a_cluster_is_administered_as_in_every_release() {
    assert_answers_as_every_release("cluster").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn two_sites_are_administered_as_in_every_release() {
    assert_answers_as_every_release("sites").await;
}

#[tokio::test]
#[ignore = "second tier"]
async fn commands_for_local_files_and_processes_work_as_in_every_release() {
    assert_answers_as_every_release("local").await;
}
