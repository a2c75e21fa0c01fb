//! The options by which `recover` and `restore` learn of the node and the archive that a cluster had.

use std::{path::PathBuf, sync::Arc};

use clap::Args;
use mainstay_disaster_recovery::{
    Destination, EncryptionKeys, OldMemberFindings, OldMembers, quorum_loss::RecoveryReport,
};
use mainstay_etcd_migration::data_dir::layout::find_node_dir;
use mainstay_node::{Config, Options};
use mainstay_tls::Protocol;
use mainstay_world::{Net, RealNet};

use crate::{
    commands::{recovery::backup::KeyFileArgument, serve::configuration},
    exit::UsageError,
};

#[derive(Debug, Args)]
pub(crate) struct OriginalNodeArguments {
    /// The configuration file of a stopped node, which becomes the first node of the new cluster;
    /// its earlier files are kept. The file also names the archive and its keys
    #[arg(long, value_name = "FILE", conflicts_with = "name")]
    config: Option<PathBuf>,
    /// The archive to compare with, which may hold newer writes [default: that of --config, or the
    /// cluster's if it is a directory]
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
}

/// What is known of that node.
#[derive(Debug)]
pub(crate) struct OriginalNode {
    config: Option<Config>,
    /// The options that named the configuration and the keys, as they are typed.
    file_options: Vec<String>,
    /// The URL of its archive.
    pub(crate) archive: Option<String>,
    /// The keys of that archive, and of the source of a restore.
    pub(crate) keys: EncryptionKeys,
}

impl OriginalNodeArguments {
    /// Reads the files that the options name. A `key_file` that is given takes precedence.
    pub(crate) fn read(&self, key_file: &KeyFileArgument) -> Result<OriginalNode, UsageError> {
        let read = |file: &PathBuf| {
            let config = configuration(Options::default(), Some(file), std::env::vars_os());
            config.map_err(UsageError::of)
        };
        let config = self.config.as_ref().map(read).transpose()?;
        let configured = config.as_ref().and_then(|config| config.archive.as_ref());
        let keys = match configured.and_then(|archive| archive.key_file.as_ref()) {
            Some(file) if key_file.path().is_none() => file.keys.clone(),
            _ => key_file.read()?,
        };
        let archive = self.archive.clone().or(configured.map(|archive| archive.url.clone()));
        let files = [("--config", self.config.as_ref()), ("--archive-key-file", key_file.path())];
        let given = files.into_iter().filter_map(|(flag, path)| Some((flag, path?.display())));
        let file_options = given.map(|(flag, path)| format!("{flag} '{path}'")).collect();
        Ok(OriginalNode { config, file_options, archive, keys })
    }
}

impl OriginalNode {
    /// Its name, if there is a configuration file.
    pub(crate) fn name(&self) -> Option<String> {
        self.config.as_ref().map(|config| config.name.clone())
    }

    /// Its data directory, if there is a configuration file.
    pub(crate) fn data_dir(&self) -> Option<PathBuf> {
        self.config.as_ref().map(|config| config.data_dir.clone())
    }

    /// Its site name, if there is a configuration file.
    pub(crate) fn site(&self) -> Option<String> {
        self.config.as_ref().map(|config| config.site.clone())
    }

    /// Contacts the members that `directories` know, and the other nodes of its bootstrap list.
    pub(crate) async fn old_members(
        &self,
        directories: Option<&RecoveryReport>,
    ) -> OldMemberFindings {
        let plain: Arc<dyn Net> = Arc::new(RealNet);
        let (mut founders, mut peers) = (Vec::new(), None);
        if let Some(config) = &self.config {
            founders.extend(
                config.birth.founders().iter().filter(|it| it.name != config.name).cloned(),
            );
            // Without its certificates, whatever listens there counts as a member.
            let net = config.peer_net(Arc::clone(&plain), Protocol::Peer).ok().flatten();
            peers = net.map(|net| Arc::new(net) as Arc<dyn Net>);
        }
        OldMembers { directories, founders: &founders }.probe(&plain, peers.as_ref()).await
    }

    /// The options with which `mainstay restore` reads the archive at `url`.
    pub(crate) fn options_to_restore(&self, url: &str) -> String {
        let configured = self.config.as_ref().and_then(|config| config.archive.as_ref());
        let mut options = self.file_options.clone();
        if configured.is_none_or(|archive| archive.url != url) {
            options.push(format!("--from '{url}'"));
        }
        options.join(" ")
    }

    /// Where the new cluster goes: to `into` if that is given, or else to this node.
    pub(crate) fn destination(&self, into: Option<PathBuf>) -> anyhow::Result<Option<Destination>> {
        Ok(match (into, self.data_dir()) {
            (Some(into), _) => Some(Destination::NewDirectory(into)),
            (None, Some(data_dir)) => Some(Destination::of_node(find_node_dir(&data_dir)?)),
            (None, None) => None,
        })
    }
}
