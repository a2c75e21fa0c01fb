"""The Kustomization, its admission policy and the Helm chart, against a real API server."""

import json
import re
import shutil

from control_plane import NAMESPACE, ApiServer
from kubeadm import Kubeadm, Store
from kubelet import Kubelet
from sandbox import REPOSITORY, Process, Sandbox, expect, passed, until
from scenarios.chart_quorum import (
    CHART,
    STATEFUL_SETS,
    check_rendered_release,
    check_upgrades,
    check_with_controllers,
    expect_refusal,
)
from server import Json, Server, encoded
from sizes import Sizes

DEPLOY = REPOSITORY / "deploy"
# Characters that YAML, Helm or Kubernetes could take for their own.
PASSWORD = 'a:"b $(HOME) {{c}}'

# Values, and what the chart says about them.
MISTAKES = {
    "replicaCount=2": "replicaCount",
    "auth.client.useAutoTLS=true": "useAutoTLS",
    "auth.peer.secureTransport=true": "needs auth.peer.existingSecret",
    "auth.client.enableAuthentication=true": "without auth.client.secureTransport",
    "auth.rbac.create=true": "either auth.rbac.rootPassword",
    "auth.rbac.rootPassword=secret": "without auth.rbac.create",
    "site.standby=true": "need archive.url",
    "config.data_dir=/elsewhere": "the chart sets that option",
    "replicaCount=1": "1 of 3 nodes are no quorum",
}


def manifests(sandbox: Sandbox, _sizes: Sizes) -> None:
    """The Kustomization and the Helm chart are installed, and the chart's pods are run."""
    kubeadm = Kubeadm(sandbox)
    check_manifests(ApiServer(kubeadm, Store(kubeadm, 1).start().urls()))


def check_manifests(server: ApiServer) -> None:
    check_with_controllers(server)
    check_rendered_release(server)
    _check_defaults(server)
    _check_policy(server)
    for value, message in MISTAKES.items():
        upgrade = ("helm", "upgrade", "mainstay", CHART, "--dry-run=server", "--set", value)
        expect_refusal(lambda: server.run(*upgrade), message)
    passed(f"the chart refuses {len(MISTAKES)} mistakes in its values")
    check_upgrades(server, "mainstay")
    _check_two_sites(server)
    _check_lost_volumes(server)


def _check_defaults(server: ApiServer) -> None:
    server.run("kubectl", "apply", "--filename", DEPLOY / "kubernetes-policy.yaml")
    apply = ("kubectl", "apply", "--dry-run=server", "--output=json")
    plain = json.loads(server.run(*apply, "--kustomize", DEPLOY / "kubernetes"))
    server.run("helm", "lint", "--strict", CHART)
    server.run("helm", "install", "mainstay", CHART)
    kinds = "statefulsets,services,networkpolicies,poddisruptionbudgets"
    selector = "--selector=app.kubernetes.io/instance=mainstay"
    installed = json.loads(server.run("kubectl", "get", kinds, selector, "--output=json"))
    ours, theirs = (
        {
            (one["kind"], one["metadata"]["name"]): _comparable(one["spec"])
            for one in listed["items"]
        }
        for listed in (installed, plain)
    )
    for key in ours.keys() | theirs.keys():
        both = f"chart:     {ours.get(key)}\nKustomize: {theirs.get(key)}"
        expect(ours.get(key) == theirs.get(key), f"the defaults differ in {key}\n{both}")
    passed("the chart passes helm lint, and with its defaults installs what the Kustomization has")


def _comparable(value: Json, field: str = "") -> Json:
    """Leaves out what may differ: the release's label, namespaces in names, assigned addresses."""
    if isinstance(value, dict):
        ignored = ("app.kubernetes.io/instance", "clusterIP", "clusterIPs")
        return {key: _comparable(one, key) for key, one in value.items() if key not in ignored}
    if isinstance(value, list):
        ordered = sorted(value, key=lambda one: one["name"]) if field == "env" else value
        return [_comparable(one) for one in ordered]
    if field == "job":
        return value.removesuffix(".default")
    return value.replace(".default.svc", "").replace(", ", ",") if isinstance(value, str) else value


def _check_policy(server: ApiServer) -> None:
    original = json.dumps(server.api.call(f"{STATEFUL_SETS}/mainstay")["spec"])
    metadata = {"name": "mistake", "labels": {"app.kubernetes.io/name": "mainstay"}}
    for right, wrong, message in [
        ('"MAINSTAY_NAME"', '"OTHER"', "set MAINSTAY_NAME"),
        ('"/data/node"', '""', "set MAINSTAY_DATA_DIR"),
        ('"Parallel"', '"OrderedReady"', "set podManagementPolicy"),
        ('"whenScaled": "Retain"', '"whenScaled": "Delete"', "set whenScaled to Retain"),
        ('"MAINSTAY_BOOTSTRAP"', '"OTHER"', "set MAINSTAY_BOOTSTRAP or MAINSTAY_JOIN"),
    ]:
        spec = json.loads(original.replace("MAINSTAY_JOIN", "UNUSED").replace(right, wrong))
        body = {"metadata": metadata, "spec": spec}
        # A new policy takes a moment to come into force.
        until(
            message,
            lambda: expect_refusal(
                lambda: server.api.call(f"{STATEFUL_SETS}?dryRun=All", body), message
            ),
        )
    passed("the admission policy refuses StatefulSets that could not start or would lose data")


