"""The guards that keep a release's quorum: those of the chart, and the admission policies.

No controller runs, so the pods and their status are made here.
"""

from collections.abc import Callable, Collection

from control_plane import NAMESPACE, ApiServer
from sandbox import REPOSITORY, Failure, expect, passed, until

CHART = REPOSITORY / "deploy/helm"
STATEFUL_SETS = "/apis/apps/v1/namespaces/default/statefulsets"
CONTROLLER = "system:serviceaccount:kube-system:statefulset-controller"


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

    def delete(ordinal: int) -> str:
        user = (f"--as={CONTROLLER}", "--as-group=system:masters")
        pod = f"{NAMESPACE}/pods/rendered-{ordinal}"
        return server.run("kubectl", "delete", *user, f"--raw={pod}?dryRun=All")

    apply()
    _set_pods(server, "rendered", down=[0])
    # A policy, and the pods that it reads, take a moment to come into force.
    until("a held update", lambda: expect_refusal(lambda: delete(2), "rendered-0 is not ready"))
    delete(0)
    server.run("kubectl", "annotate", "pod", "rendered-1", "mainstay/may-stop=true")
    delete(1)
    _set_pods(server, "rendered", down=[])
    until("an update that goes on", lambda: delete(2))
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
