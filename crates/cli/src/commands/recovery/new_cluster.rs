//! What `restore` and `recover` share: they show the plan of the new cluster, get the operator's consent,
//! and write it. The plan itself is in `mainstay_disaster_recovery`.

mod archive_comparison;
pub(super) mod source;

use std::{path::Path, sync::Arc};

use mainstay_client::diagnosis::text::count;
use mainstay_disaster_recovery::{
    Destination, NewCluster, NewClusterPlan, OwnArchive, ProgressReporter, RestoreSourceKind,
    Sources, ValueScratch,
};
use mainstay_node::check_name;
use mainstay_world::{Owner, Scope};
use serde_json::{Value, json};

use self::archive_comparison::ArchiveComparison;
use crate::{
    commands::recovery::original_node::OriginalNode,
    exit::{CommandRefused, Exit},
    output::{
        Output,
        confirmation::confirm,
        format::legible_line,
        stdio::{line, show_json},
    },
};

/// The name of the first node if the directory's name cannot be one.
const NAME_DEFAULT: &str = "n1";

/// What the operator has asked for, beside the source.
pub(super) struct Request {
    pub(super) node: OriginalNode,
    /// `None` only in a dry run.
    pub(super) destination: Option<Destination>,
    /// Whether that is the data directory of the configuration file.
    pub(super) is_configured: bool,
    pub(super) name: Option<String>,
    pub(super) dry_run: bool,
    pub(super) yes: bool,
    pub(super) accept_loss: bool,
    pub(super) output: Output,
    pub(super) progress: Arc<dyn ProgressReporter>,
}

/// A plan, with what its archive holds.
pub(super) struct PlannedCluster {
    pub(super) plan: NewClusterPlan,
    archive: ArchiveComparison,
}

impl Request {
    /// Takes the state from `sources`. `archive_url` is that of their archive, if the operator gave it.
    pub(super) async fn plan(
        &self,
        sources: Sources,
        archive_url: Option<&str>,
    ) -> anyhow::Result<PlannedCluster> {
        let archive = sources.archive.clone();
        let choosing = NewClusterPlan::choose(sources, self.scratch(), &self.progress);
        let plan = Scope::production().run(choosing).await?;
        let archive = match (archive, plan.findings.clone()) {
            (OwnArchive::Unknown { location, why }, _) => {
                ArchiveComparison::NotRead { location, why }
            }
            (_, Some(findings)) => {
                let options =
                    self.node.options_to_restore(archive_url.unwrap_or(&findings.location));
                ArchiveComparison::Read { options, findings: Box::new(findings) }
            }
            (_, None) => ArchiveComparison::NoArchive,
        };
        Ok(PlannedCluster { plan, archive })
    }

    /// The place for the large values of a restored state.
    pub(super) fn scratch(&self) -> ValueScratch {
        let into = self.destination.as_ref().map(Destination::path);
        into.map_or_else(ValueScratch::temporary, ValueScratch::beside)
    }

    /// Prints the plan as text, after the command's own description of the `source`.
    pub(super) fn show(&self, planned: &PlannedCluster, source: &str) -> anyhow::Result<()> {
        if self.output == Output::Json {
            return Ok(());
        }
        let PlannedCluster { plan, archive } = planned;
        let mut lines = archive.lines(plan.state());
        lines.extend(archive.rules(plan.original_archive().as_ref()));
        if plan.replaces_unused_cluster {
            lines.push(FINISHED_BEFORE.to_owned());
        }
        lines.extend(plan.losses.iter().map(|loss| legible_line(&format!("Loss: {loss}."))));
        if !plan.losses.is_empty() && !self.accept_loss {
            lines.push("Giving that up needs --accept-loss.".to_owned());
        }
        lines.extend(self.destination.as_ref().map(|destination| new_cluster(plan, destination)));
        line(format!("{source}{}", lines.join("\n")).trim_end())
    }

    /// Refuses to give up writes without the operator's consent.
    pub(super) fn check_loss(&self, planned: &PlannedCluster) -> Result<(), CommandRefused> {
        planned.plan.check_loss(self.accept_loss).map_err(|loss| CommandRefused(loss.to_string()))
    }

