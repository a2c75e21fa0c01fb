//! The pods and node leases of the load, computed from a seed, a number and a version.
//!
//! The pods of one workload share labels, containers and environment, as the replicas of a
//! deployment do; each has its own name, node and ids; its versions differ only in the status. The
//! text is JSON with the fields of a real pod. An API server stores pods as protobuf, in which the
//! names of fields take less room.

use std::io::Write as _;

use mainstay_world::Rng;

use crate::bench::request::PREFIX;

/// The mean size of a pod in bytes; sizes are spread evenly from 5 to 20 kB.
pub const POD_BYTES_MEAN: usize = 12_500;
/// The pods in a namespace.
pub(super) const NAMESPACE_PODS: u64 = 2_000;
/// The pods of a workload.
const REPLICAS: u64 = 20;
/// The size of a node's lease in bytes.
const LEASE_BYTES: usize = 480;

#[rustfmt::skip]
const WORDS: [&str; 32] = [
    "api", "auth", "batch", "billing", "cache", "catalog", "client", "config", "database", "edge",
    "events", "export", "feature", "gateway", "index", "ingest", "ledger", "limit", "metrics",
    "orders", "pool", "proxy", "queue", "region", "report", "retry", "search", "session", "shard",
    "storage", "timeout", "worker",
];

/// Appends formatted text to a vector, which cannot fail.
macro_rules! append {
    ($bytes:expr, $($format:tt)*) => {
        write!($bytes, $($format)*).expect("a vector takes all that is written")
    };
}

/// The source of the values; it holds none of them.
#[derive(Debug, Clone, Copy, Default)]
pub struct Objects {
    /// Equal seeds give equal values.
    pub seed: u64,
    /// Whether values are random bytes of the same sizes, as when the API server encrypts them.
    pub is_incompressible: bool,
}

