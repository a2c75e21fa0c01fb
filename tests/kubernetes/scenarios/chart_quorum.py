"""The guards that keep a release's quorum: those of the chart, and the admission policies.

There is no kubelet, so the status of pods is set here. Only `check_with_controllers` runs
controllers; the other checks also create the pods.
"""

import json
import re
from collections.abc import Callable, Collection
from functools import partial

from control_plane import NAMESPACE, ApiServer
from sandbox import REPOSITORY, Failure, Process, expect, passed, until
from server import Json

CHART = REPOSITORY / "deploy/helm"
STATEFUL_SETS = "/apis/apps/v1/namespaces/default/statefulsets"
KUBE_SYSTEM = "system:serviceaccount:kube-system:"
CONTROLLER = f"{KUBE_SYSTEM}statefulset-controller"
CONTROLLER_MANAGER = "system:kube-controller-manager"
NEEDED = "the quorum may need this pod"

# Whose deletion of a pod that the quorum needs is refused, and whose is not.
REFUSED_USERS = [
    "admin",
    "system:admin",
    "system:k3s-supervisor",
    "system:serviceaccount:argocd:argocd-application-controller",
    "system:serviceaccount:default:generic-garbage-collector",
    f"{KUBE_SYSTEM}helm-mainstay",
    CONTROLLER,
    CONTROLLER_MANAGER,
]
EXEMPT_USERS = [
    "system:node:worker",
    "system:kube-scheduler",
    f"{KUBE_SYSTEM}generic-garbage-collector",
    f"{KUBE_SYSTEM}namespace-controller",
    f"{KUBE_SYSTEM}node-controller",
    f"{KUBE_SYSTEM}pod-garbage-collector",
]

REFUSE_PROBE = """
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: probe}
spec:
  matchConstraints:
    resourceRules:
      - {apiGroups: [""], apiVersions: [v1], resources: [configmaps], operations: [CREATE]}
  validations: [{expression: "object.metadata.name != 'probe'"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: probe}
spec: {policyName: probe, validationActions: [Deny]}
"""


def expect_refusal(action: Callable[[], object], message: str) -> bool:
    try:
        action()
    except Failure as refusal:
        # The first line repeats the command.
        said = str(refusal).split("\n", 1)[-1]
        expect(message in said, f"the refusal does not say {message!r}: {refusal}")
        return True
    raise Failure(f"what should be refused with {message!r} was accepted")


def check_rendered_release(server: ApiServer) -> None:
    """As with Argo CD, the chart sees no cluster. No other policy may be in force yet."""

    def apply(*flags: str, replicas: int = 3) -> str:
        values = f"--set=fullnameOverride=rendered,replicaCount={replicas}"
        rendered = server.run("helm", "template", CHART, values)
        return server.run("kubectl", "apply", "--filename=-", *flags, stdin=rendered)

    def delete(ordinal: int, user: str = CONTROLLER) -> str:
        identity = (f"--as={user}", "--as-group=system:masters")
        pod = f"{NAMESPACE}/pods/rendered-{ordinal}"
        return server.run("kubectl", "delete", *identity, f"--raw={pod}?dryRun=All")

    def check_users(message: str) -> None:
        # A policy, and the objects that it reads, take a moment to come into force.
        until("a held update", lambda: expect_refusal(lambda: delete(2), message))
        for user in REFUSED_USERS:
            expect_refusal(partial(delete, 2, user), NEEDED)
        for user in EXEMPT_USERS:
            delete(2, user)

    apply()
    # The status of the StatefulSet lags behind its pods.
    _set_pods(server, "rendered", down=[0])
    _set_ready_replicas(server, "rendered", 3)
    check_users("rendered-0 is not ready")
    delete(0)
    server.run("kubectl", "annotate", "pod", "rendered-1", "mainstay/may-stop=true")
    delete(1)

    server.run("kubectl", "delete", "pod", "rendered-0")
    _set_ready_replicas(server, "rendered", 2)
    check_users("2 of 3 pods")
    delete(1)
    passed("while a pod is down or missing, only Kubernetes' own clean-up deletes a ready one")

    _set_pods(server, "rendered", down=[])
    _set_ready_replicas(server, "rendered", 3)
    until("an update that goes on", lambda: delete(2))
    collection = f"--raw={NAMESPACE}/pods?dryRun=All&labelSelector=job%3Drendered.default"
    expect_refusal(lambda: server.run("kubectl", "delete", collection), "one at a time")
    until(
        "a refused shrinking",
        lambda: expect_refusal(lambda: apply("--dry-run=server", replicas=1), "are no quorum"),
    )
    passed("rendered by helm template, a release keeps its pods while one is down, and its size")


