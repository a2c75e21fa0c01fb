//! `mainstay repairs`: lists what the members have done about damage to their data.

use clap::Args;
use mainstay_admin::tables;
use mainstay_client::Client;

use crate::{
    commands::cluster::each_member,
    exit::Exit,
    output::{Output, table::Table},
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
    let members = each_member::call(client, node.as_deref(), async |member| {
        Ok(member.repairs(*limit).await?.value)
    });
    let members = members.await?;
    let events = tables::repair_events(&members);
    let phases = || Table::from(tables::repairs(&members)).render();
    let text = match output {
        Output::Table if events.height() == 0 => phases(),
        Output::Table => format!("{}\n{}", phases(), Table::from(events).render()),
        Output::Simple | Output::Json => Table::from(events).show(output),
    };
    each_member::show(output, &members, &text)
}
