//! `mainstay config init` with arguments: creates a deployment, or changes the one in a directory.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
};

use anyhow::bail;
use clap::Args;
use mainstay_node::{Config, Options};
use mainstay_world::with_causes;

use super::{
    deployment::{Cluster, Deployment, NodeAddress},
    folders::{ChangedFiles, Folders},
    node_options,
};
use crate::{exit::UsageError, output::stdio};

#[derive(Debug, Default, PartialEq, Eq, Args)]
pub(super) struct InitArguments {
    /// The nodes of the cluster. The port is 2379 by default, and peers use the next one. Further hosts
    /// go into the certificates
    #[arg(value_name = "NODE=HOST[:PORT],...")]
    nodes: Vec<NodeAddress>,
    /// The backup archive: a directory that all nodes mount, or the URL of an object store
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// The nodes of a second site, which stands by
    #[arg(long, value_name = "NODE=HOST", num_args = 1..)]
    standby: Vec<NodeAddress>,
    /// The nodes of the witness. Of three, the first is at site a, the second at site b, and the third
    /// in another place
    #[arg(long, value_name = "NODE=HOST", num_args = 1..)]
    witness: Vec<NodeAddress>,
    /// Take these nodes out of the others' files, and revoke their certificates
    #[arg(long, value_name = "NODE,...", value_delimiter = ',')]
    remove: Vec<String>,
    /// The directory of the folders [default: .]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Where you install a node's files on its machine [default: /etc/mainstay]
    #[arg(long, value_name = "DIR")]
    install_dir: Option<String>,
    /// Where a node's data directory is created on its machine [default: /var/lib/mainstay]
    #[arg(long, value_name = "DIR")]
    data_root: Option<String>,
}

pub(super) fn run(arguments: &InitArguments) -> anyhow::Result<()> {
    let folders = Folders::at(arguments.dir.as_deref().unwrap_or(Path::new("")));
    let recorded = folders.recorded()?;
    if recorded.is_none() && (arguments.archive.is_none() || arguments.nodes.is_empty()) {
        bail!(UsageError(format!(
            "there is no {}/deployment.toml, so nothing was changed. To change a deployment, name its directory with --dir; \
             to create one, name its nodes and give --archive",
            folders.admin().display()
        )));
    }
    let state = if recorded.is_some() {
        "exists already"
    } else {
        "created; keep a copy away from the nodes"
    };
    let before = recorded.unwrap_or_else(|| Deployment {
        install_dir: "/etc/mainstay".to_owned(),
        data_root: "/var/lib/mainstay".to_owned(),
        ..Deployment::default()
    });
    for name in arguments.remove.iter().filter(|name| before.node(name).is_none()) {
        if !folders.has_had_node(name)? {
            bail!(UsageError(format!(
                "the deployment has no node {name:?}, so nothing was changed"
            )));
        }
    }
    let after = arguments.applied_to(before.clone())?;
    let changes = folders.write(&before, &after)?;
    let admin = format!("{}  {state}", folders.admin().display());
    let removed = arguments.remove.iter().map(|name| {
        format!(
            "\n{name}  revoked: if it is still a member, run `mainstay member remove {name}` first"
        )
    });
    stdio::line(&(admin + &removed.collect::<String>() + &describe(&folders, &before, &changes)))
}

/// Passes a change of the authority in `directory` on to the nodes' folders, if it is part of a deployment.
/// Otherwise, installing one of them would undo a revocation.
pub(crate) fn refresh_deployment_of(directory: &Path) -> anyhow::Result<()> {
    let Ok(directory) = directory.canonicalize() else { return Ok(()) };
    let Some(folders) = directory.ancestors().nth(2).map(Folders::at) else { return Ok(()) };
    if directory.parent() == Some(&folders.admin())
        && let Some(deployment) = folders.recorded()?
    {
        let mut changes = folders.write(&deployment, &deployment)?;
        changes.retain(|changed| !changed.names.is_empty());
        if !changes.is_empty() {
            stdio::line(&describe(&folders, &deployment, &changes))?;
        }
    }
    Ok(())
}

impl InitArguments {
    fn applied_to(&self, mut deployment: Deployment) -> Result<Deployment, UsageError> {
        for (flag, given, value) in [
            ("archive", &self.archive, &mut deployment.archive),
            ("install-dir", &self.install_dir, &mut deployment.install_dir),
            ("data-root", &self.data_root, &mut deployment.data_root),
        ] {
            let Some(given) = given else { continue };
            if !given.starts_with('/') && !(flag == "archive" && given.contains("://")) {
                let or_url = if flag == "archive" { ", or a URL" } else { "" };
                return Err(UsageError(format!(
                    "--{flag} is an absolute path on the nodes' machines{or_url}"
                )));
            }
            // The nodes would start without their data, or without their backups.
            if flag != "install-dir" && !deployment.nodes.is_empty() && given != value {
                return Err(UsageError(format!(
                    "--{flag} is {value} so far, so nothing was changed. After you have moved it as the \
                     runbook says, change it in each node's file and in admin/deployment.toml"
                )));
            }
            given.clone_into(value);
        }
        deployment.nodes.retain(|node| !self.remove.iter().any(|name| name == node.name()));
        deployment.add(Cluster::A, &self.nodes)?;
        deployment.add(Cluster::B, &self.standby)?;
        deployment.add(Cluster::Witness, &self.witness)?;
        deployment.check()?;
        check_options(&deployment)?;
        Ok(deployment)
    }
}

/// Checks the options as a node would, except for those whose files are read at once.
fn check_options(deployment: &Deployment) -> Result<(), UsageError> {
    for node in &deployment.nodes {
        let mut options = node_options::of(deployment, node);
        options.retain(|(name, _value)| !["archive_key_file", "sites_user_file"].contains(name));
        Options::from_toml(&node_options::new_file(&options), Path::new(node.name()))
            .and_then(|options| Config::resolve(Options::default(), Options::default(), options))
            .map_err(|error| UsageError(format!("{}: {}", node.name(), with_causes(&error))))?;
    }
    Ok(())
}

/// A line for each node, which says what to do with its folder.
fn describe(folders: &Folders, before: &Deployment, changes: &[ChangedFiles]) -> String {
    let mut text = String::new();
    for ChangedFiles { node, names } in changes {
        let host = node.host();
        let is_reloaded =
            |name: &String| [".crt", ".key", ".pem"].iter().any(|end| name.ends_with(end));
        let task = match before.node(node.name()) {
            None => format!("created: install it at {host}, and start the node"),
            Some(_) if names.is_empty() => "unchanged".to_owned(),
            Some(_) if !names.iter().all(is_reloaded) => {
                format!("changed: install it at {host}, and restart the node")
            }
            Some(_) if names.iter().any(|name| name.ends_with(".key")) => {
                format!("has new certificates: install it at {host}")
            }
            Some(_) => format!("changed: install it at {host}"),
        };
        let _never_fails = write!(text, "\n{}  {task}", folders.of(node).display());
    }
    text
}
