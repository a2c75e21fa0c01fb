//! The flags of `mainstay bench --mode kubernetes`.

use std::time::Duration;

use clap::Args;
use mainstay_tools::bench::{KubernetesOptions, LoadMode, LoadPlan, Objects};

use crate::{exit::UsageError, output::format::parse_duration};

/// The default number of pods.
pub(super) const PODS: u64 = 10_000;
/// The generator keeps 16 bytes for each pod.
const PODS_MAX: u64 = 20_000_000;
/// The pods on a node, and the most nodes that Kubernetes supports.
const PODS_PER_KUBELET: u64 = 30;
const KUBELETS_MAX: u32 = 5_000;
const LIST_INTERVAL: Duration = Duration::from_secs(5);
const COMPACTION_INTERVAL: Duration = Duration::from_mins(5);

#[derive(Debug, Clone, Default, PartialEq, Eq, Args)]
pub(super) struct KubernetesArguments {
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
    pub(super) fn options(&self, plan: &LoadPlan) -> Result<Option<KubernetesOptions>, UsageError> {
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
