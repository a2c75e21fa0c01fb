"""The scenario for CI: everything under one API server, and no check that depends on speed."""

from control_plane import ApiServer, Controllers
from kubeadm import Kubeadm, Store
from sandbox import Sandbox, passed, until
from scenarios.chart import check_manifests
from scenarios.members import kill_leader
from scenarios.serving import check_lists
from sizes import Sizes
from workload import Workload


def short(sandbox: Sandbox, _sizes: Sizes) -> None:
    """For CI: growth, scheduling, lists, a killed leader, shrinking, and `manifests`."""
    kubeadm = Kubeadm(sandbox)
    store = Store(kubeadm, 1).start()
    for _ in range(2):
        store.join(kubeadm.machine())
    passed("one member grows to three, with the flags and calls of kubeadm")

    server = ApiServer(kubeadm, store.urls(), ["--etcd-compaction-interval=5s"])
    controllers = Controllers(server)
    controllers.schedule(5)
    passed("the pods of a Deployment are scheduled")
    check_lists(server.api, 5)

    workload = Workload([server])
    kill_leader(store, workload)
    first = store.members[0]
    passed(f"the leader is killed: {workload.finish(first.client)}")
    controllers.schedule()
    controllers.stop()
    until("a compaction", lambda: first.probes.metric("etcd_debugging_mvcc_compact_revision") > 1)
    passed("pods are scheduled again, and the API server compacts")
    for member in store.members[:2]:
        store.reset(member)
    passed("three members shrink to the last one")
    # A single member has no elections, which would fail calls that Helm does not repeat.
    until(
        "a write",
        lambda: server.api.call("/api/v1/namespaces", {"metadata": {"generateName": "a"}}),
    )
    check_manifests(server)