def check_upgrades(server: ApiServer, release: str) -> None:
    def upgrade(*values: str) -> str:
        flags = [f"--set={value}" for value in values]
        return server.run("helm", "upgrade", release, CHART, "--dry-run=server", *flags)

    _set_pods(server, release, down=[0])
    expect_refusal(lambda: upgrade("config.log=debug"), f"{release}-0 is not ready")
    same_pods = upgrade("pdb.create=false")
    expect("ValidatingAdmissionPolicy" not in same_pods, "Helm needs rights beyond the namespace")
    # The controller begins with the highest pod, so a failed upgrade can be repaired.
    _set_pods(server, release, down=[2])
    upgrade("config.log=debug")
    _set_pods(server, release, down=[0])
    on_delete = '{"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": null}}}'
    server.run("kubectl", "patch", "statefulset", release, "--patch", on_delete)
    upgrade("config.log=debug")
    passed("helm upgrade is refused if it would stop a second pod")


def check_with_controllers(server: ApiServer) -> None:
    """The life of a release under its policies. No other policy may be in force yet."""
    server.create("/api/v1/nodes", {"metadata": {"name": "machine"}})
    server.create("/api/v1/namespaces", {"metadata": {"name": "guarded"}})
    release, neighbour = _Release(server, "first"), _Release(server, "second")

    controllers = _start_controllers(server, "--use-service-account-credentials=true")
    release.install()
    _check_missing_pod(release)
    release.uninstall()
    controllers.kill()

    # All controllers have one user name here, and the policies must tell them apart.
    controllers = _start_controllers(server, "--use-service-account-credentials=false")
    release.install()
    neighbour.install(replicas=1)
    _check_missing_pod(release)
    until("the deletion of a single pod", lambda: neighbour.delete(0, "--dry-run=server"))
    passed("a pod that a quota keeps from being created counts as down, also after a reinstall")
    _check_second_deletion(release)
    _check_update_and_scaling(release)
    _check_clean_up(server, release)
    controllers.kill()


def _start_controllers(server: ApiServer, credentials: str) -> Process:
    sandbox = server.sandbox
    config = json.loads(server.kubeconfig.read_text())
    config["users"][0]["user"] |= {"as": CONTROLLER_MANAGER, "as-groups": ["system:masters"]}
    kubeconfig = sandbox.root / "controllers.kubeconfig"
    kubeconfig.write_text(json.dumps(config))
    names = "statefulset,garbagecollector,namespace,nodelifecycle,taint-eviction-controller"
    command = [
        "kube-controller-manager",
        f"--kubeconfig={kubeconfig}",
        f"--controllers={names}",
        # The node sends no heartbeats.
        "--node-startup-grace-period=1h",
        "--node-monitor-grace-period=1h",
        f"--flex-volume-plugin-dir={sandbox.directory('volume-plugins')}",
        "--leader-elect=false",
        "--secure-port=0",
        credentials,
    ]
    return sandbox.start("release-controllers", command)


