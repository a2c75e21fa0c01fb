//! `mainstay snapshot`: saves the whole state of a cluster in one file, and shows what a file holds.
//!
//! A file appears under its name only when it is complete, synced and read back. `mainstay restore`
//! makes a new cluster of it. With a key file it is encrypted as it arrives, so nothing reaches the
//! disk in the clear. A cluster that encrypts its backups is saved without a key only on request.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind, IsTerminal as _, Write},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use mainstay_client::{Client, Consistency};
use mainstay_disaster_recovery::{
    CLEAR_ENTRY, EncryptionKeys, Encryptor, SnapshotFilePart, SnapshotFileReader, SnapshotStatus,
    snapshot_status,
};
use serde_json::json;

use crate::{
    commands::{data::get::ConsistencyArgument, recovery::backup::KeyFileArgument},
    exit::{CommandRefused, Exit, UsageError},
    output::{
        Output,
        format::show_write_time,
        stdio,
        table::{Table, or_dash},
    },
};

#[derive(Debug, Args)]
#[command(after_help = "`mainstay restore --from FILE` makes a new cluster of it. A file has one \
    state; an archive\n(`serve --archive URL`) has every state of the last days.")]
pub(crate) struct SnapshotArguments {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Save the cluster's whole store to a new snapshot file
    Save {
        /// The file, which must not exist; '-' for standard output
        file: PathBuf,
        /// How fresh the state must be; a node without a leader can save a stale one
        #[arg(long, env = "MAINSTAY_CONSISTENCY", value_enum, default_value_t)]
        #[arg(value_name = "KIND")]
        consistency: ConsistencyArgument,
        #[command(flatten)]
        key_file: KeyFileArgument,
        /// Write all values and password hashes in plain text, although the cluster encrypts its backups
        #[arg(long, conflicts_with = "archive_key_file")]
        unencrypted: bool,
    },
    /// Verify a snapshot file, and show which cluster and revision it holds
    Status {
        /// The file
        file: PathBuf,
        #[command(flatten)]
        key_file: KeyFileArgument,
    },
}

pub(crate) async fn run(
    arguments: SnapshotArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    match arguments.command {
        SnapshotCommand::Save { file, consistency, key_file, unencrypted } => {
            let (consistency, keys) = (consistency.into(), key_file.read()?);
            if !unencrypted && keys.names().iter().all(|name| name == CLEAR_ENTRY) {
                check_backups_are_plain(client, consistency).await?;
            }
            if file.as_os_str() == "-" {
                save_to_standard_output(client, consistency, &keys).await?;
            } else {
                show(&save(client, &file, consistency, &keys).await?, &file, output)?;
            }
        }
        SnapshotCommand::Status { file, key_file } => {
            show(&snapshot_status(&file, &key_file.read()?)?, &file, output)?;
        }
    }
    Ok(Exit::Done)
}

/// Fails if the cluster encrypts its backups.
async fn check_backups_are_plain(client: &Client, consistency: Consistency) -> anyhow::Result<()> {
    let keys = match client.backup().await {
        Ok(backup) => backup.value.keys,
        // A stale snapshot may be the rescue of the only copy, from a node that can do little else.
        Err(_unknown) if consistency == Consistency::Stale => return Ok(()),
        Err(error) => return Err(error.into()),
    };
    let Some(key) = keys.first().filter(|writing| *writing != CLEAR_ENTRY) else { return Ok(()) };
    bail!(CommandRefused(format!(
        "the cluster encrypts its backups with the key {key}, but this command has no key, so nothing \
         was saved. Give --archive-key-file, or add --unencrypted to write all values and password \
         hashes in plain text"
    )))
}

/// Saves the state to a new file.
async fn save(
    client: &Client,
    path: &Path,
    consistency: Consistency,
    keys: &EncryptionKeys,
) -> anyhow::Result<SnapshotStatus> {
    if fs::symlink_metadata(path).is_ok() {
        return Err(taken(path).into());
    }
    let unfinished = TemporarySnapshotFile::new(path);
    let write = || format!("write {}", unfinished.path.display());
    let mut file = unfinished.create().with_context(write)?;
    download(client, consistency, keys, |bytes| file.write_all(bytes).with_context(write)).await?;
    file.sync_all().with_context(write)?;
    drop(file);
    let status = snapshot_status(&unfinished.path, keys)
        .context("the snapshot cannot be read back; nothing was saved, try again")?;
    // Unlike a rename, a link does not replace a file that was created in the meantime.
    match fs::hard_link(&unfinished.path, path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => return Err(taken(path).into()),
        // Some file systems have no links.
        Err(_unsupported) => fs::rename(&unfinished.path, path).with_context(write)?,
        Ok(()) => {}
    }
    let directory = path.parent().filter(|directory| !directory.as_os_str().is_empty());
    let directory = File::open(directory.unwrap_or_else(|| Path::new(".")));
    directory.and_then(|directory| directory.sync_all()).with_context(write)?;
    Ok(status)
}

