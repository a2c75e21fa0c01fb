"""What API servers need from their store while nothing fails."""

import time
from concurrent.futures import ThreadPoolExecutor

from control_plane import NAMESPACE, ApiServer, Controllers, names
from kubeadm import Kubeadm, Store
from sandbox import Sandbox, expect, passed, until
from server import Refused, Server
from sizes import Sizes
from workload import Workload

PODS = f"{NAMESPACE}/pods"
NODES = 100


def check_lists(api: Server, pods: int) -> None:
    """The namespace must have that many pods, at least three."""
    page = api.call(f"{PODS}?limit=2")
    expect(page["metadata"].get("remainingItemCount") == pods - 2, "a page miscounts the rest")
    query = "watch=1&sendInitialEvents=1&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=1"
    with api.open(f"{PODS}?{query}") as events:
        streamed = next(
            (at for at, line in enumerate(events) if b"initial-events-end" in line), None
        )
    expect(streamed == pods, f"a streamed list has {streamed} of {pods} pods")
    # The API server reads from its cache only if the store answers requests for progress.
    from_cache = (
        "apiserver_watch_cache_consistent_read_total",
        'fallback="false"',
        'success="true"',
    )
    until("a consistent read from the cache", lambda: api.call(PODS) and api.metric(*from_cache))
    until("the size of the store", lambda: api.metric("apiserver_storage_size_bytes"))
    passed("pages, streamed lists, consistent reads from the cache and the size of the store")


def two_servers(sandbox: Sandbox, _sizes: Sizes) -> None:
    """Two API servers read each other's writes, and lose no conflicting update."""
    kubeadm = Kubeadm(sandbox)
    store = Store(kubeadm, 3).start()
    # As on the machines of kubeadm, each uses one member.
    servers = [ApiServer(kubeadm, member.client.url) for member in store.members[:2]]
    workload = Workload(servers)
    maps = f"{NAMESPACE}/configmaps"
    for number in range(50):
        writer, reader = servers[number % 2].api, servers[1 - number % 2].api
        writer.call(maps, {"metadata": {"name": f"map-{number}"}, "data": {"count": "0"}})
        expect(f"map-{number}" in names(reader.call(maps)), "a list lacks an acknowledged write")
    passed("each API server lists at once what the other has written")

    def increment(turn: int) -> None:
        api = servers[turn % 2].api
        for _attempt in range(1000):
            counter = api.call(f"{maps}/map-0")
            counter["data"]["count"] = str(int(counter["data"]["count"]) + 1)
            try:
                api.call(f"{maps}/map-0", counter, "PUT")
                return
            except Refused as refusal:
                expect(refusal.status == 409, str(refusal))

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(increment, range(100)))
    count = servers[0].api.call(f"{maps}/map-0")["data"]["count"]
    expect(count == "100", f"100 increments through two API servers give {count}")
    Controllers(servers[1]).schedule()
    report = workload.finish(store.members[2].client)
    report.expect_no_error()
    report.expect_no_list()
    passed(f"100 conflicting updates, none lost; {report}")


def many_pods(sandbox: Sandbox, sizes: Sizes) -> None:
    """--pods are created, and listed in every way after a restart of the API server."""
    kubeadm = Kubeadm(sandbox)
    store = Store(kubeadm, 3).start()
    server = ApiServer(kubeadm, store.urls())
    api = server.api

    def create(number: int) -> None:
        metadata = {"name": f"pod-{number}", "annotations": {"padding": f"{number:08}" * 800}}
        spec = {
            "nodeName": f"node-{number % NODES}",
            "containers": [{"name": "web", "image": "web"}],
        }
        api.call(PODS, {"metadata": metadata, "spec": spec})

    started = time.monotonic()
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(create, range(sizes.pods)))
    passed(f"{sizes.pods} pods created in {time.monotonic() - started:.1f} s")

    server.process.kill()
    started = time.monotonic()
    server.start()
    # A list by field is refused until the cache has all pods.
    on_one_node = until(
        "the cache of pods", lambda: api.call(f"{PODS}?fieldSelector=spec.nodeName=node-0")
    )
    passed(f"the API server restarts and fills its cache in {time.monotonic() - started:.1f} s")
    expect(len(on_one_node["items"]) == len(range(0, sizes.pods, NODES)), "a list by node is wrong")
    wanted = {f"pod-{number}" for number in range(sizes.pods)}
    expect(names(api.call(PODS)) == wanted, "the whole list is wrong")
    paged, token = set(), ""
    for _page in range(0, sizes.pods, 500):
        page = api.call(f"{PODS}?limit=500&continue={token}")
        paged |= names(page)
        token = page["metadata"].get("continue", "")
    expect(paged == wanted and not token, "the list in pages is wrong")
    check_lists(api, sizes.pods)
    memory = max(member.process.resident_mib() for member in store.members)
    passed(f"all pods are listed at once, in pages and by node; a member takes {memory} MiB")