def _define_monitoring_kinds(server: ApiServer) -> None:
    """Stands in for the Prometheus operator's definitions, without their schemas."""
    group, schema = (
        "monitoring.coreos.com",
        {"type": "object", "x-kubernetes-preserve-unknown-fields": True},
    )
    for kind in ("PodMonitor", "PrometheusRule"):
        plural = f"{kind.lower()}s"
        version = {
            "name": "v1",
            "served": True,
            "storage": True,
            "schema": {"openAPIV3Schema": schema},
        }
        spec = {
            "group": group,
            "scope": "Namespaced",
            "names": {"kind": kind, "plural": plural},
            "versions": [version],
        }
        definition = {"metadata": {"name": f"{plural}.{group}"}, "spec": spec}
        server.create("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
        until(f"the kind {kind}", lambda: server.run("kubectl", "get", plural, "--output=json"))


def _create_secrets(server: ApiServer) -> None:
    sandbox = server.sandbox
    tls, keys = sandbox.root / "tls", sandbox.root / "archive.keys"
    sandbox.run(sandbox.mainstay, "tls", "init", "--dir", tls, "--client=reader", "node=127.0.0.1")
    sandbox.run(sandbox.mainstay, "backup", "key", "new", keys, "--encrypted-only")
    files = {"tls.crt": "node.crt", "tls.key": "node.key", "ca.crt": "ca.crt"}
    for name, data in {
        "tls": {key: (tls / file).read_text() for key, file in files.items()},
        "archive-keys": {"archive.keys": keys.read_text()},
        "credentials": {"AWS_ACCESS_KEY_ID": "unused", "AWS_SECRET_ACCESS_KEY": "unused"},
        "root": {"root-user": f"root:{PASSWORD}"},
        "app": {"password": PASSWORD},
    }.items():
        secret = {
            "metadata": {"name": name},
            "data": {key: encoded(one) for key, one in data.items()},
        }
        server.create(f"{NAMESPACE}/secrets", secret)


def _check_two_sites(server: ApiServer) -> None:
    """Installs a witness, a primary and a standby with every feature, and runs their pods."""
    sandbox, kubelet = server.sandbox, Kubelet(server)
    _define_monitoring_kinds(server)
    _create_secrets(server)
    tls = {"secureTransport": True, "existingSecret": "tls"}
    users = [
        {
            "name": "app",
            "existingSecret": "app",
            "permissions": [{"prefix": "app/", "access": "readwrite"}],
        },
        {"name": "reader", "permissions": [{"prefix": "", "force": True, "access": "read"}]},
    ]
    pair = {"witness": ["http://witness.default.svc:2379"], "failover": False}
    shared = {
        "archive": {
            "url": "/archive",
            "keySecret": "archive-keys",
            "credentialsSecret": "credentials",
        },
        "extraVolumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": "archive"}}],
        "extraVolumeMounts": [{"name": "shared", "mountPath": "/archive"}],
        "config": {
            "quota_bytes": 1 << 30,
            "archive_drills": False,  # as YAML reads `off`
            "protection": {"client_rate": 10_000_000, "prefix_rate": {"app/": 100_000}},
        },
    }
    releases: dict[str, Json] = {
        "witness": {"replicaCount": 1, "site": {"name": "c"}, "podAntiAffinityPreset": "soft"},
        "primary": shared
        | {
            "replicaCount": 3,
            "site": pair | {"name": "a"},
            "auth": {
                "client": tls,
                "peer": tls,
                "rbac": {"create": True, "rootPassword": PASSWORD, "users": users},
            },
            "metrics": {
                kind: {"enabled": True} for kind in ("podMonitor", "prometheusRule", "dashboard")
            },
            "networkPolicy": {"extraFrom": [{"namespaceSelector": {}}]},
            "image": {"registry": "registry.example.org", "pullSecrets": ["registry"]},
            "tolerations": [{"operator": "Exists"}],
        },
        "standby": shared
        | {
            "replicaCount": 1,
            "site": pair | {"name": "b", "standby": True},
            "auth": {
                "client": tls | {"enableAuthentication": True},
                "rbac": {"create": True, "existingSecret": "root"},
            },
        },
    }
    pods: dict[str, Process] = {}
    for name, values in releases.items():
        # Helm would wait for the Job, which no kubelet runs.
        install = ("helm", "install", name, CHART, "--no-hooks", "--values=-")
        server.run(*install, stdin=json.dumps(values | {"fullnameOverride": name}))
        started = {
            f"{name}-{at}": kubelet.start_pod(name, at) for at in range(values["replicaCount"])
        }
        for pod, process in started.items():
            kubelet.wait_until_ready(pod, process)
        pods |= started

    def mainstay(pod: str, *arguments: str) -> str:
        tls = sandbox.root / "tls"
        return sandbox.run(
            sandbox.mainstay,
            f"--endpoints=127.0.0.1:{kubelet.port(pod, 2379)}",
            "--timeout=60s",
            f"--cacert={tls}/ca.crt",
            *arguments,
        )

    expect_refusal(lambda: mainstay("primary-1", "put", "before/the/job", "x"), "needs a user")
    hook = server.run("helm", "get", "hooks", "primary")
    job = json.loads(server.run("kubectl", "create", "--filename=-", "--output=json", stdin=hook))
    kubelet.run_job(job)
    kubelet.run_job(job)  # as after an upgrade
    as_app = f"--user=app:{PASSWORD}"
    as_reader = (f"--cert={sandbox.root}/tls/client.crt", f"--key={sandbox.root}/tls/client.key")
    mainstay("primary-1", as_app, "put", "app/key", "kept")
    expect_refusal(
        lambda: mainstay("primary-1", as_app, "put", "other", "x"), "lacks the permission"
    )
    expect_refusal(lambda: mainstay("primary-1", "get", "app/key"), "needs a user")
    read = ("get", "app/key", "--consistency=stale")
    until("the key at the standby", lambda: "kept" in mainstay("standby-0", *as_reader, *read))
    passed("a primary, a standby and a witness of the chart run with TLS, users and an archive")

    pods["primary-2"].kill()
    shutil.rmtree(sandbox.root / "pods/primary-2")

    def rejoin() -> bool:  # It ends while its former self still counts as alive.
        if not pods["primary-2"].is_running():
            pods["primary-2"] = kubelet.start_pod("primary", 2)
        return "kept" in mainstay("primary-2", *as_reader, *read)

    until("the key at a pod with a new volume", rejoin)
    passed("a pod that has lost its volume joins again")

    rules = server.api.call(
        "/apis/monitoring.coreos.com/v1/namespaces/default/prometheusrules/primary"
    )
    alerts = sum("alert" in rule for group in rules["spec"]["groups"] for rule in group["rules"])
    expect(
        alerts == (DEPLOY / "prometheus/rules.yml").read_text().count("- alert:"),
        "alerts are missing",
    )
    dashboard = server.api.call(f"{NAMESPACE}/configmaps/primary-dashboard")["data"][
        "mainstay.json"
    ]
    expect(dashboard == (DEPLOY / "grafana/mainstay.json").read_text(), "the dashboard differs")
    passed(f"the chart installs the {alerts} alerts and the dashboard")


