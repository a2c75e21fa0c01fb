//! Keeps the histories of rounds with a violation in a directory, in a bounded number of files.

use std::{
    fs::{self, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use mainstay_world::random_u64;

use crate::canary::report::RoundReport;

/// This many of the first files are kept, which show how a fault began, and as many of the last.
const KEPT: usize = 10;

const NAME_START: &str = "canary-violation-";

/// Writes the history of `round` to a new file in `directory`, which is created if it is missing.
///
/// # Errors
/// If the directory or the file cannot be written.
pub fn save_history(directory: &Path, round: &RoundReport) -> io::Result<PathBuf> {
    fs::create_dir_all(directory)?;
    let mut saved: Vec<PathBuf> = fs::read_dir(directory)?
        .flatten()
        .filter(|entry| entry.file_name().as_encoded_bytes().starts_with(NAME_START.as_bytes()))
        .map(|entry| entry.path())
        .collect();
    saved.sort();
    for surplus in saved.iter().skip(KEPT).rev().skip(KEPT - 1) {
        match fs::remove_file(surplus) {
            // Another canary may share the directory.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    let name = format!("{NAME_START}{:013}-{:08x}.txt", round.at_ms, random_u64() >> 32);
    let path = directory.join(name);
    // A faulty watch may have reported keys of others.
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path)?;
    file.write_all(round.history.as_bytes())?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_last_histories_are_kept_and_other_files_are_left_alone() {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("notes"), "100").expect("writes");
        for at_ms in 0..30 {
            let round = RoundReport { at_ms, history: at_ms.to_string(), ..RoundReport::default() };
            save_history(directory.path(), &round).expect("saves");
        }
        let files = fs::read_dir(directory.path()).expect("lists").flatten();
        let texts = files.map(|file| fs::read_to_string(file.path()).expect("reads"));
        let mut kept: Vec<u64> = texts.map(|text| text.parse().expect("a number")).collect();
        kept.sort_unstable();
        assert_eq!(kept, (0..10).chain(20..30).chain([100]).collect::<Vec<_>>());
    }
}
