//! `mainstay bench`: measures a cluster under load, with `mainstay_tools::bench`.

use std::{num::NonZero, thread, time::Duration};

use anyhow::{Context, bail};
use clap::Args;
use mainstay_client::Client;
use mainstay_node::parse_size;
use mainstay_tls::Protocol;
use mainstay_tools::bench::{
    KubernetesOptions, LoadMode, LoadPlan, Objects, POD_BYTES_MEAN, PREFIX, TargetApi,
    WatchLoadOptions, interruption, measure, measure_fan_out, measure_kubernetes, preload,
    reach_etcd,
};

use crate::{
    exit::{Exit, UsageError},
    flags::cluster::ClusterArguments,
    output::{Output, error_report::note, format::parse_duration, stdio},
};

/// The default number of keys for `--mode cas`: few, so that the clients conflict.
const CAS_KEYS: u64 = 100;
const KEYS: u64 = 100_000;
/// The default number of gRPC connections.
const CONNECTIONS: u32 = 12;
const VALUE_BYTES_MAX: usize = 1_536 * 1_024;
const MEASURED_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

const UNOPTIMISED: &str = "this binary is not optimised, so its results are far below what \
    Mainstay can do; run it and the nodes from `cargo build --release -p mainstay-cli`";

#[derive(Debug, Clone, Args)]
pub(crate) struct BenchArguments {
    /// Workload of the clients
    #[arg(long, env = "MAINSTAY_MODE", value_enum, default_value_t, value_name = "MODE")]
    mode: LoadMode,
    /// The API that the clients use
    #[arg(long, env = "MAINSTAY_API", value_enum, default_value_t, value_name = "API")]
    api: TargetApi,
    /// Number of clients; they are spread over all endpoints
    #[arg(long, env = "MAINSTAY_CLIENTS", default_value_t = 64, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    clients: u32,
    /// With --api etcd, the number of connections that the clients share [default: 12]
    #[arg(long, env = "MAINSTAY_CONNECTIONS", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: Option<u32>,
    /// With --mode watch, the number of clients that write
    #[arg(long, env = "MAINSTAY_WRITERS", default_value_t = 1, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    writers: u32,
    /// With --api etcd, the number of streams that carry the watches [default: one each]
    #[arg(long, env = "MAINSTAY_STREAMS", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    streams: Option<u32>,
    /// With --api etcd, each client watches a key of its own instead of all keys
    #[arg(long, env = "MAINSTAY_ONE_KEY_EACH", conflicts_with = "keys")]
    one_key_each: bool,
    /// With --api etcd, the number of further watchers that never read their events
    #[arg(long, env = "MAINSTAY_DEAF", default_value_t = 0, value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000))]
    deaf: u32,
    /// Number of threads for the modes put, get, stale-get, mixed and cas [default: one per core]
    #[arg(long, env = "MAINSTAY_THREADS", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_024))]
    threads: Option<u32>,
    /// Size of a value, in bytes or such as 4KiB, except with --mode kubernetes
    #[arg(long, env = "MAINSTAY_VALUE_SIZE", default_value_t = 256, value_name = "SIZE")]
    #[arg(value_parser = parse_value_size)]
    value_size: usize,
    /// Number of different keys [default: 100000, with cas 100, with kubernetes 10000]
    #[arg(long, env = "MAINSTAY_KEYS", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=99_999_999))]
    keys: Option<u64>,
    /// Duration of the measurement, in seconds or such as 5m
    #[arg(long, env = "MAINSTAY_SECONDS", default_value = "10", value_name = "TIME")]
    #[arg(value_parser = parse_measured_time)]
    seconds: Duration,
    /// Duration of the load before the measurement
    #[arg(long, env = "MAINSTAY_WARM_UP", default_value = "1s", value_parser = parse_duration)]
    #[arg(value_name = "TIME")]
    warm_up: Duration,
    /// Send this many requests per second in total, without waiting for responses (open loop)
    #[arg(long, env = "MAINSTAY_RATE", value_name = "PER SECOND")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    rate: Option<u32>,
    /// Write all keys before the measurement
    #[arg(long, env = "MAINSTAY_PRELOAD")]
    preload: bool,
    #[command(flatten)]
    kubernetes: KubernetesArguments,
    /// Pause this process for a while and measure the longest time without an acknowledged write
    #[arg(long, env = "MAINSTAY_STOP_PID", hide = true, value_name = "PID")]
    stop_pid: Option<u32>,
    /// With --mode fan-out, the number of watches; each client is a stream
    #[arg(long, env = "MAINSTAY_WATCHES", hide = true, default_value_t = 100_000)]
    #[arg(value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    watches: u64,
}

fn parse_value_size(text: &str) -> Result<usize, &'static str> {
    parse_size(text)
        .and_then(|bytes| usize::try_from(bytes).ok())
        .filter(|bytes| *bytes <= VALUE_BYTES_MAX)
        .ok_or("it is a size up to 1.5MiB, such as 256 or 4KiB")
}

