//! `mainstay tls`: a small certificate authority in a directory, and the certificates that it signs.

use std::{fmt::Write as _, io::Write as _, path::PathBuf};

use anyhow::{bail, ensure};
use clap::{Args, Subcommand};
use mainstay_client::diagnosis::text::count;
use mainstay_tls::authority::{Authority, RecordedCertificate, ValidityDays};
use mainstay_world::whole_ms;
use serde_json::json;

use crate::{
    commands::config::refresh_deployment_of,
    exit::{Exit, UsageError},
    flags::node_hosts::{CLIENT_FILE, NodeHosts, ROOT},
    output::{
        Output,
        format::show_time,
        stdio::{BufferedStdout, line},
        table::Table,
    },
};

#[derive(Debug, Args)]
pub(crate) struct TlsArguments {
    /// The directory of the authority and its certificates
    #[arg(long, env = "MAINSTAY_DIR", default_value = "./tls", value_name = "DIR")]
    #[arg(global = true, hide_env_values = true)]
    dir: PathBuf,
    #[command(subcommand)]
    command: TlsCommand,
}

#[derive(Debug, Subcommand)]
enum TlsCommand {
    /// Create a certificate authority (CA), and certificates for nodes and clients
    #[command(
        after_help = "A new authority gets the client root and the node node=localhost, unless \
        you name others. In an existing one, this\ncommand does what `mainstay tls issue` does. Keep \
        ca.key secret: whoever has it can be any node and any user."
    )]
    Init(Identities),
    /// Issue or renew certificates with an existing authority
    Issue(Identities),
    /// List the certificates that the authority has issued
    List,
    /// Add certificates to the revocation list revoked.pem
    Revoke {
        /// Revoke every certificate of this user or node
        #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
        name: Vec<String>,
        /// Revoke this certificate, and the earlier ones of the same name
        #[arg(value_name = "FILE")]
        certificates: Vec<PathBuf>,
    },
}

#[derive(Debug, Clone, Args)]
struct Identities {
    /// Users to make client certificates for. The files have the user's name; those of a new
    /// authority's only user are called client
    #[arg(long, env = "MAINSTAY_CLIENT", value_name = "USER,...", value_parser = user_name)]
    #[arg(hide_env_values = true, value_delimiter = ',')]
    client: Vec<String>,
    /// The nodes, each with the host names and IP addresses at which others dial it
    #[arg(value_name = "NODE=HOST,...")]
    nodes: Vec<NodeHosts>,
}

impl TlsArguments {
    /// Whether the command may change the authority.
    pub(crate) const fn changes_files(&self) -> bool {
        !matches!(self.command, TlsCommand::List)
    }
}

fn user_name(text: &str) -> Result<String, &'static str> {
    let is_file_name = !text.is_empty() && !text.starts_with('.') && !text.contains('/');
    is_file_name
        .then(|| text.to_owned())
        .ok_or("it names files, so it is not empty, has no slash, and does not begin with a dot")
}

pub(crate) fn run(
    TlsArguments { dir, command }: &TlsArguments,
    output: Output,
) -> anyhow::Result<Exit> {
    let text = match command {
        TlsCommand::Init(identities) if !Authority::exists(dir) => {
            let identities = identities.clone().with_defaults();
            identities.check_names()?;
            let authority = Authority::open_or_create(dir)?;
            issue(&authority, true, &identities)? + &usage(&authority, &identities)
        }
        TlsCommand::Init(identities) | TlsCommand::Issue(identities) => {
            let authority = Authority::open(dir)?;
            identities.check_names()?;
            let text = issue(&authority, false, identities)?;
            let none = "No certificate was issued. Name nodes, or users with --client.";
            match command {
                _ if !identities.client.is_empty() || !identities.nodes.is_empty() => text,
                // A script that creates the authority can be run twice.
                TlsCommand::Init(_) => format!("{text}\n{none}"),
                _ => bail!(UsageError(none.to_owned())),
            }
        }
        TlsCommand::Revoke { name, certificates } => {
            revoke(&Authority::open(dir)?, name, certificates)?
        }
        TlsCommand::List => return list(&Authority::open(dir)?, output).map(|()| Exit::Done),
    };
    line(&text)?;
    refresh_deployment_of(dir)?;
    Ok(Exit::Done)
}

impl Identities {
    fn with_defaults(mut self) -> Self {
        if self.client.is_empty() {
            self.client.push(ROOT.to_owned());
        }
        if self.nodes.is_empty() {
            self.nodes.push(NodeHosts::local("node"));
        }
        self
    }

    /// Refuses names whose files would be the same, or those of the authority.
    fn check_names(&self) -> Result<(), UsageError> {
        let mut seen = Vec::new();
        for name in self.nodes.iter().map(|node| &node.name).chain(&self.client) {
            if name == "ca" {
                return Err(UsageError(
                    "the name ca is that of the authority's own files; choose another one"
                        .to_owned(),
                ));
            }
            if seen.contains(&name) {
                return Err(UsageError(format!("the name {name} is given twice")));
            }
            seen.push(name);
        }
        Ok(())
    }