    /// Asks for confirmation and writes the cluster, unless this is a dry run. `document` is the command's
    /// own part of the JSON output, and `headline` the first line of its text.
    pub(super) async fn carry_out(
        self,
        planned: PlannedCluster,
        mut document: Value,
        headline: &str,
    ) -> anyhow::Result<Exit> {
        let destination = self.destination.as_ref();
        document["archive"] = planned.archive.json(planned.plan.state());
        document["source"] = json!(match planned.plan.state().kind {
            RestoreSourceKind::Archive { .. } => "archive",
            RestoreSourceKind::File(_) => "file",
            RestoreSourceKind::Directory => "directory",
        });
        document["losses"] = planned.plan.losses.iter().map(ToString::to_string).collect();
        document["into"] = json!(destination.map(|it| it.path().display().to_string()));
        document["new_cluster"] = Value::Null;
        if let Some(destination) = destination.filter(|_it| !self.dry_run) {
            self.check_loss(&planned)?;
            confirm(&format!("Make a new cluster in {}", destination.path().display()), self.yes)?;
            let of_directory =
                Some(planned.plan.node_name().to_owned()).filter(|it| !it.is_empty());
            let name = self.name.clone().or(self.node.name()).or(of_directory);
            let name = name.unwrap_or_else(|| name_for(destination.path()));
            check_name("name", &name)?;
            // Boxed, because the future contains a whole store.
            let new =
                Box::pin(planned.plan.create_cluster(destination, name, &self.progress)).await?;
            document["new_cluster"] = new_cluster_json(&new);
            if self.output != Output::Json {
                line(
                    format!("{headline}{}", done(&new, destination, self.is_configured)).trim_end(),
                )?;
            }
        }
        if self.output == Output::Json {
            show_json(&document)?;
        }
        Ok(Exit::Done)
    }
}

/// What a repeated command says of the first one.
pub(super) const FINISHED_BEFORE: &str = "An earlier restore or recovery has finished in this \
    directory, and its cluster has taken no write yet.";

/// A description of the new cluster.
fn new_cluster(plan: &NewClusterPlan, destination: &Destination) -> String {
    let replaced = match destination {
        Destination::InPlace(_) => {
            "\nThe node's earlier files are kept there, in the newest directory before-forced-*."
        }
        Destination::NewDirectory(_) => "",
    };
    format!(
        "The new cluster: {} as of revision {}, in epoch {}, with a new id and one node, in\n  {}\n\
         It begins at revision {} or above, higher than any that clients can have seen.\n\
         Earlier revisions read as compacted. Leases get their whole time to live again, sessions and\n\
         idempotency keys are kept, and users must log in again.{replaced}",
        count(plan.state().keys, "key"),
        plan.state().revision,
        plan.epoch(),
        destination.path().display(),
        plan.first_revision(),
    )
}

/// The result, and the next steps. `is_configured` says that `destination` is the data directory of a
/// configuration file.
fn done(new: &NewCluster, destination: &Destination, is_configured: bool) -> String {
    let (name, path) = (&new.name, destination.path());
    let start = if is_configured {
        format!(
            "Start {name} with its usual configuration. Then start the other nodes with empty data \
             directories;\nthey join by themselves if their configuration has the option join.\n"
        )
    } else {
        format!(
            "Start its first node, with the addresses that it is to have:\n  \
             mainstay serve --name {name} --data-dir {} --client-addr HOST:PORT --peer-addr HOST:PORT\n\
             Then let others join it, each with an empty directory:\n  \
             mainstay serve --name NAME --data-dir DIR --client-addr HOST:PORT --peer-addr HOST:PORT \
             --join URL\n\
             Give each the other options that it had, such as those of TLS and the archive. With\n\
             authentication enabled, a node also needs --join-user-file to join.\n\
             With the original's archive it stops the original, so start a copy for a test without that.\n",
            path.display(),
        )
    };
    let owner = Owner::of_nearest(path).filter(|_owner| Owner::of_process().is_root());
    let owner = owner.map(|owner| {
        format!("The directory belongs to {owner}. If the node runs as another user, change that with chown -R.\n")
    });
    format!(
        "Cluster {} is in {}: epoch {}, revision {}.\n{}{start}\
         If you run two sites, the new cluster starts fenced; see docs/runbook/fenced-site.md.\n\
         Keep the old files until you are sure that nothing in them is needed.\n",
        new.cluster_id,
        path.display(),
        new.epoch,
        new.revision,
        owner.unwrap_or_default(),
    )
}

/// A new cluster as JSON.
fn new_cluster_json(new: &NewCluster) -> Value {
    json!({
        "cluster_id": new.cluster_id.to_string(),
        "epoch": new.epoch.to_string(),
        "node_id": new.node_id.to_string(),
        "name": new.name,
        "revision": new.revision.to_string(),
    })
}

/// The name of a directory, if a node can have it.
fn name_for(into: &Path) -> String {
    let name = into.file_name().and_then(|name| name.to_str());
    name.filter(|name| check_name("name", name).is_ok()).unwrap_or(NAME_DEFAULT).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_named_after_its_directory_if_that_is_a_valid_name() {
        assert_eq!(name_for(Path::new("/var/lib/mainstay/n3")), "n3");
        assert_eq!(name_for(Path::new("/data/my directory")), NAME_DEFAULT);
        assert_eq!(name_for(Path::new("/")), NAME_DEFAULT);
    }
}
