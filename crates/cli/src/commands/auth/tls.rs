//! `mainstay tls`: a small certificate authority in a directory, and the certificates that it signs.

use std::{fmt::Write as _, path::PathBuf, str::FromStr};

use clap::{Args, Subcommand};
use mainstay_tls::authority::{Authority, ValidityDays};

use crate::{exit::Exit, output::stdio::line};

/// The names under which every node can be dialled on its own machine.
const LOCAL: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Debug, Args)]
pub(crate) struct TlsArguments {
    #[command(subcommand)]
    command: TlsCommand,
}

#[derive(Debug, Subcommand)]
enum TlsCommand {
    /// Create a certificate authority (CA), and certificates for nodes and clients
    Init(TlsInitArguments),
    /// Write the certificate revocation list revoked.pem, replacing any earlier list
    Revoke(RevokeArguments),
}

#[derive(Debug, Args)]
struct RevokeArguments {
    /// Where the authority is
    #[arg(long, env = "MAINSTAY_DIR", default_value = "./tls", value_name = "DIR")]
    #[arg(hide_env_values = true)]
    dir: PathBuf,
    /// All certificates that are revoked
    #[arg(value_name = "FILE")]
    certificates: Vec<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "An authority that the directory has already is used again, so the same \
    command renews the certificates\nand others add nodes. Keep ca.key secret: whoever has it can \
    be any node and any user.")]
struct TlsInitArguments {
    /// Where the authority and the certificates are
    #[arg(long, env = "MAINSTAY_DIR", default_value = "./tls", value_name = "DIR")]
    #[arg(hide_env_values = true)]
    dir: PathBuf,
    /// Users to make client certificates for; the files are called client, or by the users' names if
    /// there are several
    #[arg(long, env = "MAINSTAY_CLIENT", default_value = "root", value_name = "USER,...")]
    #[arg(hide_env_values = true, value_delimiter = ',')]
    client: Vec<String>,
    /// The nodes, each with the host names and IP addresses at which others dial it
    #[arg(value_name = "NODE=HOST,...", default_value = "node=localhost")]
    nodes: Vec<NodeHosts>,
}

/// A node and its hosts.
#[derive(Debug, Clone, PartialEq, Eq)]
struct NodeHosts {
    name: String,
    hosts: Vec<String>,
}

impl FromStr for NodeHosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, hosts) = text.split_once('=').unwrap_or((text, text));
        let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if name.is_empty() || name.starts_with('.') || !name.bytes().all(is_name) {
            return Err("a node is written NAME=HOST,...; its name is that of its files".to_owned());
        }
        let hosts = hosts.split(',').map(str::trim).filter(|host| !host.is_empty());
        let mut hosts: Vec<_> = hosts.map(str::to_owned).collect();
        if let Some(host) = hosts.iter().find(|host| host.contains(['/', ' ']) || has_port(host)) {
            return Err(format!("{host:?} is no host; write it without a port"));
        }
        hosts.extend(LOCAL.iter().filter(|local| !text.contains(*local)).map(ToString::to_string));
        Ok(Self { name: name.to_owned(), hosts })
    }
}

/// Whether this is `host:port`; an IPv6 address has more colons.
fn has_port(host: &str) -> bool {
    host.matches(':').count() == 1
}

pub(crate) fn run(arguments: &TlsArguments) -> anyhow::Result<Exit> {
    match &arguments.command {
        TlsCommand::Init(init) => make(init)?,
        TlsCommand::Revoke(RevokeArguments { dir, certificates }) => {
            let list = Authority::open(dir)?.revoke(certificates)?;
            let count = certificates.len();
            line(&format!(
                "{} revokes {count}; nodes read it as --client-crl-file",
                list.display()
            ))?;
        }
    }
    Ok(Exit::Done)
}

fn make(TlsInitArguments { dir, client, nodes }: &TlsInitArguments) -> anyhow::Result<()> {
    let authority = Authority::open(dir)?;
    let mut text = format!("authority  {}\n", authority.certificate().display());
    for NodeHosts { name, hosts } in nodes {
        let files = authority.issue(name, name, hosts, ValidityDays::default())?;
        let (certificate, hosts) = (files.certificate.display(), hosts.join(", "));
        let _never_fails = writeln!(text, "node       {certificate}  for {hosts}");
    }
    for name in client {
        let file = if client.len() == 1 { "client" } else { name };
        let files = authority.issue(file, name, &[], ValidityDays::default())?;
        let certificate = files.certificate.display();
        let _never_fails = writeln!(text, "client     {certificate}  for the user {name}");
    }
    let first = nodes.first().map_or("node", |node| &node.name);
    let file = |name: &str| dir.join(name).display().to_string();
    let (certificate, key) = (file(&format!("{first}.crt")), file(&format!("{first}.key")));
    let ca = authority.certificate().display().to_string();
    let _never_fails = write!(
        text,
        "\nEvery certificate has its private key beside it. A node takes them with\n  \
         --cert-file {certificate} --key-file {key} \\\n  \
         --peer-cert-file {certificate} --peer-key-file {key} --peer-trusted-ca-file {ca}\n\
         and a client with\n  --cacert {ca}",
    );
    line(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hosts_of_a_node_are_the_given_ones_and_localhost() {
        let hosts = |text: &str| text.parse::<NodeHosts>().map(|node| node.hosts);
        let wanted = ["10.0.0.1", "n1.example", "localhost", "127.0.0.1", "::1"];
        assert_eq!(hosts("n1=10.0.0.1, n1.example").expect("a node"), wanted);
        assert_eq!(hosts("n1").expect("a node"), ["n1", "localhost", "127.0.0.1", "::1"]);
        assert_eq!(hosts("n1=localhost").expect("a node"), LOCAL);
        for text in ["", "=a", "../n1=a", "n1=a:2379", "n1=http://a", "n 1=a"] {
            assert!(hosts(text).is_err(), "{text}");
        }
    }
}