fn parse_measured_time(text: &str) -> Result<Duration, String> {
    let time = parse_duration(text)?;
    (time <= MEASURED_TIME_MAX).then_some(time).ok_or_else(|| "it is at most 24h".to_owned())
}

/// Refuses what the chosen API does not support.
fn check_api(arguments: &BenchArguments) -> Result<(), UsageError> {
    let BenchArguments { api, mode, connections, streams, one_key_each, deaf, .. } = arguments;
    let why = match api {
        TargetApi::Native | TargetApi::Rust
            if connections.or(*streams).is_some() || *one_key_each || *deaf > 0 =>
        {
            "--connections, --streams, --one-key-each and --deaf need --api etcd".to_owned()
        }
        TargetApi::Etcd
            if matches!(mode, LoadMode::Cas | LoadMode::Checked | LoadMode::Transfer) =>
        {
            format!("--mode {} needs --api native", mode.name())
        }
        TargetApi::Native | TargetApi::Rust
            if matches!(mode, LoadMode::Kubernetes | LoadMode::FanOut | LoadMode::Renew) =>
        {
            format!("--mode {} needs --api etcd", mode.name())
        }
        TargetApi::Rust if !mode.can_use_rust_client() => {
            format!("--mode {} needs --api native or etcd", mode.name())
        }

        _ => return Ok(()),
    };
    Err(UsageError(why))
}

fn plan(
    arguments: &BenchArguments,
    client: &Client,
    cluster: &ClusterArguments,
) -> anyhow::Result<LoadPlan> {
    check_api(arguments)?;
    let keys = match arguments.mode {
        LoadMode::Cas => CAS_KEYS,
        LoadMode::Kubernetes => PODS,
        _ if arguments.one_key_each => arguments.clients.into(),
        _ => KEYS,
    };
    let (protocol, connections) = match arguments.api {
        TargetApi::Native | TargetApi::Rust => (Protocol::Http1, arguments.clients),
        TargetApi::Etcd => (Protocol::Http2, arguments.connections.unwrap_or(CONNECTIONS)),
    };
    let busy = if arguments.mode == LoadMode::Watch { arguments.writers } else { 1 };
    let connections = connections.min(arguments.clients.max(busy)) as usize;
    let clients = arguments.clients as usize;
    let cores = || thread::available_parallelism().map_or(1, NonZero::get);
    let threads = arguments.threads.map_or_else(cores, |threads| threads as usize);
    Ok(LoadPlan {
        mode: arguments.mode,
        api: arguments.api,
        net: cluster.certificates.net(&cluster.endpoints(), protocol)?,
        credentials: client.credentials().cloned(),
        endpoints: cluster.endpoints(),
        clients,
        connections,
        threads: threads.min(connections),
        watches: WatchLoadOptions {
            writers: arguments.writers as usize,
            streams: arguments.streams.map_or(clients, |streams| clients.min(streams as usize)),
            one_key_each: arguments.one_key_each,
            deaf: arguments.deaf as usize,
            count: arguments.watches,
        },
        value_size: match arguments.mode {
            LoadMode::Kubernetes => POD_BYTES_MEAN,
            _ => arguments.value_size,
        },
        keys: arguments.keys.unwrap_or(keys),
        duration: arguments.seconds,
        warm_up: arguments.warm_up,
        rate: arguments.rate,
        timeout: cluster.timeout,
    })
}

pub(crate) async fn run(
    arguments: BenchArguments,
    client: &Client,
    cluster: &ClusterArguments,
) -> anyhow::Result<Exit> {
    let plan = plan(&arguments, client, cluster)?;
    let kubernetes = arguments.kubernetes.options(&plan)?;
    if arguments.stop_pid.is_some() != (plan.mode == LoadMode::Freeze) {
        bail!(UsageError("--stop-pid and --mode freeze must be used together".to_owned()));
    }
    if env!("MAINSTAY_OPT_LEVEL") == "0" {
        note(UNOPTIMISED, cluster.output);
    }
    let interrupted = match (plan.mode, arguments.stop_pid) {
        (LoadMode::FirstWrite, _) => interruption::first_write(&plan).await,
        (LoadMode::FanOut, _) => measure_fan_out(&plan).await,
        (LoadMode::Gap, _) => interruption::gap(&plan).await,
        (LoadMode::Transfer, _) => interruption::transfer(&plan, client).await,
        (_, Some(pid)) => interruption::freeze(&plan, pid).await,
        (_, None) => {
            return load(&plan, kubernetes, arguments.preload, client, cluster.output).await;
        }
    };
    stdio::line(&interrupted?.to_string())?;
    Ok(Exit::Done)
}

