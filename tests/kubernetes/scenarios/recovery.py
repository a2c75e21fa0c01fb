"""A restore and a switchover of the store, under API servers that are not restarted."""

import shutil
import time

from balancer import Balancer
from control_plane import NAMESPACE, ApiServer, Controllers, names
from filler import expect_filled, fill
from kubeadm import Kubeadm, Store
from sandbox import Sandbox, expect, passed, until
from scenarios.members import start_servers
from server import Server
from sizes import Sizes
from workload import Workload


def restore(sandbox: Sandbox, sizes: Sizes) -> None:
    """The store goes back to the revision before a mistake, from its archive."""
    archive = sandbox.directory("archive")
    store = Store(Kubeadm(sandbox), 3).start(variables={"MAINSTAY_ARCHIVE": str(archive)})
    fill(store.leader().client, sizes.store_mib)
    servers = start_servers(store, sizes)
    api, maps = servers[0].api, f"{NAMESPACE}/configmaps"
    for number in range(10):
        created = api.call(maps, {"metadata": {"name": f"good-{number}"}})
    wanted, revision = names(api.call(maps)), created["metadata"]["resourceVersion"]
    api.call(maps, method="DELETE")
    last = int(api.call(maps, {"metadata": {"name": "bad"}})["metadata"]["resourceVersion"])
    first, *others = store.members
    until(
        "the archive",
        lambda: int((first.client.call("/v1/backup")["newest"] or {}).get("revision", 0)) >= last,
    )

    cache_fills = servers[0].cache_fills()
    started = time.monotonic()
    for member in store.members:
        member.process.kill()
        shutil.rmtree(member.data)
    store.command(
        "restore",
        "--from",
        archive,
        "--revision",
        revision,
        "--into",
        first.data,
        "--name",
        first.name,
        "--yes",
    )
    first.write_manifest({})
    store.members = [first]
    store.start()
    for server in servers:
        # With version 0 the list comes from the cache, which must notice that it is outdated.
        until(
            "the restored list",
            lambda: names(server.api.call(f"{maps}?resourceVersion=0")) == wanted,
        )
    passed(
        f"the caches have the restored objects {time.monotonic() - started:.1f} s after the stop"
    )
    # The other scenarios rely on this count to notice a list.
    expect(servers[0].cache_fills() > cache_fills, "the API server did not count its lists")
    for member in others:
        store.join(member)
    expect_filled(others[-1].client, sizes.store_mib)
    Controllers(servers[0]).schedule()
    passed("the other members have joined, and pods are scheduled")


def switchover(sandbox: Sandbox, sizes: Sizes) -> None:
    """Two sites behind a load balancer switch over and back, and watches resume."""
    kubeadm = Kubeadm(sandbox)
    witness, archive = Server(sandbox.port()), str(sandbox.directory("archive"))
    peer = f"127.0.0.1:{sandbox.port()}"
    sandbox.start(
        "witness",
        [
            sandbox.mainstay,
            "serve",
            "--name=witness",
            "--site=c",
            f"--bootstrap=witness={peer}",
            f"--client-addr=127.0.0.1:{witness.port}",
            f"--peer-addr={peer}",
        ],
    ).wait_for("the witness", lambda: witness.text("/readyz"))
    both = {"MAINSTAY_WITNESS": witness.url}
    a = Store(kubeadm, 3).start(
        variables=both | {"MAINSTAY_SITE": "a", "MAINSTAY_ARCHIVE": archive}
    )
    until("the primary", lambda: a.leader().probes.text("/readyz/primary"))
    b = Store(kubeadm, 3).start(
        variables=both | {"MAINSTAY_SITE": "b", "MAINSTAY_STANDBY_OF": archive}
    )
    fill(a.leader().client, sizes.store_mib)
    balancer = Balancer(sandbox.port(), a.members + b.members)
    servers = [ApiServer(kubeadm, balancer.url) for _ in range(sizes.api_servers)]
    controllers = Controllers(servers[0])
    controllers.schedule()

    endpoints = f"--endpoints={a.urls()},{b.urls()}"
    for name, primary in (("b", b), ("a", a)):
        until(
            "a standby that keeps up", lambda: a.command("dr", "switchover", "--dry-run", endpoints)
        )
        workload = Workload(servers)
        a.command("dr", "switchover", endpoints)
        until(
            f"site {name} to be the primary",
            lambda: primary.leader().probes.text("/readyz/primary"),
        )
        report = workload.finish(primary.members[0].client)
        expect_filled(primary.members[0].client, sizes.store_mib)
        report.expect_no_list()
        controllers.schedule()
        passed(f"to site {name}: {report}")
    expect(controllers.restarts == 0, f"controllers exited {controllers.restarts} times")
