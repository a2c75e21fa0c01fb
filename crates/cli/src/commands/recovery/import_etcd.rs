//! `mainstay import-etcd`: copies the keys of a running etcd into an empty cluster, with their
//! revisions, and its leases, users and roles.
//!
//! The import has three phases, one after the other. First the whole source is read at one revision
//! onto disk (`etcd`, `spool`). Then the data is checked (`survey`). Then it is written to the
//! cluster step by step (`destination`), read back through the same API as the source, and
//! compared. The effect of each step on the store, and the state after an interrupted import, are
//! defined by the store: `mainstay_kv::Import`.

mod destination;
mod etcd;
mod interruption;
mod report;
mod spool;
mod survey;
mod users;

use std::{collections::BTreeSet, path::PathBuf};

use self::destination::Destination;
use self::etcd::{Etcd, EtcdError, Lease};
use self::interruption::Interruption;
use self::report::{Report, Side};
use self::spool::{Fingerprint, Spool};
use self::survey::Survey;
use anyhow::Context;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use mainstay_client::{AuthChange, Client, Import, ImportedLease};
use mainstay_etcd::SavedUsers;
use mainstay_tls::Protocol;

use crate::{
    exit::{Exit, Refusal, Unavailable},
    flags::{
        cluster::{ClusterArguments, EndpointList},
        credentials::UserArgument,
        tls::CertificateArguments,
    },
    output::{
        Output,
        error_report::note,
        stdio::{Screen, line},
    },
};

/// How often the source is read before giving up. A reading fails if etcd compacts its revision in
/// the meantime.
const READINGS_MAX: u32 = 5;

#[derive(Debug, Args)]
#[command(
    after_help = "The cluster of --endpoints must be empty. While the import lasts it refuses \
    writes; when it was\ninterrupted, the same command goes on with it. Nothing is written to \
    etcd, and programs may use it\nuntil they are told the new address: what they write after it \
    was read does not come along.\ndocs/migration.md has the whole procedure."
)]
pub(crate) struct ImportEtcdArguments {
    /// The etcd to read: endpoints of one cluster, separated by commas
    #[arg(long, value_name = "URL,...")]
    #[arg(env = "MAINSTAY_FROM", hide_env_values = true, required_unless_present = "abandon")]
    from: Vec<EndpointList>,
    /// Trust the etcd to read if this authority signed its certificate; --cacert, --cert and --key
    /// are for the cluster
    #[arg(long, value_name = "FILE", env = "MAINSTAY_FROM_CACERT", hide_env_values = true)]
    from_cacert: Option<PathBuf>,
    /// Present this certificate to the etcd to read
    #[arg(long, value_name = "FILE", env = "MAINSTAY_FROM_CERT", hide_env_values = true)]
    from_cert: Option<PathBuf>,
    /// The private key of --from-cert
    #[arg(long, value_name = "FILE", env = "MAINSTAY_FROM_KEY", hide_env_values = true)]
    from_key: Option<PathBuf>,
    /// Log in to the etcd to read as this user, which has the role root; asks for the password
    /// unless it is given
    #[arg(
        long,
        value_name = "NAME[:PASSWORD]",
        env = "MAINSTAY_FROM_USER",
        hide_env_values = true
    )]
    from_user: Option<UserArgument>,
    /// Leave users and roles out, and do not enable authentication
    #[arg(long)]
    without_users: bool,
    /// Read and check everything, say what would be done, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// End an interrupted import: what has arrived stays, and writes are taken again
    #[arg(long, conflicts_with_all = ["from", "dry_run"])]
    abandon: bool,
    /// Where to keep what was read until it is written; it needs the room that the data needs
    /// [default: the system's folder for temporary files]
    #[arg(long, value_name = "DIR", env = "MAINSTAY_SPOOL_DIR", hide_env_values = true)]
    spool_dir: Option<PathBuf>,
}

/// The data that was read from the source.
struct Reading {
    revision: u64,
    spool: Spool,
    leases: Vec<ImportedLease>,
    /// The number of leases that keys refer to, but that had expired before they were read.
    ended_leases: usize,
}

