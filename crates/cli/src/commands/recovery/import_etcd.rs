//! `mainstay import-etcd`: runs the steps of [`mainstay_etcd_migration::import`], and shows their progress and
//! result.

mod follow;
mod report;

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use futures_util::TryFutureExt as _;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use mainstay_client::{AuthChange, Client, Import, diagnosis::text::count};
use mainstay_etcd_migration::{
    SnapshotUsersAndRoles,
    import::{ImportError, ImportProgress, ImportSource, Importer, REVISION_JUMP},
};
use mainstay_tls::Protocol;

use self::{follow::FollowArguments, report::ImportReport};
use crate::{
    exit::{CommandRefused, Exit, ExternalServerUnavailable},
    flags::{
        cluster::{ClusterArguments, EndpointList},
        credentials::UserArgument,
        tls::CertificateArguments,
    },
    output::{Output, error_report::note, stdio},
    stop_signals::StopSignals,
};

#[derive(Debug, Args)]
#[command(
    after_help = "The cluster of --endpoints must be empty. While the import lasts it refuses \
    writes; when it was\ninterrupted, the same command goes on with it. Without --follow, what is \
    written to etcd\nafter it was read does not come along. docs/guides/migration.md has the whole \
    procedure."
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
    #[command(flatten)]
    live: FollowArguments,
    /// Read and check everything, say what would be done, and write nothing
    #[arg(long)]
    dry_run: bool,
    /// End an interrupted import: what has arrived stays, and writes are taken again
    #[arg(long, conflicts_with_all = ["from", "dry_run"])]
    abandon: bool,
    /// Where to keep what was read until it is written; it needs the room that the data needs
    /// [default: the system's directory for temporary files]
    #[arg(long, value_name = "DIR", env = "MAINSTAY_SPOOL_DIR", hide_env_values = true)]
    spool_dir: Option<PathBuf>,
}

pub(crate) async fn run(
    arguments: ImportEtcdArguments,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let client = cluster.client()?;
    if arguments.abandon {
        return abandon(&client, cluster.output).await;
    }
    arguments.live.check(&client).await?;
    let spool_dir = arguments.spool_dir.clone().unwrap_or_else(std::env::temp_dir);
    let certificates = CertificateArguments {
        cacert: arguments.from_cacert.clone(),
        cert: arguments.from_cert.clone(),
        key: arguments.from_key.clone(),
    };
    let endpoints = arguments.from.iter().flat_map(|list| list.endpoints(&certificates));
    let endpoints: Vec<_> = endpoints.collect();
    let net = certificates.net(&endpoints, Protocol::Http2)?;
    let mut source = ImportSource::connect(net, endpoints).await.map_err(classified)?;
    if let Some(user) = &arguments.from_user {
        let password = user.password("Password in etcd of")?;
        source.log_in(user.name.clone(), password).await.map_err(classified)?;
    }
    let endpoints = cluster.endpoints();
    let net = cluster.certificates.net(&endpoints, Protocol::Http2)?;
    let bar = progress_bar();
    let shows_lag = !arguments.live.switch;
    let progress = |progress: ImportProgress<'_>| show(&bar, progress, shows_lag, cluster.output);
    let importer = Importer::new(source, &client, (net, endpoints), spool_dir, &progress);
    let mut importer = importer.await.map_err(classified)?;
    if arguments.live.follow || arguments.live.switch {
        let with_users = !arguments.without_users;
        let run = follow::run(&arguments.live, with_users, importer, &client, cluster.output);
        return Box::pin(run).await;
    }
    if !arguments.without_users {
        importer.read_users().await.map_err(classified)?;
    }
    // From here on a signal must not end the process before the spool is deleted.
    let mut interruption = StopSignals::listen()?;
    let data = interruption.or(importer.read().map_err(classified)).await?;
    let mut report = ImportReport::new(&importer.source_status, &data, &importer.users);
    if !arguments.dry_run {
        importer.begin().await.map_err(classified)?;
        let end = interruption.or(importer.write(&data).map_err(classified)).await.context(
            "the import is not complete, and the cluster refuses writes until it is: repeat the \
             command to go on, or give it up with --abandon",
        )?;
        report.note_end(&end);
        let verified = interruption.or(importer.verify(&data).map_err(classified)).await;
        // Authentication is enabled last, because it locks this command out, and even if the
        // verification failed.
        enable_authentication(&client, &importer.users).await?;
        report.here = Some(verified?);
    }
    bar.finish_and_clear();
    stdio::show_text(cluster.output, &report.json(), report.text().trim_end())?;
    Ok(Exit::Done)
}

/// Enables authentication if the source has it.
async fn enable_authentication(
    client: &Client,
    users: &SnapshotUsersAndRoles,
) -> anyhow::Result<()> {
    if users.is_enabled {
        client.change_auth(&AuthChange::Enable {}).await.context(
            "the import has ended, but the cluster may be open to everybody: run `mainstay auth \
             enable`",
        )?;
    }
    Ok(())
}

async fn abandon(client: &Client, output: Output) -> anyhow::Result<Exit> {
    let state = client.import_state().await?.value;
    if state.source.is_none() {
        let why = "no import is going on: there is nothing to abandon, and nothing was done";
        return Err(CommandRefused(why.to_owned()).into());
    }
    // The source may have used the revisions after this one.
    let revision = state.revision.saturating_add(REVISION_JUMP);
    let end = Import::End { after_revision: state.revision, revision };
    let left = client.import(&end).await?.value;
    let text = format!(
        "the import was given up: {} and {} of it are here, and writes are taken \
         again; `mainstay del --all` deletes them, and for another import take new data directories",
        count(left.keys, "key"),
        count(left.leases, "lease")
    );
    stdio::show_text(output, &left, &text)?;
    Ok(Exit::Done)
}

/// A progress bar on standard error; hidden if standard error is not a terminal.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{msg:>8} [{bar:40}] {pos} of {len} keys, {eta} left")
        .expect("the template is a constant");
    ProgressBar::new(0)
        .with_style(style.progress_chars("=> "))
        .with_finish(ProgressFinish::AndClear)
}

fn show(bar: &ProgressBar, progress: ImportProgress<'_>, shows_lag: bool, output: Output) {
    match progress {
        ImportProgress::Phase(name, keys) => {
            bar.reset();
            bar.set_length(keys);
            bar.set_message(name);
        }
        ImportProgress::Total(keys) => bar.set_length(keys),
        ImportProgress::Keys(keys) => bar.inc(keys),
        ImportProgress::Restart(error) => {
            bar.suspend(|| note(&format!("{error}; reading begins anew"), output));
        }
        ImportProgress::Note(text) => {
            bar.finish_and_clear();
            note(text, output);
        }
        // A reader that has gone away is no reason to stop following.
        ImportProgress::Lag(lag) if shows_lag => drop(follow::print_lag(lag, output)),
        ImportProgress::Lag(_) => {}
    }
}

/// Converts an error to the type by which the exit code and the advice are chosen.
fn classified(error: ImportError) -> anyhow::Error {
    match error {
        ImportError::Refused(why) => CommandRefused(why).into(),
        ImportError::Unavailable(why) => ExternalServerUnavailable(why).into(),
        ImportError::Call(error) => error.into(),
        other => other.into(),
    }
}
