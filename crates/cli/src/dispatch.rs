//! Runs the command that the arguments name, on the runtime that suits it.

use std::future::Future;

use anyhow::Context as _;
use futures_util::FutureExt as _;
use mainstay_disaster_recovery::run_archive_reader;
use tokio::runtime::Builder;

use crate::{
    arguments::{Arguments, Command, VERSION, command_line},
    commands::{
        auth::{enable, role, tls, user},
        cluster::{
            canary, detector, doctor, health, leader, member, protection, read_only, refusals,
            reliability, repairs, scrub, status,
        },
        completion, config,
        data::{compact, del, explain, get, lease, lock, put, txn, watch},
        dev::{bench, local_cluster},
        etcd, man,
        recovery::{
            backup, dr, import_etcd, lost_writes, recover, restore, restore_keys, snapshot,
        },
        serve,
    },
    exit::Exit,
    flags::cluster::ClusterArguments,
};

/// Runs the command of the command line.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<Exit> {
    let cluster = arguments.cluster;
    match arguments.command {
        Command::Dev(dev) => {
            on_one_thread(local_cluster::run(dev, cluster.credentials()?, cluster.output))
        }
        Command::Serve(serve) => serve::run(*serve),
        Command::Etcd(arguments) => etcd::run(&arguments.words, VERSION),
        Command::CheckEtcd(check) => on_one_thread(etcd::check::run(check, &cluster)),
        Command::RevertEtcd(revert) => on_one_thread(etcd::revert::run(revert, cluster.output)),
        Command::Completion(completion) => completion::run(&completion, command_line()),
        Command::Config(config) => config::run(&config),
        Command::Man(man) => man::run(&man, command_line()),
        Command::ReadArchive => {
            run_archive_reader(|reading| on_one_thread(reading.map(|()| Ok(Exit::Done))))
        }
        Command::LostWrites(lost) => on_one_thread(lost_writes::run(lost)),
        Command::Recover(recover) => on_one_thread(recover::run(recover, &cluster)),
        Command::Restore(restore) => on_all_cores(restore::run(restore, cluster.output)),
        Command::RestoreKeys(restore) => {
            on_all_cores(restore_keys::run(restore, &cluster.client()?, cluster.output))
        }
        Command::Backup(backup) => {
            on_all_cores(backup::run(backup, &cluster.client()?, cluster.output))
        }
        Command::ImportEtcd(import) => on_one_thread(Box::pin(import_etcd::run(import, &cluster))),
        Command::Canary(canary) => on_one_thread(canary::run(canary, &cluster)),
        Command::Tls(arguments) => tls::run(&arguments, cluster.output),
        command => on_one_thread(run_client(command, cluster)),
    }
}

async fn run_client(command: Command, cluster: ClusterArguments) -> anyhow::Result<Exit> {
    let client = cluster.client()?;
    let output = cluster.output;
    if matches!(&command, Command::Put(put) if put.reads_standard_input()) {
        cluster.check_piped_password(&client).await?;
    }
    match command {
        Command::Get(get) => get::run(get, &client, output).await,
        Command::Put(put) => put::run(put, &client, output).await,
        Command::Del(del) => del::run(del, &client, output).await,
        Command::Txn(txn) => txn::run(txn, &client, output).await,
        Command::Watch(watch) => watch::run(watch, &client, output).await,
        Command::Explain(explain) => explain::run(explain, &client, output).await,
        Command::Lock(lock) => lock::lock(lock, &client, output).await,
        Command::Elect(elect) => lock::elect(elect, &client, output).await,
        Command::Lease(lease) => lease::run(lease, &client, output).await,
        Command::Compact(compact) => compact::run(&compact, &client, output).await,
        Command::ReadOnly(read_only) => read_only::run(&read_only, &client, output).await,
        Command::Snapshot(snapshot) => snapshot::run(snapshot, &client, output).await,
        Command::Dr(dr) => dr::run(dr, &client, output).await,
        Command::Status(status) => status::run(&status, &client, output).await,
        Command::Member(member) => member::run(&member, &client, output).await,
        Command::Auth(auth) => enable::run(&auth, &client, output).await,
        Command::User(user) => user::run(user, &client, output).await,
        Command::Role(role) => role::run(role, &client, output).await,
        Command::Leader(leader) => leader::run(&leader, &client, output).await,
        Command::Detector(detector) => detector::run(&detector, &client, output).await,
        Command::Scrub(arguments) => scrub::run(&arguments, &client, output).await,
        Command::Repairs(arguments) => repairs::run(&arguments, &client, output).await,
        Command::Refusals(arguments) => refusals::run(&arguments, &client, output).await,
        Command::Reliability(arguments) => reliability::run(&arguments, &client, output).await,
        Command::Protection(arguments) => protection::run(&arguments, &client, output).await,
        Command::Health(health) => health::run(&health, &client, output).await,
        Command::Doctor(doctor) => doctor::run(doctor, &client, output).await,
        Command::Bench(bench) => Box::pin(bench::run(bench, &client, &cluster)).await,
        Command::Dev(_)
        | Command::Serve(_)
        | Command::Etcd(_)
        | Command::CheckEtcd(_)
        | Command::RevertEtcd(_)
        | Command::Completion(_)
        | Command::Config(_)
        | Command::Man(_)
        | Command::ReadArchive
        | Command::Recover(_)
        | Command::LostWrites(_)
        | Command::Restore(_)
        | Command::RestoreKeys(_)
        | Command::ImportEtcd(_)
        | Command::Canary(_)
        | Command::Tls(_)
        | Command::Backup(_) => unreachable!("these commands have runtimes of their own"),
    }
}

/// A restore reads and decodes while it applies entries.
fn on_all_cores<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime =
        Builder::new_multi_thread().enable_all().build().context("start the event loop")?;
    mainstay_process::block_on(&runtime, future)
}

/// Client commands mostly wait for the network, so one thread is enough.
fn on_one_thread<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    mainstay_process::on_one_thread(future).context("start the event loop")?
}
