//! `mainstay top`: which keys take the space, and which clients make the load.

use std::{ffi::OsString, io::IsTerminal as _, time::Duration};

use bytesize::ByteSize;
use clap::Args;
use mainstay_admin::tables;
use mainstay_client::{Client, Usage};
use mainstay_world::sleep;

use crate::{
    exit::Exit,
    output::{Output, format::legible_line, stdio, table::Table},
};

/// The time between two screens.
const REFRESH: Duration = Duration::from_secs(2);

/// Moves the cursor to the top, and clears the screen.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

#[derive(Debug, Args)]
#[command(
    after_help = "NOW is what exists, and HISTORY what a compaction frees. Rates cover the last ten \
    seconds and all members.\nMOSTLY is the prefix of most of a client's requests. A user other than root \
    sees only its own share."
)]
pub(crate) struct TopArguments {
    /// List the next level below this prefix, such as app/
    prefix: Option<OsString>,
    /// How many of the largest prefixes and the busiest clients to show; up to five prefixes with
    /// many writes are added
    #[arg(long, env = "MAINSTAY_LIMIT", value_name = "COUNT", default_value_t = 10)]
    #[arg(hide_env_values = true, value_parser = clap::value_parser!(u64).range(1..=1000))]
    limit: u64,
    /// Print once, also on a terminal
    #[arg(long, env = "MAINSTAY_ONCE")]
    once: bool,
}

pub(crate) async fn run(
    arguments: &TopArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let prefix = arguments.prefix.as_deref().unwrap_or_default();
    let read =
        async || client.usage(prefix.as_encoded_bytes(), arguments.limit).await.map(|it| it.value);
    let mut usage = read().await?;
    if arguments.once || output != Output::Table || !std::io::stdout().is_terminal() {
        stdio::show_text(output, &usage, &text(&usage, output))?;
        for (name, why) in &usage.errors {
            stdio::note(&format!("the clients of {name} are missing: {why}"));
        }
        return Ok(Exit::Done);
    }
    let mut problems = String::new();
    loop {
        problems.extend(
            usage
                .errors
                .keys()
                .map(|name| format!("The clients of {} are missing.\n", legible_line(name))),
        );
        stdio::print(&format!("{CLEAR_SCREEN}{}{problems}", text(&usage, output)))?;
        sleep(REFRESH).await;
        problems.clear();
        match read().await {
            Ok(next) => usage = next,
            Err(error) => {
                problems = format!("This is out of date: {}\n", legible_line(&error.to_string()))
            }
        }
    }
}

fn text(usage: &Usage, output: Output) -> String {
    let (total, quota) = (ByteSize(usage.total_bytes), ByteSize(usage.quota_bytes));
    let space = Table::from(tables::space(usage)).show_as("space", output);
    let mut text = match output {
        Output::Table => format!("{}\ntotal {total}; the quota is {quota}\n\n", space.trim_end()),
        Output::Simple | Output::Json => format!("{space}total\t{total}\t{quota}\n"),
    };
    text += &Table::from(tables::clients(usage)).show_as("client", output);
    if !usage.roles.is_empty() {
        text += &Table::from(tables::role_limits(&usage.roles)).show_as("limit", output);
    }
    text
}