impl Objects {
    /// The pod with this number, in one of its versions.
    #[must_use]
    pub fn pod(self, number: u64, version: u64) -> Vec<u8> {
        let mut workload = Rng::derive(self.seed, "workload", number / REPLICAS);
        let mut own = Rng::derive(self.seed, "pod", number);
        let mut changing = Rng::derive(own.next_u64(), "version", version);
        let size = 5_200 + workload.index(14_700);
        if self.is_incompressible {
            return noise(&mut changing, size);
        }
        let name = format!("{}-{}", workload.pick(&WORDS), workload.pick(&WORDS));
        let image = format!("registry.example/{name}@sha256:{}", hex(&mut workload, 64));
        let mut end = Vec::with_capacity(2_048);
        end_of_spec(&mut end, &mut own);
        status(&mut end, &image, version, &mut own, &mut changing);

        let mut pod = Vec::with_capacity(size + 100);
        metadata(&mut pod, &name, number, &mut workload, &mut own);
        container(&mut pod, &name, &image, &mut workload);
        // Each variable is named a second time among the managed fields.
        let mut managed = br#"]}],"managedFields":[{"manager":"controller","fieldsV1":{"#.to_vec();
        while pod.len() + managed.len() + end.len() + 180 < size {
            variable(&mut pod, &mut managed, &mut workload);
        }
        pod.extend_from_slice(br#"{"name":"POD_NAME","value":""}"#);
        managed.extend_from_slice(br#"".":{}}}],"#);
        pod.extend_from_slice(&managed);
        pod.extend_from_slice(&end);
        pod
    }

    /// The lease of a node after this many renewals.
    pub(super) fn lease(self, node: u64, version: u64) -> Vec<u8> {
        let mut own = Rng::derive(self.seed, "node", node);
        if self.is_incompressible {
            return noise(&mut Rng::derive(own.next_u64(), "version", version), LEASE_BYTES);
        }
        let (uid, owner, time) = (hex(&mut own, 32), hex(&mut own, 32), time(version * 10));
        let mut lease = Vec::with_capacity(LEASE_BYTES);
        append!(
            lease,
            r#"{{"kind":"Lease","apiVersion":"coordination.k8s.io/v1","metadata":{{"name":"node-{node:06}","namespace":"kube-node-lease","uid":"{uid}","ownerReferences":[{{"apiVersion":"v1","kind":"Node","name":"node-{node:06}","uid":"{owner}"}}],"managedFields":[{{"manager":"kubelet","operation":"Update","time":"{time}"}}]}},"spec":{{"holderIdentity":"node-{node:06}","leaseDurationSeconds":40,"renewTime":"{time}"}}}}"#
        );
        lease
    }
}

/// The prefix of all pods.
pub(super) fn pods_prefix() -> String {
    format!("{PREFIX}pods/")
}

/// The prefix of the pods in one namespace.
pub(super) fn namespace_prefix(namespace: u64) -> String {
    format!("{PREFIX}pods/namespace-{namespace:05}/")
}

pub(super) fn pod_key(number: u64) -> String {
    format!("{}pod-{number:08}", namespace_prefix(number / NAMESPACE_PODS))
}

/// The prefix of all node leases.
pub(super) fn leases_prefix() -> String {
    format!("{PREFIX}leases/")
}

pub(super) fn lease_key(node: u64) -> String {
    format!("{}node-{node:06}", leases_prefix())
}

/// The number at the end of the key of a pod or a lease.
pub(super) fn number_of(key: &[u8]) -> Option<u64> {
    str::from_utf8(key).ok()?.rsplit('-').next()?.parse().ok()
}

fn metadata(pod: &mut Vec<u8>, name: &str, number: u64, workload: &mut Rng, own: &mut Rng) {
    let (hash, owner, checksum) = (hex(workload, 10), hex(workload, 32), hex(workload, 64));
    let (suffix, uid, created) = (hex(own, 5), hex(own, 32), time(own.below(86_400)));
    let (namespace, team) = (number / NAMESPACE_PODS, workload.pick(&WORDS));
    append!(
        pod,
        r#"{{"kind":"Pod","apiVersion":"v1","metadata":{{"name":"{name}-{hash}-{suffix}","generateName":"{name}-{hash}-","namespace":"namespace-{namespace:05}","uid":"{uid}","creationTimestamp":"{created}","labels":{{"app.kubernetes.io/name":"{name}","app.kubernetes.io/part-of":"{team}","pod-template-hash":"{hash}"}},"annotations":{{"checksum/config":"{checksum}","prometheus.io/scrape":"true"}},"ownerReferences":[{{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"{name}-{hash}","uid":"{owner}","controller":true,"blockOwnerDeletion":true}}]}},"#
    );
}

/// The spec up to the first variable of the container's environment.
fn container(pod: &mut Vec<u8>, name: &str, image: &str, workload: &mut Rng) {
    let port = workload.between(3_000..=9_999);
    let (cpu, memory) = (50 * workload.between(1..=40), 64 * workload.between(1..=64));
    append!(
        pod,
        r#""spec":{{"restartPolicy":"Always","terminationGracePeriodSeconds":30,"dnsPolicy":"ClusterFirst","serviceAccountName":"{name}","schedulerName":"default-scheduler","tolerations":[{{"key":"node.kubernetes.io/not-ready","operator":"Exists","effect":"NoExecute","tolerationSeconds":300}},{{"key":"node.kubernetes.io/unreachable","operator":"Exists","effect":"NoExecute","tolerationSeconds":300}}],"containers":[{{"name":"{name}","image":"{image}","imagePullPolicy":"IfNotPresent","ports":[{{"name":"http","containerPort":{port},"protocol":"TCP"}}],"resources":{{"limits":{{"memory":"{memory}Mi"}},"requests":{{"cpu":"{cpu}m","memory":"{memory}Mi"}}}},"readinessProbe":{{"httpGet":{{"path":"/ready","port":{port},"scheme":"HTTP"}},"timeoutSeconds":1,"periodSeconds":10,"failureThreshold":3}},"env":["#
    );
}

fn variable(pod: &mut Vec<u8>, managed: &mut Vec<u8>, workload: &mut Rng) {
    let [first, second, third, host, space] = [(); 5].map(|()| *workload.pick(&WORDS));
    let mut name = [first, second, third].join("_");
    name.make_ascii_uppercase();
    append!(pod, r#"{{"name":"{name}","#);
    match workload.below(4) {
        0 => append!(pod, r#""value":"{}"}},"#, workload.below(100_000)),
        1 => append!(pod, r#""value":"{}"}},"#, hex(workload, 32)),
        2 => append!(pod, r#""value":"http://{host}.{space}.svc.cluster.local:8080"}},"#),
        _ => append!(
            pod,
            r#""valueFrom":{{"secretKeyRef":{{"name":"{host}-{space}","key":"{third}"}}}}}},"#
        ),
    }
    append!(managed, r#""k:{{\"name\":\"{name}\"}}":{{".":{{}},"f:name":{{}},"f:value":{{}}}},"#);
}

/// What the scheduler and admission add to the spec of each pod.
fn end_of_spec(pod: &mut Vec<u8>, own: &mut Rng) {
    let (node, volume) = (own.below(5_000), hex(own, 5));
    append!(
        pod,
        r#""nodeName":"node-{node:06}","volumes":[{{"name":"kube-api-access-{volume}","projected":{{"sources":[{{"serviceAccountToken":{{"expirationSeconds":3607,"path":"token"}}}},{{"configMap":{{"name":"kube-root-ca.crt"}}}}],"defaultMode":420}}}}]}},"#
    );
}

/// The status, whose length does not depend on the version.
fn status(pod: &mut Vec<u8>, image: &str, version: u64, own: &mut Rng, changing: &mut Rng) {
    let started = own.below(86_400);
    let (first, last) = (time(started), time(started + version * 60 + changing.below(60)));
    pod.extend_from_slice(br#""status":{"conditions":["#);
    let conditions = [
        ("PodReadyToStartContainers", &first),
        ("Initialized", &first),
        ("Ready", &last),
        ("ContainersReady", &last),
        ("PodScheduled", &first),
    ];
    for (kind, time) in conditions {
        append!(pod, r#"{{"type":"{kind}","status":"True","lastTransitionTime":"{time}"}},"#);
    }
    pod.pop();
    let [host, network, address] = [(); 3].map(|()| own.between(100..=250));
    let (phase, container) = (changing.pick(&["Running", "Pending"]), hex(changing, 64));
    let restarts = version % 10;
    append!(
        pod,
        r#"],"phase":"{phase}","hostIP":"10.0.0.{host}","podIP":"10.1.{network}.{address}","startTime":"{first}","qosClass":"Burstable","containerStatuses":[{{"state":{{"running":{{"startedAt":"{last}"}}}},"ready":true,"restartCount":{restarts},"imageID":"{image}","containerID":"containerd://{container}"}}]}}}}"#
    );
}

/// A time within one month, as Kubernetes writes it.
fn time(seconds: u64) -> String {
    let (day, hour) = (1 + seconds / 86_400 % 28, seconds / 3_600 % 24);
    format!("2026-01-{day:02}T{hour:02}:{:02}:{:02}Z", seconds / 60 % 60, seconds % 60)
}

fn hex(random: &mut Rng, digits: usize) -> String {
    let digit = |byte: u8| char::from(b"0123456789abcdef"[usize::from(byte % 16)]);
    noise(random, digits).into_iter().map(digit).collect()
}

fn noise(random: &mut Rng, size: usize) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(size + 8);
    while bytes.len() < size {
        bytes.extend_from_slice(&random.next_u64().to_le_bytes());
    }
    bytes.truncate(size);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: Objects = Objects { seed: 1, is_incompressible: false };
    const RANDOM: Objects = Objects { seed: 1, is_incompressible: true };

    fn differing(one: &[u8], other: &[u8]) -> usize {
        assert_eq!(one.len(), other.len());
        one.iter().zip(other).filter(|(one, other)| one != other).count()
    }

    #[test]
    fn pods_have_5_to_20_kilobytes_and_the_stated_mean() {
        for objects in [PLAIN, RANDOM] {
            let pods = (0..1_000).map(|workload| objects.pod(workload * REPLICAS, workload));
            let sizes: Vec<_> = pods.map(|pod| pod.len()).collect();
            assert!(sizes.iter().all(|size| (5_000..=20_000).contains(size)), "{sizes:?}");
            let mean = sizes.iter().sum::<usize>() / sizes.len();
            assert!(mean.abs_diff(POD_BYTES_MEAN) < 400, "{mean}");
        }
    }

    #[test]
    fn pods_and_leases_are_json() {
        for number in (0..2_000).step_by(37) {
            for object in [PLAIN.pod(number, number), PLAIN.lease(number, number)] {
                let parsed = serde_json::from_slice::<serde_json::Value>(&object);
                let parsed = parsed.expect("it is JSON");
                assert!(parsed["metadata"]["uid"].is_string() && parsed["spec"].is_object());
            }
        }
    }

    #[test]
    fn a_pod_follows_from_its_seed_and_changes_little_unless_it_is_incompressible() {
        assert_eq!(PLAIN.pod(7, 3), PLAIN.pod(7, 3));
        assert_ne!(PLAIN.pod(7, 3), PLAIN.pod(8, 3));
        assert_ne!(PLAIN.pod(7, 3), Objects { seed: 2, ..PLAIN }.pod(7, 3));
        assert!((1..150).contains(&differing(&PLAIN.pod(7, 3), &PLAIN.pod(7, 4))));
        let pod = RANDOM.pod(7, 3);
        assert!(differing(&pod, &RANDOM.pod(7, 4)) > pod.len() * 98 / 100);
    }

    #[test]
    fn a_key_has_its_number_and_its_namespace() {
        assert_eq!(pod_key(4_321), "bench/pods/namespace-00002/pod-00004321");
        assert_eq!(number_of(pod_key(4_321).as_bytes()), Some(4_321));
        assert_eq!(number_of(lease_key(17).as_bytes()), Some(17));
        assert_eq!(number_of(b"bench/pods/of-somebody-else"), None);
    }
}