pub(crate) async fn run(
    arguments: ImportEtcdArguments,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let client = cluster.client()?;
    if arguments.abandon {
        return abandon(&client, cluster.output).await;
    }
    let spool_dir = arguments.spool_dir.clone().unwrap_or_else(std::env::temp_dir);
    let certificates = CertificateArguments {
        cacert: arguments.from_cacert.clone(),
        cert: arguments.from_cert.clone(),
        key: arguments.from_key.clone(),
    };
    let endpoints = arguments.from.iter().flat_map(|list| list.endpoints(&certificates));
    let endpoints: Vec<_> = endpoints.collect();
    let net = certificates.net(&endpoints, Protocol::Http2)?;
    let mut source = Etcd::connect(net, endpoints).await.map_err(of_source)?;
    if let Some(user) = &arguments.from_user {
        let password = user.password("Password in etcd of")?;
        source.log_in(user.name.clone(), password).await.map_err(of_source)?;
    }
    let about = source.about().await.map_err(of_source)?;
    let endpoints = cluster.endpoints();
    let net = cluster.certificates.net(&endpoints, Protocol::Http2)?;
    let mut destination = Destination::look(&client, net, endpoints).await?;
    destination.check(&about)?;
    let users = if about.has_users && !arguments.without_users {
        users::read(&mut source, &spool_dir).await.map_err(of_reading)?
    } else {
        SavedUsers::default()
    };
    // From here on a signal must not end the process before the spool is deleted.
    let mut interruption = Interruption::listen()?;
    let reading = read(&mut source, &destination, &spool_dir, cluster.output);
    let reading = interruption.or(reading).await?;
    let survey = Survey::of(&reading, &destination)?;
    survey.check()?;
    destination.check_revision(survey.first_revision, reading.revision)?;
    let mut report = Report::new(&about, &reading, &users);
    if !arguments.dry_run {
        interruption.or(destination.wait_for_format(&client)).await?;
        destination.begin(&client, about.cluster_id).await?;
        let writing = write(&client, &mut destination, &reading, &users);
        let existing = interruption.or(writing).await.context(
            "the import is not complete, and the cluster refuses writes until it is: repeat the \
             command to go on, or give it up with --abandon",
        )?;
        report.note_existing(&existing);
        let verified = interruption.or(verify(&mut destination, &reading)).await;
        // Authentication is enabled last, because it locks this command out, and even if the
        // verification failed.
        if users.is_enabled {
            client.change_auth(&AuthChange::Enable {}).await.context(
                "the import has ended, but the cluster may be open to everybody: run `mainstay auth \
                 enable`",
            )?;
        }
        report.here = Some(verified?);
    }
    print(&report, cluster.output)?;
    Ok(Exit::Done)
}

fn print(report: &Report, output: Output) -> anyhow::Result<()> {
    match output {
        Output::Simple | Output::Table => line(report.text().trim_end()),
        Output::Json => {
            let mut screen = Screen::new();
            screen.json(&report.json())?;
            screen.finish()
        }
    }
}

/// Reads the whole source at one revision.
async fn read(
    source: &mut Etcd,
    destination: &Destination,
    spool_dir: &std::path::Path,
    output: Output,
) -> anyhow::Result<Reading> {
    for _ in 1..READINGS_MAX {
        match read_once(source, destination, spool_dir).await {
            Err(error) if matches!(error.downcast_ref(), Some(EtcdError::Compacted { .. })) => {
                note(&format!("{error}; reading begins anew"), output);
            }
            reading => return reading.map_err(of_reading),
        }
    }
    read_once(source, destination, spool_dir).await.map_err(of_reading)
}

async fn read_once(
    source: &mut Etcd,
    destination: &Destination,
    spool_dir: &std::path::Path,
) -> anyhow::Result<Reading> {
    let revision = source.revision().await?;
    let bar = bar("read", 0);
    let mut spool = Spool::new(spool_dir)?;
    let mut attached = BTreeSet::new();
    let walked = source.walk(revision, |pair, all| {
        bar.set_length(all);
        bar.inc(1);
        if pair.lease != 0 {
            attached.insert(pair.lease);
        }
        spool.push(&pair).context("write the keys that were read; see --spool-dir")
    });
    walked.await?;
    bar.finish_and_clear();
    // Leases have no revisions, so they are read after the keys. A lease that is missing now has
    // expired since, and its keys were deleted with it.
    let present = source.leases(&attached).await?;
    let ids: BTreeSet<u64> = present.iter().map(|lease| lease.id).collect();
    let ended: Vec<u64> = attached.difference(&ids).copied().collect();
    let shortest = destination.limits().lease_ttl_ms_min;
    let leases = present.iter().map(|lease| ImportedLease { id: lease.id, ttl_ms: lease.ttl_ms });
    let shortly = ended.iter().map(|id| ImportedLease { id: *id, ttl_ms: shortest });
    Ok(Reading {
        revision,
        spool,
        leases: leases.chain(shortly).collect(),
        ended_leases: ended.len(),
    })
}

