"""Uses the example client for Python until the steps of a scenario are done, and checks the result."""

import os
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from mainstay import Client, Problem

ENDPOINTS = os.environ["MAINSTAY_ENDPOINTS"].split(",")
TTL = 3
stop = threading.Event()


def client_at(node: int) -> Client:
    return Client(ENDPOINTS[node:] + ENDPOINTS[:node])


def add_under_lock(client: Client) -> None:
    with client.lock("locks/adding", ttl=TTL) as lock:
        value, _ = client.get("counts/locked")
        client.put("counts/locked", str(int(value or 0) + 1), if_lock=lock)


def add_if_unchanged(client: Client) -> None:
    value, revision = client.get("counts/compared")
    client.put("counts/compared", str(int(value or 0) + 1), if_revision=revision)


def count(add: Callable[[Client], None], node: int) -> int:
    client, added = client_at(node), 0
    while not os.path.exists(os.environ["MAINSTAY_STEPS_DONE"]):
        try:
            add(client)
            added += 1
        except Problem as problem:
            if problem.code not in ("exists", "compare_failed", "lock_not_held", "lease_not_found"):
                raise
        stop.wait(0.02)
    return added


def last_view() -> dict[str, str]:
    """Follows the counts until they are final. A counter never goes back in a view."""
    highest = 0
    for view in client_at(0).watch("counts/"):
        assert int(view.get("counts/locked", 0)) >= highest, view
        highest = int(view.get("counts/locked", 0))
        if "counts/done" in view:
            return view
    raise AssertionError("a watch never ends")


def wait_for_member(client: Client, is_there: bool) -> None:
    assert any(("members/a" in view) == is_there for view in client.watch("members/"))


with ThreadPoolExecutor(6) as pool:
    main = client_at(2)
    main.put("counts/deleted", "")
    registered = pool.submit(client_at(0).register, "members/a", "10.0.0.1", stop, TTL)
    viewed = pool.submit(last_view)
    counts = {
        key: [pool.submit(count, add, node) for node in (0, 1)]
        for key, add in [("counts/locked", add_under_lock), ("counts/compared", add_if_unchanged)]
    }
    try:
        wanted = {key: sum(part.result() for part in parts) for key, parts in counts.items()}
        # The registration comes back after its lease was revoked.
        wait_for_member(main, True)
        for pair in main.call("GET", "kv?prefix=members/")["pairs"]:
            try:
                main.call("DELETE", f"leases/{pair['lease']}")
            except Problem as problem:
                # The last outage may have ended the lease just now.
                assert problem.code == "lease_not_found", problem
        wait_for_member(main, True)
    finally:
        stop.set()
        main.delete("counts/deleted")
        main.put("counts/done", "")
    registered.result()
    wait_for_member(main, False)
    assert min(wanted.values()) > 0, wanted
    final = {key: str(added) for key, added in wanted.items()} | {"counts/done": ""}
    assert viewed.result() == final, (viewed.result(), final)
    print("every addition counts once")