    /// What the files of the user `name` are called.
    fn file_of<'a>(&self, authority: &Authority, is_new: bool, name: &'a str) -> &'a str {
        let is_alone = self.client.len() == 1
            && (name == ROOT || is_new)
            && !authority.files(name).certificate.exists();
        let has_client_file = authority.files(CLIENT_FILE).certificate.exists();
        let may_use = authority.check_owner(CLIENT_FILE, name, &[]).is_ok();
        if may_use && (is_alone || has_client_file) { CLIENT_FILE } else { name }
    }
}

/// Issues all certificates, or none if one would replace somebody else's files. Returns a line for each.
fn issue(authority: &Authority, is_new: bool, identities: &Identities) -> anyhow::Result<String> {
    let nodes = identities.nodes.iter().map(|node| (&*node.name, &*node.name, &node.hosts[..]));
    let users = identities
        .client
        .iter()
        .map(|name| (identities.file_of(authority, is_new, name), &**name, &[][..]));
    let all: Vec<_> = nodes.chain(users).collect();
    for (file, name, hosts) in &all {
        authority.check_owner(file, name, hosts)?;
    }
    let state =
        if is_new { "A new authority was created." } else { "The existing authority is used." };
    let mut text = format!("{state}\nauthority  {}", authority.certificate().display());
    for (file, name, hosts) in all {
        let files = authority.issue(file, name, hosts, ValidityDays::default())?;
        let certificate = files.certificate.display();
        let _never_fails = if hosts.is_empty() {
            write!(text, "\nclient     {certificate}  for the user {name}")
        } else {
            write!(text, "\nnode       {certificate}  for {}", hosts.join(", "))
        };
    }
    Ok(text)
}

fn usage(authority: &Authority, identities: &Identities) -> String {
    let Some(first) = identities.nodes.first() else { return String::new() };
    let (files, ca) = (authority.files(&first.name), authority.certificate());
    let (certificate, key, ca) = (files.certificate.display(), files.key.display(), ca.display());
    format!(
        "\n\nEvery certificate has its private key beside it. A node takes them with\n  \
         --cert-file {certificate} --key-file {key} \\\n  \
         --peer-cert-file {certificate} --peer-key-file {key} --peer-trusted-ca-file {ca}\n\
         and a client with\n  --cacert {ca}",
    )
}

fn revoke(authority: &Authority, names: &[String], files: &[PathBuf]) -> anyhow::Result<String> {
    let mut files = files.to_vec();
    for name in names {
        ensure!(
            !authority.has_certificate_of_predecessor(name)?,
            "{name:?} has a certificate of another authority in ca.crt, which would still be accepted, so \
             nothing was revoked. Finish replacing the authority, as docs/runbook/certificates.md \
             says, and then run this command again; or revoke single certificates by their files"
        );
        let of_name = authority.issued_for(name)?;
        ensure!(
            !of_name.is_empty(),
            "this authority has issued no certificate for {name:?}, so nothing was revoked; \
             `mainstay tls list` shows the names"
        );
        files.extend(of_name);
    }
    // An unset variable leaves no argument.
    if files.is_empty() && authority.has_revocation_list() {
        bail!(UsageError(
            "name a certificate's file, or give --name; nothing was revoked".to_owned()
        ));
    }
    let before = authority.revoked_count()?;
    let list = authority.revoke(&files)?;
    let all = authority.revoked_count()?;
    Ok(format!(
        "{} revokes {}, {} of them new; give it to the nodes as client_crl_file",
        list.display(),
        count(all, "certificate"),
        all - before
    ))
}

fn list(authority: &Authority, output: Output) -> anyhow::Result<()> {
    let mut table = Table::new(&["NAME", "STATE", "EXPIRES", "FILE"]);
    let mut screen = BufferedStdout::new();
    for RecordedCertificate { file, certificate, is_revoked } in authority.issued()? {
        let (name, file) =
            (certificate.name.as_deref().unwrap_or_default(), file.display().to_string());
        let state = if is_revoked { "revoked" } else { "issued" };
        let expires_at_ms = whole_ms(certificate.not_after);
        let row = [name.to_owned(), state.to_owned(), show_time(expires_at_ms), file.clone()];
        match output {
            Output::Simple => writeln!(screen, "{}", row.join("\t"))?,
            Output::Table => table.row(row),
            Output::Json => screen.json(&json!({
                "name": name, "revoked": is_revoked, "expires_at_ms": expires_at_ms, "file": file,
            }))?,
        }
    }
    if output == Output::Table {
        screen.write_all(table.render().as_bytes())?;
    }
    screen.finish()
}
