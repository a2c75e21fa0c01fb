//! `mainstay repairs`: lists what the members have done about damage to their data.

use std::{cmp::Reverse, io::Write as _};

use clap::Args;
use mainstay_client::Client;

use crate::{
    commands::cluster::each_member::PerMemberResults,
    exit::Exit,
    output::{
        Output,
        format::{legible_line, show_time},
        stdio::BufferedStdout,
        table::Table,
    },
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
    let rows = all.iter().map(|(node, it)| {
        [&show_time(it.at_ms), node.as_str(), &it.step, &it.text].map(legible_line)
    });
    let mut screen = BufferedStdout::new();
    match output {
        Output::Json => screen.json(&members.json())?,
        Output::Simple => {
            for row in rows {
                writeln!(screen, "{}", row.join("\t"))?;
            }
        }
        Output::Table => {
            let mut phases =
                Table::new(&["NODE", "REPAIR", "PHASE", "DETAIL"]).with_whole_last_column();
            for (node, it) in &members.responses {
                phases.row([node.as_str(), &it.mode, &it.phase, &it.detail].map(legible_line));
            }
            screen.write_all(phases.render().as_bytes())?;
            if !all.is_empty() {
                let mut events =
                    Table::new(&["TIME", "NODE", "STEP", "WHAT"]).with_whole_last_column();
                rows.for_each(|row| events.row(row));
                write!(screen, "\n{}", events.render())?;
            }
        }
    }
    screen.finish()?;
    Ok(members.finish())
}
