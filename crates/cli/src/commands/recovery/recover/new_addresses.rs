//! `mainstay recover --new-addresses`: tells a stopped node where the members of its cluster are now.

use mainstay_disaster_recovery::quorum_loss::{
    QuorumRecovery,
    relocation::{RelocatedMember, Relocation},
};
use serde_json::json;

use super::{RecoverArguments, note_unreachable};
use crate::{
    exit::Exit,
    flags::cluster::ClusterArguments,
    output::{
        Output,
        confirmation::confirm,
        stdio::{line, show_json},
    },
};

pub(super) async fn run(
    survey: QuorumRecovery,
    arguments: &RecoverArguments,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let output = cluster.output;
    let relocation = Relocation::of(survey, &arguments.new_addresses)?;
    if output != Output::Json {
        for RelocatedMember { name, change } in relocation.members() {
            line(&if change.from == change.to {
                format!("{name} stays at {}", change.from)
            } else {
                format!("{name} moves from {} to {}", change.from, change.to)
            })?;
        }
    }
    let unreachable = relocation.check_have_left(&cluster.net()?).await?;
    note_unreachable(&unreachable, "two clusters with one id", output);
    if !arguments.dry_run {
        let question = "Write these addresses, and never start an older copy of this directory";
        confirm(question, arguments.yes)?;
        relocation.write().await?;
    }
    if output == Output::Json {
        let members = relocation.members().iter().map(|RelocatedMember { name, change }| {
            json!({"id": change.node_id.to_string(), "name": name, "from": change.from, "to": change.to})
        });
        show_json(&json!({"members": members.collect::<Vec<_>>(), "written": !arguments.dry_run}))?;
    } else if !arguments.dry_run {
        line("The directory has these addresses. Give them to the others, then start all nodes.")?;
    }
    Ok(Exit::Done)
}
