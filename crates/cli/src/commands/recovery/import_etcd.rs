//! `mainstay import-etcd`: runs the steps of [`mainstay_etcd_migration::import`], and shows their progress and
//! result.

mod follow;
mod report;

use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use futures_util::TryFutureExt as _;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use mainstay_client::{Client, ClientOptions, Credentials, Import, diagnosis::text::count};
use mainstay_etcd_migration::import::{
    ImportError, ImportProgress, ImportSource, Importer, Login, REVISION_JUMP, administrator,
    unmark_users,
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
    signals::Signals,
};

#[derive(Debug, Args)]
#[command(
    after_help = "The cluster of --endpoints must be empty. While the import lasts it refuses \
    writes; when it was\ninterrupted, the same command goes on with it. Without --follow, it fails \
    if etcd is\nwritten meanwhile. docs/operate/etcd.md#importing-into-a-new-cluster has the whole \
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
    /// unless it is given. The import also uses it for the cluster, once that has etcd's users
    #[arg(
        long,
        value_name = "NAME[:PASSWORD]",
        env = "MAINSTAY_FROM_USER",
        hide_env_values = true
    )]
    from_user: Option<UserArgument>,
    /// Leave users and roles out, even if everybody can then read keys that etcd protects
    #[arg(long)]
    without_users: bool,
    /// Lose writes: end the import although etcd was written during the copy, or with --switch,
    /// leave etcd taking writes
    #[arg(long, conflicts_with_all = ["fence", "dry_run", "abandon"])]
    accept_missing_writes: bool,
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
    let login = |user: &Option<UserArgument>, question| {
        let of = |user: &UserArgument| {
            anyhow::Ok(Login { name: user.name.clone(), password: user.password(question)? })
        };
        user.as_ref().map(of).transpose()
    };
    let mut logins = vec![login(&cluster.user, "Password of")?];
    let source_login = login(&arguments.from_user, "Password in etcd of")?;
    logins.extend(source_login.clone().map(Some));
    let client = cluster.client_without_user()?;
    let (_login, client) = administrator(&client, &logins).await.map_err(classified)?;
    if arguments.abandon {
        return abandon(&client, cluster.output).await;
    }
    arguments.live.check(&client, arguments.accept_missing_writes).await?;
    let spool_dir = arguments.spool_dir.clone().unwrap_or_else(std::env::temp_dir);
    let certificates = CertificateArguments {
        cacert: arguments.from_cacert.clone(),
        cert: arguments.from_cert.clone(),
        key: arguments.from_key.clone(),
    };
    let endpoints = arguments.from.iter().flat_map(|list| list.endpoints(&certificates));
    let endpoints: Vec<_> = endpoints.collect();
    let net = certificates.net(&endpoints, Protocol::Http2)?;
    let source_endpoints = endpoints.clone();
    let credentials = source_login.as_ref().map(|it| Credentials::new(&it.name, &it.password));
    let mut source = ImportSource::connect(net, endpoints).await.map_err(classified)?;
    if let Some(Login { name, password }) = source_login {
        source.log_in(name, password).await.map_err(classified)?;
    }
    let endpoints = cluster.endpoints();
    let net = cluster.certificates.net(&endpoints, Protocol::Http2)?;
    let bar = progress_bar();
    let shows_lag = !arguments.live.switch;
    let progress = |progress: ImportProgress<'_>| show(&bar, progress, shows_lag, cluster.output);
    let importer = Importer::new(source, (&client, logins), (net, endpoints), spool_dir, &progress);
    let mut importer = importer.await.map_err(classified)?;
    let FollowArguments { follow, switch, .. } = arguments.live;
    if !arguments.without_users {
        importer.read_users(switch || !follow).await.map_err(classified)?;
        if certificates.cert.is_some() {
            let anonymous = |given: &CertificateArguments, endpoints| {
                let cacert = given.cacert.clone();
                CertificateArguments { cacert, cert: None, key: None }
                    .net(endpoints, Protocol::Http2)
            };
            let to_source = anonymous(&certificates, &source_endpoints)?;
            let endpoints = cluster.endpoints();
            let to_cluster = anonymous(&cluster.certificates, &endpoints)?;
            importer.check_certificates(to_source, to_cluster).await.map_err(classified)?;
        }
    }
    if follow || switch {
        let net = certificates.net(&source_endpoints, Protocol::Http1)?;
        let native = Client::new(net, ClientOptions::new(source_endpoints))
            .with_credentials(credentials)
            .with_batches(false);
        let fence = (!arguments.accept_missing_writes).then_some(&native);
        return Box::pin(follow::run(&arguments.live, fence, importer, cluster.output)).await;
    }
    let report = Box::pin(copy_once(&arguments, importer)).await?;
    bar.finish_and_clear();
    stdio::show_text(cluster.output, &report.json(), report.text().trim_end())?;
    Ok(Exit::Done)
}

/// Runs an import that does not follow, or its dry run.
async fn copy_once(
    arguments: &ImportEtcdArguments,
    mut importer: Importer<'_>,
) -> anyhow::Result<ImportReport> {
    // From here on a signal must not end the process before the spool is deleted.
    let mut interruption = Signals::stopping()?;
    let data = interruption.or(importer.read().map_err(classified)).await?;
    if arguments.dry_run {
        return Ok(ImportReport::new(&importer.source_status, &data, &importer.users));
    }
    importer.begin().await.map_err(classified)?;
    let copy = async {
        importer.write(&data).await?;
        let here = importer.verify(&data).await?;
        Ok((here, importer.end(&data, arguments.accept_missing_writes).await?))
    };
    let (mut here, source_revision) = interruption.or(copy.map_err(classified)).await.context(
        "the import is not complete, and the cluster refuses writes until it is: repeat the \
         command to go on, or give it up with --abandon",
    )?;
    here.revision = importer.revision();
    unmark_users(importer.client()).await.map_err(classified)?;
    if !arguments.accept_missing_writes {
        require_no_later_write(&mut importer).await?;
    }
    let mut report = ImportReport::new(&importer.source_status, &data, &importer.users);
    report.note_end(here, source_revision);
    Ok(report)
}

/// Fails if etcd has taken a write since the last check before the end of the import.
async fn require_no_later_write(importer: &mut Importer<'_>) -> anyhow::Result<()> {
    let last = importer.revision();
    if let Some(now) = importer.source_revision().await.filter(|now| *now > last) {
        bail!(
            "the import has ended at revision {last}, but etcd has moved on to {now}: those writes \
             are missing here, and their revisions will be used again. Keep the clients at etcd \
             and begin again with new data directories, or restart every client"
        );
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
    unmark_users(client).await.map_err(classified)?;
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
