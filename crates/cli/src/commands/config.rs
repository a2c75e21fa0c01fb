//! `mainstay config`: writes the files of a secure deployment or a template, and checks a configuration.

mod deployment;
mod folders;
mod init;
mod node_options;

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::{Args, Subcommand};
use mainstay_node::{Config, Options};

use self::init::InitArguments;
use crate::{
    commands::serve::configuration,
    exit::{Exit, UsageError},
    log::check_audit_log,
    output::stdio,
};

pub(crate) use self::init::refresh_deployment_of;

#[derive(Debug, Args)]
pub(crate) struct ConfigArguments {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    /// Write the configuration, certificates and keys of a secure cluster, or add nodes to one
    #[command(
        after_help = "It writes one folder for each node and the folder admin. Run it again in \
        the same directory to add nodes or\nrenew certificates; your changes to the configuration \
        files stay. Without any argument, it prints a\ntemplate that lists every option."
    )]
    Init(InitArguments),
    /// Check whether a node could start on this machine with this configuration file
    Check {
        /// The file
        file: PathBuf,
        /// Do not look at the files, addresses, directories and archive that it names
        #[arg(long, env = "MAINSTAY_OPTIONS_ONLY")]
        options_only: bool,
    },
}

impl ConfigArguments {
    /// Whether the command may change a deployment.
    pub(crate) fn changes_files(&self) -> bool {
        matches!(&self.command, ConfigCommand::Init(init) if *init != InitArguments::default())
    }
}

pub(crate) fn run(arguments: &ConfigArguments) -> anyhow::Result<Exit> {
    match &arguments.command {
        ConfigCommand::Init(init) if *init == InitArguments::default() => {
            stdio::print(&template())?
        }
        ConfigCommand::Init(init) => init::run(init)?,
        ConfigCommand::Check { file, options_only } => {
            // With the causes, which name the line and the key, or the file.
            let config =
                check(file, *options_only).map_err(|error| UsageError(format!("{error:#}")))?;
            config.warnings.iter().for_each(|warning| stdio::note(&format!("warning: {warning}")));
            let (file, name, directory) = (file.display(), config.name, config.data_dir.display());
            let verdict =
                if *options_only { "has valid options" } else { "is valid on this machine" };
            stdio::line(&format!("{file} {verdict}: node {name:?} keeps its data in {directory}"))?;
        }
    }
    Ok(Exit::Done)
}

fn check(file: &Path, options_only: bool) -> anyhow::Result<Config> {
    let config = configuration(Options::default(), Some(file), std::env::vars_os())?;
    if !options_only {
        check_audit_log(&config)?;
        let checked = mainstay_tools::process::on_one_thread(mainstay_node::check(&config));
        checked.context("start the event loop")??;
    }
    Ok(config)
}

/// The options with the values that most people change first. All others have their defaults.
const EXAMPLES: [(&str, &str); 6] = [
    ("name", "\"n1\""),
    ("data_dir", "\"/var/lib/mainstay/n1\""),
    ("client_addr", "\"10.0.0.1:2379\""),
    ("peer_addr", "\"10.0.0.1:2380\""),
    ("bootstrap", "[\"n1=10.0.0.1:2380\", \"n2=10.0.0.2:2380\", \"n3=10.0.0.3:2380\"]"),
    ("join", "[\"10.0.0.1:2379\", \"10.0.0.2:2379\", \"10.0.0.3:2379\"]"),
];

/// All options with the help of their flags. Those without an example are commented out.
fn template() -> String {
    let mut text = String::from(
        "# A node of Mainstay: mainstay serve --config FILE\n# The other nodes have another name, \
         data_dir and addresses, and the same bootstrap and join.\n",
    );
    for flag in Options::declared() {
        let (name, help) = (flag.get_id().as_str(), flag.get_help().map(ToString::to_string));
        text.push_str(&format!("\n# {}\n", help.unwrap_or_default()));
        match EXAMPLES.iter().find(|(example, _value)| *example == name) {
            Some((_name, value)) => text.push_str(&format!("{name} = {value}\n")),
            None => text.push_str(&format!("#{name} =\n")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_template_is_a_valid_file_with_every_option() {
        let text = template();
        for name in Options::declared().map(clap::Arg::get_id) {
            assert!(
                text.contains(&format!("\n{name} =")) || text.contains(&format!("\n#{name} ="))
            );
        }
        let options = Options::from_toml(&text, "template".as_ref()).expect("parses");
        let config = Config::resolve(Options::default(), Options::default(), options);
        assert_eq!(config.expect("is valid").name, "n1");
    }
}
