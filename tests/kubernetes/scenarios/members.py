"""Members are replaced, added, removed, killed and restarted under running API servers."""

import time
from concurrent.futures import ThreadPoolExecutor

from control_plane import ApiServer, Controllers
from filler import expect_filled, fill
from kubeadm import Kubeadm, Member, Store
from sandbox import Sandbox, expect, passed, real_etcd
from sizes import Sizes
from workload import Workload


def start_servers(store: Store, sizes: Sizes) -> list[ApiServer]:
    return [ApiServer(store.kubeadm, store.urls()) for _ in range(sizes.api_servers)]


def kill_leader(store: Store, workload: Workload) -> None:
    leader = store.leader()
    leader.process.kill()
    workload.wait_for_writes()
    leader.start()
    leader.wait_until_ready()


def restart_each(store: Store, workload: Workload) -> None:
    for member in store.members:
        member.process.stop()
        member.start()
        member.wait_until_ready()
        workload.wait_for_writes()


def swap_together(members: list[Member]) -> None:
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda member: member.process.stop(), members))
    for member in members:
        member.start()
    for member in members:
        member.process.wait_for(f"/livez of {member.name}", lambda: member.probes.text("/livez"))


def swap(sandbox: Sandbox, sizes: Sizes) -> None:
    """Three members of etcd with --swap-mib get the other program: one, then the other two."""
    etcd = real_etcd()
    store = Store(Kubeadm(sandbox, etcd), 3, {"quota-backend-bytes": str(8 << 30)}).start(etcd)
    fill(store.leader().client, sizes.swap_mib)
    servers = start_servers(store, sizes)
    controllers = Controllers(servers[0])
    controllers.schedule()
    ids = [member.status()["header"]["member_id"] for member in store.members]
    workload = Workload(servers)

    started = time.monotonic()
    first, *others = store.members
    swap_together([first])
    log = first.process.log
    first.process.wait_for("its data", lambda: "directory was read" in log.read_text())
    swap_together(others)
    for member in store.members:
        member.wait_until_ready()
    took = time.monotonic() - started

    report = workload.finish(store.members[0].client)
    for member, member_id in zip(store.members, ids):
        expect("mainstay" in member.client.call("/version"), f"{member.name} is still an etcd")
        expect(member.status()["header"]["member_id"] == member_id, f"{member.name} has another id")
        expect_filled(member.client, sizes.swap_mib)
    report.expect_no_list()
    controllers.schedule()
    expect(all(server.process.is_running() for server in servers), "an API server has ended")
    version = sandbox.run(etcd, "--version").split()[2]
    passed(f"etcd {version} with {sizes.swap_mib} MiB replaced in {took:.1f} s: {report}")
    passed(f"pods are scheduled again, after {controllers.restarts} restarts of controllers")


def grow_and_shrink(sandbox: Sandbox, sizes: Sizes) -> None:
    """One member grows to three by the calls of kubeadm, and shrinks to the last that joined."""
    kubeadm = Kubeadm(sandbox)
    store = Store(kubeadm, 1).start()
    fill(store.members[0].client, sizes.store_mib)
    joining = [kubeadm.machine(), kubeadm.machine()]
    urls = ",".join(member.client.url for member in store.members + joining)
    workload = Workload([ApiServer(kubeadm, urls) for _ in range(sizes.api_servers)])
    for member in joining:
        started = time.monotonic()
        store.join(member)
        passed(
            f"{member.name} is added, started and promoted in {time.monotonic() - started:.1f} s"
        )
        workload.wait_for_writes()
    listed = store.members[0].members()
    expect(
        len(listed) == 3 and not any(one.get("isLearner") for one in listed), f"voters: {listed}"
    )
    for member in store.members[:2]:
        role = "the leader" if member is store.leader() else "a follower"
        store.reset(member)
        passed(f"{member.name}, {role}, is removed through itself")
        workload.wait_for_writes()
    (last,) = store.members
    expect([one["name"] for one in last.members()] == [last.name], f"members: {last.members()}")
    expect_filled(last.client, sizes.store_mib)
    report = workload.finish(last.client)
    report.expect_no_list()
    passed(str(report))


def killed_leader(sandbox: Sandbox, sizes: Sizes) -> None:
    """The leader is killed three times; nothing is lost, and watches resume."""
    store = Store(Kubeadm(sandbox), 3).start()
    fill(store.leader().client, sizes.store_mib)
    workload = Workload(start_servers(store, sizes))
    for _ in range(3):
        kill_leader(store, workload)
    report = workload.finish(store.members[0].client)
    report.expect_no_list()
    passed(str(report))


def rolling_restart(sandbox: Sandbox, sizes: Sizes) -> None:
    """Each member is restarted in turn; no request fails."""
    store = Store(Kubeadm(sandbox), 3).start()
    fill(store.leader().client, sizes.store_mib)
    workload = Workload(start_servers(store, sizes))
    restart_each(store, workload)
    report = workload.finish(store.members[0].client)
    report.expect_no_error()
    report.expect_no_list()
    passed(str(report))
