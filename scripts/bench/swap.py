"""The members and clients of `scripts/bench.sh large-swap`, all on loopback."""

import asyncio
import base64
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import TypeVar

from cluster import MEMBERS, Cluster, Json

TIMEOUT_S = 300
T = TypeVar("T")


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


class Refused(Exception):
    """A member has ended by itself, or the cluster does not come up."""


class SwappedCluster(Cluster):
    """A cluster of etcd whose members are replaced by `mainstay etcd`. Threads can call it."""

    def __init__(self, etcd: str, mainstay: str, directory: Path, first_port: int) -> None:
        super().__init__([etcd], directory, first_port)
        self.etcd, self.mainstay = [etcd], [mainstay, "etcd"]

    def flags(self, member: int) -> list[str]:
        return [*super().flags(member), "--quota-backend-bytes=8000000000"]

    def run(self, program: list[str], members: Iterable[int]) -> None:
        self.program = program
        for member in members:
            self.log_file(member).unlink(missing_ok=True)
            self.start(member)

    def replace(self, members: list[int]) -> None:
        self.kill(*members)
        self.run(self.mainstay, members)

    def estimate_pause_s(self, member: int) -> float:
        check = [self.mainstay[0], "check-etcd", "--output=json", "--", *self.flags(member)]
        found = subprocess.run(check, stdout=subprocess.PIPE, check=True).stdout
        return int(json.loads(found)["pause_ms"]) / 1000

    def log(self, member: int) -> str:
        return self.log_file(member).read_text(errors="replace")

    def request(self, member: int, method: str, body: Json, timeout_s: float = 30) -> Json | None:
        return asyncio.run(self.call(member, method, json.dumps(body), timeout_s))

    def until(self, condition: Callable[[], T | None]) -> T:
        deadline = time.monotonic() + TIMEOUT_S
        while not (result := condition()):
            for member, process in self.processes.items():
                if process.poll() is not None:
                    raise Refused(f"m{member} has ended: {self.log(member)[-600:]}")
            if time.monotonic() > deadline:
                raise Refused(f"no progress in {TIMEOUT_S} s: {self.log(0)[-600:]}")
            time.sleep(0.02)
        return result


class Load:
    """A client that writes new keys to one member until that fails, and then to the next."""

    def __init__(self, cluster: SwappedCluster) -> None:
        self.cluster, self.is_over = cluster, False
        self.acknowledged: list[tuple[float, Json]] = []

    def write(self) -> None:
        member, count = 0, 0
        while not self.is_over:
            count += 1
            put = {"key": b64(f"load/{count}".encode()), "value": b64(os.urandom(1 + count % 900))}
            is_new = {"key": put["key"], "target": "CREATE", "create_revision": 0}
            txn = {"compare": [is_new], "success": [{"request_put": put}]}
            method, request = ("kv/txn", txn) if count % 2 else ("kv/put", put)
            if response := self.cluster.request(member % len(MEMBERS), method, request, timeout_s=0.5):
                pair = {**put, "mod_revision": response["header"]["revision"]}
                self.acknowledged.append((time.monotonic(), pair))
            else:
                member += 1
            time.sleep(0.01 if response else 0.02)

    @contextmanager
    def running(self) -> Iterator[None]:
        writer = threading.Thread(target=self.write)
        writer.start()
        try:
            yield
        finally:
            self.is_over = True
            writer.join()

    def goes_on(self, writes: int) -> None:
        count = len(self.acknowledged) + writes
        self.cluster.until(lambda: len(self.acknowledged) >= count)

    def lost(self) -> int:
        """The acknowledged writes that some member lacks."""
        lost, request = set(), {"key": b64(b"load/"), "range_end": b64(b"load0")}
        for member in MEMBERS:
            response = self.cluster.until(partial(self.cluster.request, member, "kv/range", request))
            found = {pair["key"]: pair for pair in response.get("kvs", [])}
            lost |= {it["key"] for _, it in self.acknowledged if not it.items() <= found.get(it["key"], {}).items()}
        return len(lost)


def large(cluster: SwappedCluster, mib: int, value_size: int) -> bool:
    keys, batch = mib * 2**20 // value_size, max(1, min(100, 2**20 // value_size))

    def fill(first: int) -> None:
        numbers = range(first, min(keys, first + batch))
        puts = [{"key": b64(b"data/%09d" % it), "value": b64(os.urandom(value_size))} for it in numbers]
        txn = {"success": [{"request_put": put} for put in puts]}
        cluster.until(lambda: cluster.request(first % len(MEMBERS), "kv/txn", txn))

    cluster.run(cluster.etcd, MEMBERS)
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(fill, range(0, keys, batch)))
    load = Load(cluster)
    with load.running():
        load.goes_on(20)
        estimate_s = cluster.estimate_pause_s(2)
        cluster.replace([0])
        cluster.until(lambda: "data directory was read" in cluster.log(0))
        load.goes_on(20)
        before = len(load.acknowledged) - 1
        cluster.replace([1, 2])
        load.goes_on(200)
    times = [at for at, _ in load.acknowledged[before:]]
    pause_s, lost = max(later - earlier for earlier, later in pairwise(times)), load.lost()
    print(f"{keys} values of {value_size} bytes: writes pause for {pause_s:.1f} s; {lost} are lost")
    print(f"check-etcd had estimated {estimate_s:.1f} s, which is {estimate_s / pause_s:.2f} of that")
    print("| member | keys | peak memory, MiB | reading, ms | writing, ms |\n|---|---|---|---|---|")
    count, is_whole = {"key": b64(b"data/"), "range_end": b64(b"data0"), "count_only": True}, True
    for member, process in cluster.processes.items():
        found = int(cluster.until(partial(cluster.request, member, "kv/range", count)).get("count", 0))
        peak_kib = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text())[0])
        steps = ("directory was read", "data was written")
        took = [" + ".join(re.findall(step + r".*took_ms\D+(\d+)", cluster.log(member))) for step in steps]
        print(f"| m{member} | {found} | {peak_kib // 1024} | {took[0]} | {took[1]} |")
        is_whole &= found == keys
    return is_whole and lost == 0


def main() -> None:
    etcd, mainstay, work, port, mib, value_size = sys.argv[1:]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    cluster = SwappedCluster(etcd, mainstay, Path(work), int(port))
    try:
        is_right = large(cluster, int(mib), int(value_size))
    except Refused as why:
        sys.exit(str(why))
    finally:
        cluster.kill(*cluster.processes)
    sys.exit(0 if is_right else 1)


if __name__ == "__main__":
    main()