async fn save_to_standard_output(
    client: &Client,
    consistency: Consistency,
    keys: &EncryptionKeys,
) -> anyhow::Result<()> {
    if io::stdout().is_terminal() {
        bail!(UsageError("a snapshot is not text; redirect standard output to a file".to_owned()));
    }
    // Not an I/O error any more, because a closed pipe would end the program with code 0.
    let unwritten = |error| anyhow!("write to standard output: {error}");
    let write = |bytes: &[u8]| io::stdout().write_all(bytes).map_err(unwritten);
    let saved = download(client, consistency, keys, write).await;
    let saved = saved.and_then(|()| io::stdout().flush().map_err(unwritten));
    saved.context("the output is not a whole snapshot; discard it")
}

/// Passes the bytes of the file to `write` as they arrive, and verifies its digest.
async fn download(
    client: &Client,
    consistency: Consistency,
    keys: &EncryptionKeys,
    mut write: impl FnMut(&[u8]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    const INCOMPLETE: &str = "the snapshot did not arrive completely; try again";
    let mut stream = client.snapshot(consistency).await?;
    let style = ProgressStyle::with_template("{spinner} saving: {bytes}, {bytes_per_sec}")
        .expect("the template is a constant");
    let bar = ProgressBar::no_length().with_style(style);
    let (mut reader, mut has_ended) = (SnapshotFileReader::new(), false);
    let mut encrypted = Vec::new();
    let mut encryptor = Encryptor::of_snapshot(keys, &mut encrypted);
    while let Some(bytes) = stream.next().await? {
        reader.push(&bytes);
        while let Some(part) = reader.next().context(INCOMPLETE)? {
            has_ended = matches!(part, SnapshotFilePart::End(_));
        }
        if let Some(encryptor) = &mut encryptor {
            encryptor.push(&bytes, &mut encrypted);
            write(&encrypted)?;
            encrypted.clear();
        } else {
            write(&bytes)?;
        }
        bar.inc(bytes.len() as u64);
    }
    ensure!(has_ended, INCOMPLETE);
    if let Some(encryptor) = encryptor {
        encryptor.finish(&mut encrypted);
        write(&encrypted)?;
    }
    bar.finish_and_clear();
    Ok(())
}

fn taken(path: &Path) -> CommandRefused {
    CommandRefused(format!("{} exists already; nothing was saved, give a new name", path.display()))
}

/// The file under its temporary name, which is removed in the end.
struct TemporarySnapshotFile {
    path: PathBuf,
}

impl TemporarySnapshotFile {
    fn new(path: &Path) -> Self {
        let mut name = path.file_name().unwrap_or_default().to_os_string();
        name.push(format!(".{}.unfinished", std::process::id()));
        Self { path: path.with_file_name(name) }
    }

    /// Creates the file for its owner only: it has all values and the password hashes.
    fn create(&self) -> io::Result<File> {
        // A killed process with the same id may have left one, with any mode.
        let _none = fs::remove_file(&self.path);
        OpenOptions::new().write(true).create_new(true).mode(0o600).open(&self.path)
    }
}

impl Drop for TemporarySnapshotFile {
    fn drop(&mut self) {
        let _gone = fs::remove_file(&self.path);
    }
}

fn show(status: &SnapshotStatus, path: &Path, output: Output) -> anyhow::Result<Exit> {
    let SnapshotStatus { head, position, digest, bytes, key_id } = status;
    let key_id = key_id.map(|id| id.to_string());
    let rows = [
        ("file", path.display().to_string()),
        ("bytes", bytes.to_string()),
        ("digest", digest.to_string()),
        ("cluster_id", head.written_by.cluster_id.to_string()),
        ("epoch", head.written_by.epoch.to_string()),
        ("revision", position.revision.to_string()),
        ("sequence", position.sequence.to_string()),
        ("state_hash", format!("{:032x}", position.hash)),
    ];
    let (written, key) = (show_write_time(position.wall_ms), or_dash(key_id.as_ref()));
    let mut document = json!({ "last_write_ms": position.wall_ms, "key_id": key_id });
    let mut text = String::new();
    for (name, value) in rows {
        text += &format!("{name}\t{value}\n");
        document[name] = value.into();
    }
    let table = Table::of_row([
        ("REVISION", &position.revision),
        ("SEQUENCE", &position.sequence),
        ("LAST WRITE", &written),
        ("BYTES", bytes),
        ("KEY", &key),
    ]);
    stdio::show(output, &document, &format!("{text}last_write\t{written}\nkey_id\t{key}"), table)
}
