//! `mainstay refusals`: lists the requests that the members have refused, by time and user.

use clap::Args;
use mainstay_admin::tables;
use mainstay_client::Client;

use crate::{
    commands::cluster::each_member,
    exit::Exit,
    flags::point_in_time::parse_point_in_time,
    output::{Output, table::Table},
};

#[derive(Debug, Args)]
pub(crate) struct RefusalsArguments {
    /// The earliest time, such as 2026-12-19T17:30:00Z or '10m ago'
    #[arg(long, env = "MAINSTAY_SINCE", value_name = "TIME", value_parser = parse_point_in_time)]
    since: Option<u64>,
    /// The latest time
    #[arg(long, env = "MAINSTAY_UNTIL", value_name = "TIME", value_parser = parse_point_in_time)]
    until: Option<u64>,
    /// Show only the requests of this user
    #[arg(long, env = "MAINSTAY_OF_USER", value_name = "NAME")]
    of_user: Option<String>,
    /// The number of refusals to show of each member
    #[arg(long, env = "MAINSTAY_LIMIT", default_value_t = 20, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=10_000))]
    limit: u32,
    /// Ask only this member
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
}

pub(crate) async fn run(
    arguments: &RefusalsArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let RefusalsArguments { since, until, of_user, limit, node } = arguments;
    let at_ms = since.unwrap_or(0)..=until.unwrap_or(u64::MAX);
    let members = each_member::call(client, node.as_deref(), async |member| {
        Ok(member.refusals(at_ms.clone(), of_user.as_deref(), *limit).await?.value)
    });
    let members = members.await?;
    each_member::show(output, &members, &Table::from(tables::refusals(&members)).show(output))
}
