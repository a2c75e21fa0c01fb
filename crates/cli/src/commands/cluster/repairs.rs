//! `mainstay repairs`: lists what the members have done about damage to their data.

use std::cmp::Reverse;

use clap::Args;
use mainstay_client::Client;

use crate::{
    commands::cluster::each_member::PerMemberResults,
    exit::Exit,
    output::{Output, format::show_time, stdio, table::Table},
};

#[derive(Debug, Args)]
pub(crate) struct RepairsArguments {
    /// The number of events to show of each member
    #[arg(long, env = "MAINSTAY_LIMIT", default_value_t = 20, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000))]
    limit: u32,
    /// Ask only this member
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

pub(crate) async fn run(
    RepairsArguments { limit, node }: &RepairsArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let members = PerMemberResults::call(client, node.as_deref(), async |member| {
        Ok(member.repairs(*limit).await?.value)
    });
    let members = members.await?;
    let responses = members.responses.iter();
    let mut all: Vec<_> =
        responses.flat_map(|(node, found)| found.events.iter().map(move |it| (node, it))).collect();
    all.sort_by_key(|(_node, event)| Reverse(event.at_ms));
    let mut events = Table::new(&["TIME", "NODE", "STEP", "WHAT"]).with_whole_last_column();
    for (node, event) in &all {
        events.row([
            show_time(event.at_ms),
            (*node).clone(),
            event.step.clone(),
            event.text.clone(),
        ]);
    }
    let mut text = events.show(output);
    if output == Output::Table {
        let mut phases =
            Table::new(&["NODE", "REPAIR", "PHASE", "DETAIL"]).with_whole_last_column();
        for (node, repairs) in &members.responses {
            phases.row([node, &repairs.mode, &repairs.phase, &repairs.detail].map(String::clone));
        }
        text =
            if all.is_empty() { phases.render() } else { format!("{}\n{text}", phases.render()) };
    }
    stdio::show_text(output, &members.json(), &text)?;
    Ok(members.finish())
}
