//! `mainstay backup key`: makes and shows key files; and the flag by which other commands get one.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use mainstay_disaster_recovery::{CLEAR_ENTRY, EncryptionKeys, KeyFile};
use serde_json::json;

use crate::{
    exit::UsageError,
    output::{
        Output,
        error_report::note,
        stdio::{print, show_json},
        table::Table,
    },
};

/// The key file of a command that reads an archive, or reads or writes a snapshot.
#[derive(Debug, Clone, Args)]
pub(crate) struct KeyFileArgument {
    /// The file with the keys that encrypt archives and saved snapshots
    #[arg(long, value_name = "FILE", env = "MAINSTAY_ARCHIVE_KEY_FILE", hide_env_values = true)]
    archive_key_file: Option<PathBuf>,
}

impl KeyFileArgument {
    pub(crate) const fn path(&self) -> Option<&PathBuf> {
        self.archive_key_file.as_ref()
    }

    pub(crate) fn read(&self) -> Result<EncryptionKeys, UsageError> {
        let Some(path) = &self.archive_key_file else { return Ok(EncryptionKeys::default()) };
        Ok(KeyFile::read(path).map_err(UsageError::of)?.keys)
    }
}

#[derive(Debug, Subcommand)]
pub(super) enum KeyCommand {
    /// Create a key file with one new key
    New {
        /// The file, which must not exist
        file: PathBuf,
        /// Refuse objects that are not encrypted; this is the default
        #[arg(long, env = "MAINSTAY_ENCRYPTED_ONLY")]
        encrypted_only: bool,
        /// Also accept objects that are not encrypted, which anybody with access to the archive can
        /// forge; for an archive that already has such objects
        #[arg(long, conflicts_with = "encrypted_only")]
        accept_unencrypted: bool,
    },
    /// Append a new key to a key file; move its line to the top to encrypt with it
    Add {
        /// The key file
        file: PathBuf,
    },
    /// List the ids of the keys in a key file
    List {
        /// The key file
        file: PathBuf,
    },
}

pub(super) fn run(command: &KeyCommand, output: Output) -> anyhow::Result<()> {
    match command {
        KeyCommand::New { file, accept_unencrypted, .. } => {
            show(&KeyFile::create(file, *accept_unencrypted)?.keys, output)?;
            let advice = "keep a copy of this file apart from the nodes and the archive: without it \
                nothing can be restored. docs/operate/archive.md#encryption says how a running cluster begins to use it";
            note(advice, output);
        }
        KeyCommand::Add { file } => {
            show(&KeyFile::add_key(file)?.keys, output)?;
            let advice = "give this file to every node of every site and restart them; only then \
                move the new line to the top, and do the same again";
            note(advice, output);
        }
        KeyCommand::List { file } => show(&KeyFile::read(file)?.keys, output)?,
    }
    Ok(())
}

fn show(keys: &EncryptionKeys, output: Output) -> anyhow::Result<()> {
    let mut table = Table::new(&["ID", "USE"]);
    for (at, id) in keys.names().into_iter().enumerate() {
        let purpose = match (at == 0, id == CLEAR_ENTRY) {
            (true, false) => "writes and reads",
            (false, false) => "reads",
            (true, true) => "writes and reads without encryption",
            (false, true) => "reads what is not encrypted, without authentication",
        };
        match output {
            Output::Json => show_json(&json!({ "id": id, "writes": at == 0 }))?,
            Output::Simple | Output::Table => table.row([id, purpose.to_owned()]),
        }
    }
    print(&table.show(output))
}