async fn load(
    plan: &LoadPlan,
    kubernetes: Option<KubernetesOptions>,
    preloads: bool,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    // If the cluster cannot be reached, this reports it once, instead of a million failed requests.
    let (members, delete) = match plan.api {
        TargetApi::Native | TargetApi::Rust => {
            (client.cluster().await?.value.members, "mainstay del")
        }
        TargetApi::Etcd => reach_etcd(plan).await.map(|()| (Vec::new(), "etcdctl del"))?,
    };
    let client = &client.with_batches(plan.api == TargetApi::Rust);
    if members.len() > plan.endpoints.len() && plan.api != TargetApi::Rust {
        let (asked, all) = (plan.endpoints.len(), members.len());
        let text = format!("only {asked} of {all} members get load; list all in --endpoints");
        note(&text, output);
    }
    if preloads || plan.mode.writes() {
        // Printed before the load, because a load that is interrupted or fills the store leaves
        // keys too.
        let text = format!(
            "the written keys are kept for the next run; `{delete} {PREFIX} --prefix` deletes \
             them"
        );
        note(&text, output);
    }
    let report = if let Some(options) = kubernetes {
        measure_kubernetes(plan, options, preloads).await?
    } else {
        if preloads {
            preload(plan, client).await.context("write all keys first")?;
        }
        if plan.duration.is_zero() { None } else { Some(measure(plan, client).await?) }
    };
    let Some(report) = report else { return Ok(Exit::Done) };
    stdio::show_text(output, &report.json(), &report.text())?;
    Ok(match report.operations() {
        0 => Exit::Unavailable,
        _ if report.is_broken() => Exit::Failed,
        _ => Exit::Done,
    })
}

/// The default number of pods.
const PODS: u64 = 10_000;
/// The generator keeps 16 bytes for each pod.
const PODS_MAX: u64 = 20_000_000;
/// The pods on a node, and the most nodes that Kubernetes supports.
const PODS_PER_KUBELET: u64 = 30;
const KUBELETS_MAX: u32 = 5_000;
const LIST_INTERVAL: Duration = Duration::from_secs(5);
const COMPACTION_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
struct KubernetesArguments {
    /// With --mode kubernetes, the nodes that renew a lease [default: one for 30 pods, up to 5000]
    #[arg(long, env = "MAINSTAY_KUBELETS", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=999_999))]
    kubelets: Option<u32>,
    /// With --mode kubernetes, the API servers that watch all pods and leases [default: 1]
    #[arg(long, env = "MAINSTAY_API_SERVERS", value_name = "COUNT")]
    #[arg(value_parser = clap::value_parser!(u32).range(0..=1_000))]
    api_servers: Option<u32>,
    /// With --mode kubernetes, the pause between two lists; 0 for none [default: 5s]
    #[arg(long, env = "MAINSTAY_LIST_EVERY", value_parser = parse_duration, value_name = "TIME")]
    list_every: Option<Duration>,
    /// With --mode kubernetes, how often the whole store is compacted; 0 for never [default: 5m]
    #[arg(long, env = "MAINSTAY_COMPACT_EVERY", value_parser = parse_duration, value_name = "TIME")]
    compact_every: Option<Duration>,
    /// With --mode kubernetes, write random bytes, as an API server that encrypts does
    #[arg(long, env = "MAINSTAY_INCOMPRESSIBLE")]
    incompressible: bool,
    /// With --mode kubernetes, the number from which the objects are computed [default: 0]
    #[arg(long, env = "MAINSTAY_SEED", value_name = "NUMBER")]
    seed: Option<u64>,
}

impl KubernetesArguments {
    /// The options of the load; `None` in another mode.
    fn options(&self, plan: &LoadPlan) -> Result<Option<KubernetesOptions>, UsageError> {
        if plan.mode != LoadMode::Kubernetes {
            let why = "--kubelets, --api-servers, --list-every, --compact-every, --incompressible \
                       and --seed need --mode kubernetes";
            return if *self == Self::default() { Ok(None) } else { Err(UsageError(why.into())) };
        }
        if plan.keys > PODS_MAX {
            return Err(UsageError(format!(
                "with --mode kubernetes, --keys is at most {PODS_MAX}"
            )));
        }
        let kubelets = u32::try_from(plan.keys.div_ceil(PODS_PER_KUBELET)).unwrap_or(u32::MAX);
        Ok(Some(KubernetesOptions {
            objects: Objects {
                seed: self.seed.unwrap_or_default(),
                is_incompressible: self.incompressible,
            },
            kubelets: self.kubelets.unwrap_or(kubelets.min(KUBELETS_MAX)),
            api_servers: self.api_servers.unwrap_or(1) as usize,
            list_interval: self.list_every.unwrap_or(LIST_INTERVAL),
            compaction_interval: self.compact_every.unwrap_or(COMPACTION_INTERVAL),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_and_a_time_take_units_and_plain_numbers_are_bytes_and_seconds() {
        for (text, bytes) in
            [("0", 0), ("256", 256), ("4kB", 4_000), ("4 KiB", 4_096), ("1.5MiB", VALUE_BYTES_MAX)]
        {
            assert_eq!(parse_value_size(text), Ok(bytes), "{text}");
        }
        for text in ["", "-1", "1.5", "1572865", "2MB", "4s"] {
            assert!(parse_value_size(text).is_err(), "{text}");
        }
        for (text, seconds) in [("0", 0), ("+90", 90), ("1.5m", 90), ("1d", 86_400)] {
            assert_eq!(parse_measured_time(text), Ok(Duration::from_secs(seconds)), "{text}");
        }
        assert!(parse_measured_time("86401").is_err());
    }
}