/// Writes the data to the destination; returns the users that it had already.
async fn write(
    client: &Client,
    destination: &mut Destination,
    reading: &Reading,
    users: &SavedUsers,
) -> anyhow::Result<Vec<String>> {
    if !destination.is_empty() {
        let bar = bar("compare", reading.spool.fingerprint().keys());
        destination.forget_what_changed(client, reading, &bar).await?;
        bar.finish_and_clear();
    }
    destination.write_leases(client, &reading.leases).await?;
    let bar = bar("write", reading.spool.fingerprint().keys());
    destination.write_pairs(client, &reading.spool, &bar).await?;
    bar.finish_and_clear();
    let existing = users::write(destination.etcd(), users).await?;
    destination.end(client, reading.revision).await?;
    Ok(existing)
}

/// Reads the destination back through the same API as the source, and compares.
async fn verify(destination: &mut Destination, reading: &Reading) -> anyhow::Result<Side> {
    let expected = reading.spool.fingerprint();
    let bar = bar("verify", expected.keys());
    let mut found = Fingerprint::default();
    let walked = destination.etcd().walk(reading.revision, |pair, _all| {
        found.add(&pair);
        bar.inc(1);
        Ok(())
    });
    walked.await.context("the import is complete; reading it back failed")?;
    bar.finish_and_clear();
    let wanted = reading.leases.iter().map(|lease| lease.id).collect();
    let leases = destination.etcd().leases(&wanted).await.context("read the leases back")?;
    let has = |wanted: &&ImportedLease| {
        leases.iter().any(|lease: &Lease| (lease.id, lease.ttl_ms) == (wanted.id, wanted.ttl_ms))
    };
    let alive = reading.leases.len() - reading.ended_leases;
    let arrived = reading.leases[..alive].iter().filter(has).count();
    if found.value() != expected.value() {
        anyhow::bail!(
            "the import ended, but {} keys were read back at revision {} and are not the {} keys \
             that were read from etcd: do not use this cluster, and begin again with new data \
             folders",
            found.keys(),
            reading.revision,
            expected.keys()
        );
    }
    Ok(Side {
        keys: found.keys(),
        bytes: found.bytes(),
        leases: arrived as u64,
        revision: reading.revision,
    })
}

async fn abandon(client: &Client, output: Output) -> anyhow::Result<Exit> {
    let state = client.import_state().await?.value;
    if state.source.is_none() {
        let why = "no import is going on: there is nothing to abandon, and nothing was done";
        return Err(Refusal(why.to_owned()).into());
    }
    let end = Import::End { after_revision: state.revision, revision: state.revision };
    let left = client.import(&end).await?.value;
    match output {
        Output::Simple | Output::Table => line(&format!(
            "the import was given up: {} keys and {} leases of it are here, and writes are taken \
             again; `mainstay del --all` deletes them, and for another import take new data folders",
            left.keys, left.leases
        ))?,
        Output::Json => {
            let mut screen = Screen::new();
            screen.json(&left)?;
            screen.finish()?;
        }
    }
    Ok(Exit::Done)
}

/// A progress bar on standard error; hidden if standard error is not a terminal.
fn bar(what: &'static str, len: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:>8} [{bar:40}] {pos} of {len} keys, {eta} left")
        .expect("the template is a constant");
    ProgressBar::new(len).with_style(style.progress_chars("=> ")).with_message(what)
}

/// Converts an error of the source. The destination was not changed by then.
fn of_source(error: EtcdError) -> anyhow::Error {
    match error {
        EtcdError::Unavailable(why) => {
            Unavailable(format!("etcd cannot be read: {why}; nothing was done")).into()
        }
        _ if error.needs_login() || error.says("permission denied") => Refusal(format!(
            "etcd cannot be read: {error}; nothing was done: name a user with the role root with \
             --from-user"
        ))
        .into(),
        EtcdError::Refused { .. } | EtcdError::Compacted { .. } => {
            Refusal(format!("etcd cannot be read: {error}; nothing was done")).into()
        }
    }
}

fn of_reading(error: anyhow::Error) -> anyhow::Error {
    match error.downcast::<EtcdError>() {
        Ok(error) => of_source(error),
        Err(error) => error,
    }
}