def _check_lost_volumes(server: ApiServer) -> None:
    """All pods lose their volumes twice. The chart restores the archive, and then starts anew."""
    sandbox, kubelet = server.sandbox, Kubelet(server)
    values = {
        "fullnameOverride": "lost",
        "archive": {"url": "/archive"},
        "extraVolumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": "backups"}}],
        "extraVolumeMounts": [{"name": "shared", "mountPath": "/archive"}],
        "config": {"archive_ack": "after"},
    }
    server.run("helm", "install", "lost", CHART, "--values=-", stdin=json.dumps(values))
    pods = [kubelet.start_pod("lost", at) for at in range(3)]

    def upgrade(*arguments: str) -> None:
        server.run("helm", "upgrade", "lost", CHART, "--reuse-values", *arguments)

    def succeeds(*arguments: str) -> str:
        endpoint = f"--endpoints=127.0.0.1:{kubelet.port('lost-2', 2379)}"
        return until(arguments[0], lambda: sandbox.run(sandbox.mainstay, endpoint, *arguments))

    def lose_volumes() -> str:
        """Returns the cluster that the waiting pods name."""
        for at, pod in enumerate(pods):
            pod.kill()
            shutil.rmtree(sandbox.root / f"pods/lost-{at}")
        pods[:] = [kubelet.start_pod("lost", at) for at in range(3)]
        node = Server(kubelet.port("lost-0", 2379))
        advice = re.compile(r"start_anew_after to (\d+)")
        return until("the advice", lambda: advice.search(node.text("/v1/cluster")))[1]

    succeeds("put", "key", "kept")
    lose_volumes()
    upgrade("--set=restore.enabled=true", "--set=restore.args={--output=json}")
    expect(server.api.call(f"{STATEFUL_SETS}/lost")["spec"]["replicas"] == 0, "the pods stay")
    for pod in pods:
        pod.stop()
    kubelet.run_job(server.api.call("/apis/batch/v1/namespaces/default/jobs/lost-restore-2"))
    expect_refusal(lambda: upgrade("--set=restore.enabled=false"), "without restore.enabled")
    upgrade("--set=restore.enabled=false", "--set-json=restore.args=[]")
    pods[:] = [kubelet.start_pod("lost", at) for at in range(3)]
    expect("kept" in succeeds("get", "key"), "the restore has lost the key")
    passed("pods that have lost all volumes wait, and the chart restores their archive")

    upgrade(f"--set-string=config.start_anew_after={lose_volumes()}")
    pods[1].stop()
    pods[1] = kubelet.start_pod("lost", 1)
    expect(succeeds("put", "key", "new").strip() == "revision 2", "the cluster is not new")
    passed("one pod with config.start_anew_after lets them found an empty cluster")