class _Release:
    """A release with its policies in the namespace `guarded`, and the kubelet of its pods."""

    PODS = "/api/v1/namespaces/guarded/pods"

    def __init__(self, server: ApiServer, name: str) -> None:
        self.name = name
        self._server = server

    def kubectl(self, *arguments: str) -> str:
        return self._server.run("kubectl", "--namespace=guarded", *arguments)

    def helm(self, *arguments: str) -> str:
        return self._server.run("helm", "--namespace=guarded", *arguments)

    def install(self, replicas: int = 3) -> None:
        values = f"fullnameOverride={self.name},admissionPolicy.create=true,replicaCount={replicas}"
        self.helm("install", self.name, str(CHART), f"--set={values}")
        self.wait_for_rollout()

    def upgrade(self, value: str, *flags: str) -> str:
        return self.helm("upgrade", self.name, str(CHART), "--reuse-values", "--set", value, *flags)

    def uninstall(self) -> None:
        self.helm("uninstall", self.name)
        self.wait_until_all_terminate()
        self.run_kubelet()
        # Once this is in force, the API server has also dropped the policies of the release.
        probe = ("create", "configmap", "probe", "--dry-run=server")
        self._server.run("kubectl", "create", "--filename=-", stdin=REFUSE_PROBE)
        until("a reload of policies", lambda: expect_refusal(lambda: self.kubectl(*probe), "probe"))
        self._server.run("kubectl", "delete", "--filename=-", stdin=REFUSE_PROBE)

    def delete(self, ordinal: int, *flags: str) -> str:
        return self.kubectl("delete", "pod", f"{self.name}-{ordinal}", "--wait=false", *flags)

    def pods(self) -> list[Json]:
        selector = f"labelSelector=app.kubernetes.io/instance={self.name}"
        return self._server.api.call(f"{self.PODS}?{selector}")["items"]

    def run_kubelet(self) -> None:
        """Ends the pods that terminate, and makes the new ones ready."""
        api = self._server.api
        for pod in self.pods():
            name = pod["metadata"]["name"]
            path = f"{self.PODS}/{name}"
            if _is_terminating(pod):
                options = {
                    "gracePeriodSeconds": 0,
                    "preconditions": {"uid": pod["metadata"]["uid"]},
                }
                api.call(path, options, "DELETE")
            elif "nodeName" not in pod["spec"]:
                binding = {"metadata": {"name": name}, "target": {"name": "machine"}}
                api.call(f"{path}/binding", binding)
            elif pod["status"]["phase"] != "Running":
                # Long enough ago for minReadySeconds.
                since = "2020-01-01T00:00:00Z"
                ready = {"type": "Ready", "status": "True", "lastTransitionTime": since}
                status = {"phase": "Running", "conditions": [ready]}
                api.call(f"{path}/status", pod | {"status": status}, "PUT")

    def wait_for_rollout(self) -> None:
        def is_rolled_out() -> bool:
            self.run_kubelet()
            path = f"/apis/apps/v1/namespaces/guarded/statefulsets/{self.name}"
            found = self._server.api.call(path)
            counts = ("replicas", "readyReplicas", "updatedReplicas")
            return (
                found["status"].get("observedGeneration") == found["metadata"]["generation"]
                and all(found["status"].get(one, 0) == found["spec"]["replicas"] for one in counts)
                and not any(map(_is_terminating, self.pods()))
            )

        until(f"the rollout of {self.name}", is_rolled_out)

    def wait_until_all_terminate(self) -> None:
        """No pod ends meanwhile, so whoever deletes them must be exempt."""
        until(f"the end of {self.name}", lambda: all(map(_is_terminating, self.pods())))


def _is_terminating(pod: Json) -> bool:
    return "deletionTimestamp" in pod["metadata"]


def _check_missing_pod(release: _Release) -> None:
    def delete_another() -> str:
        return release.delete(1, "--dry-run=server")

    release.kubectl("create", "quota", "full", "--hard=pods=0")
    full = json.dumps({"status": {"hard": {"pods": "0"}, "used": {"pods": "0"}}})
    release.kubectl("patch", "quota", "full", "--subresource=status", "--patch", full)
    probe = ("run", "probe", "--image=probe", "--dry-run=server")
    until("the quota", lambda: expect_refusal(lambda: release.kubectl(*probe), "exceeded quota"))
    until("the deletion of a first pod", lambda: release.delete(0))
    release.run_kubelet()
    until("a refusal", lambda: expect_refusal(delete_another, "2 of 3 pods"))
    expect(len(release.pods()) == 2, "the quota did not keep the pod from being created")
    release.kubectl("delete", "quota", "full")
    release.wait_for_rollout()
    until("an accepted deletion", delete_another)


