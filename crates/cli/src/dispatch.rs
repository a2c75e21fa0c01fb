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
            reliability, repairs, scrub, settings, status, top,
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
};

/// Runs the command of the command line.
pub(crate) fn run(arguments: Arguments) -> anyhow::Result<Exit> {
    let cluster = arguments.cluster;
    let (client, output) = (|| cluster.client(), cluster.output);
    match arguments.command {
        Command::Dev(dev) => on_one_thread(local_cluster::run(dev, cluster.credentials()?, output)),
        Command::Serve(serve) => serve::run(*serve),
        Command::Etcd(arguments) => etcd::run(&arguments.words, VERSION),
        Command::CheckEtcd(check) => on_one_thread(etcd::check::run(check, &cluster)),
        Command::RevertEtcd(revert) => on_one_thread(etcd::revert::run(revert, output)),
        Command::Completion(completion) => completion::run(&completion, command_line()),
        Command::Config(config) => config::run(&config),
        Command::Man(man) => man::run(&man, command_line()),
        Command::ReadArchive => {
            run_archive_reader(|reading| on_one_thread(reading.map(|()| Ok(Exit::Done))))
        }
        Command::LostWrites(lost) => on_one_thread(lost_writes::run(lost)),
        Command::Recover(recover) => on_one_thread(recover::run(recover, &cluster)),
        Command::Restore(restore) => on_all_cores(restore::run(restore, output)),
        Command::RestoreKeys(restore) => {
            on_all_cores(restore_keys::run(restore, &client()?, output))
        }
        Command::Backup(backup) => on_all_cores(backup::run(backup, &client()?, output)),
        Command::ImportEtcd(import) => on_one_thread(import_etcd::run(import, &cluster)),
        Command::Canary(canary) => on_one_thread(canary::run(canary, &cluster)),
        Command::Tls(arguments) => tls::run(&arguments, output),
        Command::Put(put) => on_one_thread(async {
            let client = client()?;
            if put.reads_standard_input() {
                cluster.check_piped_password(&client).await?;
            }
            put::run(put, &client, output).await
        }),
        Command::Get(get) => on_one_thread(get::run(get, &client()?, output)),
        Command::Del(del) => on_one_thread(del::run(del, &client()?, output)),
        Command::Txn(txn) => on_one_thread(txn::run(txn, &client()?, output)),
        Command::Watch(watch) => on_one_thread(watch::run(watch, &client()?, output)),
        Command::Explain(explain) => on_one_thread(explain::run(explain, &client()?, output)),
        Command::Lock(lock) => on_one_thread(lock::lock(lock, &client()?, output)),
        Command::Elect(elect) => on_one_thread(lock::elect(elect, &client()?, output)),
        Command::Lease(lease) => on_one_thread(lease::run(lease, &client()?, output)),
        Command::Compact(compact) => on_one_thread(compact::run(&compact, &client()?, output)),
        Command::ReadOnly(read_only) => {
            on_one_thread(read_only::run(&read_only, &client()?, output))
        }
        Command::Snapshot(snapshot) => on_one_thread(snapshot::run(snapshot, &client()?, output)),
        Command::Dr(dr) => on_one_thread(dr::run(dr, &client()?, output)),
        Command::Status(status) => {
            on_one_thread(status::run(&status, &client()?, &cluster.examination_scope(), output))
        }
        Command::Top(it) => on_one_thread(top::run(&it, &client()?, output)),
        Command::Settings(it) => on_one_thread(settings::run(&it, &client()?, output)),
        Command::Member(member) => on_one_thread(member::run(&member, &client()?, output)),
        Command::Auth(auth) => on_one_thread(enable::run(&auth, &client()?, output)),
        Command::User(user) => on_one_thread(user::run(user, &client()?, output)),
        Command::Role(role) => on_one_thread(role::run(role, &client()?, output)),
        Command::Leader(leader) => on_one_thread(leader::run(&leader, &client()?, output)),
        Command::Detector(detector) => on_one_thread(detector::run(&detector, &client()?, output)),
        Command::Scrub(it) => on_one_thread(scrub::run(&it, &client()?, output)),
        Command::Repairs(it) => on_one_thread(repairs::run(&it, &client()?, output)),
        Command::Refusals(it) => on_one_thread(refusals::run(&it, &client()?, output)),
        Command::Reliability(it) => on_one_thread(reliability::run(&it, &client()?, output)),
        Command::Protection(it) => on_one_thread(protection::run(&it, &client()?, output)),
        Command::Health(health) => on_one_thread(health::run(&health, &client()?, output)),
        Command::Doctor(doctor) => {
            on_one_thread(doctor::run(doctor, &client()?, &cluster.examination_scope(), output))
        }
        Command::Bench(bench) => on_one_thread(bench::run(bench, &client()?, &cluster)),
    }
}

/// A restore reads and decodes while it applies entries.
fn on_all_cores<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    let runtime =
        Builder::new_multi_thread().enable_all().build().context("start the event loop")?;
    mainstay_tools::process::block_on(&runtime, future)
}

/// Client commands mostly wait for the network, so one thread is enough.
fn on_one_thread<T>(future: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    // Boxed, so that the event loop is compiled once for all commands.
    mainstay_tools::process::on_one_thread(future.boxed_local()).context("start the event loop")?
}