def _check_second_deletion(release: _Release) -> None:
    expect_refusal(lambda: release.delete(0, "--force"), "without --force")
    release.delete(0)
    until(
        "a refusal", lambda: expect_refusal(lambda: release.delete(1, "--dry-run=server"), NEEDED)
    )
    release.kubectl("annotate", "pod", f"{release.name}-1", "mainstay/may-stop=true")
    release.delete(1, "--force")
    release.wait_for_rollout()
    passed("a pod that terminates counts as down, and --force needs the annotation")


def _check_update_and_scaling(release: _Release) -> None:
    def scale(replicas: int, *flags: str) -> None:
        release.upgrade(f"replicaCount={replicas}", *flags)
        release.wait_for_rollout()

    def follow_advice(refused: Callable[[], object]) -> None:
        try:
            refused()
        except Failure as refusal:
            advice = re.search(r"kubectl (annotate .*=\d+)", str(refusal))
            if not advice:
                raise
            release.kubectl(*advice[1].split())
        else:
            raise Failure("a scale-down below the quorum was accepted")

    def patch_to_one() -> str:
        one = '--patch={"spec": {"replicas": 1}}'
        return release.kubectl("patch", "statefulset", release.name, one, "--dry-run=server")

    # The founders change between one and three replicas, so each step is also a rolling update.
    follow_advice(lambda: scale(1))
    scale(1)
    scale(3)
    # The annotation is good for one change only.
    expect_refusal(lambda: scale(1), "are no quorum")
    follow_advice(patch_to_one)
    patch_to_one()
    for replicas in (5, 3, 0):
        scale(replicas)
    passed("under the policies Helm updates and scales, also to 1 as the refusals advise")

    release.kubectl("scale", "statefulset", release.name, "--replicas=4")
    release.wait_for_rollout()
    is_helm_3 = release.helm("version", "--short").startswith("v3.")
    scale(3, *([] if is_helm_3 else ["--force-conflicts"]))
    release.upgrade("config.log=debug")
    release.wait_for_rollout()
    passed("after kubectl scale, Helm scales again with the flag that the manual names")


def _check_clean_up(server: ApiServer, release: _Release) -> None:
    server.run("kubectl", "taint", "node", "machine", "broken:NoExecute")
    release.wait_until_all_terminate()
    server.run("kubectl", "taint", "node", "machine", "broken-")
    release.wait_for_rollout()
    # Not by helm uninstall, which would also remove the policies.
    release.kubectl("delete", "statefulset", release.name)
    release.wait_until_all_terminate()
    release.uninstall()
    release.install()
    server.run("kubectl", "delete", "namespace", "guarded", "--wait=false")
    release.wait_until_all_terminate()
    passed("the policies do not delay a taint, garbage collection or the deletion of the namespace")


def _set_ready_replicas(server: ApiServer, name: str, ready: int) -> None:
    path = f"{STATEFUL_SETS}/{name}/status"
    status = {"replicas": 3, "readyReplicas": ready}
    server.api.call(path, server.api.call(path) | {"status": status}, "PUT")


def _set_pods(server: ApiServer, name: str, down: Collection[int]) -> None:
    """Creates the three pods of a StatefulSet unless they exist, and says which are not ready."""
    owner = server.api.call(f"{STATEFUL_SETS}/{name}")
    reference = {"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name}
    for ordinal in range(3):
        metadata = {
            "name": f"{name}-{ordinal}",
            "labels": owner["spec"]["template"]["metadata"]["labels"],
            "ownerReferences": [reference | {"uid": owner["metadata"]["uid"]}],
        }
        spec = {"containers": [{"name": "mainstay", "image": "mainstay"}]}
        server.create(f"{NAMESPACE}/pods", {"metadata": metadata, "spec": spec})
        path = f"{NAMESPACE}/pods/{name}-{ordinal}/status"
        ready = {"type": "Ready", "status": str(ordinal not in down)}
        server.api.call(path, server.api.call(path) | {"status": {"conditions": [ready]}}, "PUT")
