"""The measurements of `scripts/bench.sh peers`, and their table."""

import asyncio
import contextlib
import http.client
import json
import os
import shutil
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from http import HTTPStatus
from pathlib import Path

from cluster import CLIENT, Cluster, Json
from gateway import Connection, b64, request
from nats import NatsCluster
from slow_links import ProxiedCluster

MAINSTAY, ETCD, NATS, EARLIER, WORK = sys.argv[1:6]
PORT, ROUNDS, SECONDS = map(int, sys.argv[6:9])
WARM_UP_S = 2
KEYS, VALUE_BYTES = 10_000, 256
BATCH = 100
HISTORY, RESUMED = 750_000, 500
RESUME_TIMEOUT_S = 120
PAST_ACQUISITIONS, ACQUISITIONS = 500_000, 200
DELETED_AT_A_TIME = 50_000
# The figures of each round, by measurement and system.
figures: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))


@contextlib.asynccontextmanager
async def running(system: str, round_trip_ms: int = 0) -> AsyncIterator[Cluster]:
    """A new cluster that accepts writes."""
    directory = Path(WORK, "cluster")
    directory.mkdir()
    program = (
        [ETCD] if system == "etcd" else [EARLIER if system == "earlier" else MAINSTAY, "serve"]
    )
    cluster, proxies = Cluster(program, directory, PORT), []
    if system.startswith("NATS"):
        cluster = NatsCluster([NATS], directory, PORT, syncs=system != "NATS")
    elif round_trip_ms:
        cluster = proxied = ProxiedCluster(program, directory, PORT, round_trip_ms=round_trip_ms)
        proxies = [await proxied.proxy(member) for member in proxied.members]
    try:
        for member in cluster.members:
            cluster.start(member)
        await cluster.seconds_to_write(list(cluster.members), interval_s=0.5)
        yield cluster
    finally:
        cluster.kill(*cluster.processes)
        for proxy in proxies:
            proxy.close()
        shutil.rmtree(directory)


async def bench(cluster: Cluster, options: str, members: list[int] | None = None) -> Json:
    """The report of `mainstay bench`; an earlier version is measured with its own client."""
    program = EARLIER if cluster.program[0] == EARLIER else MAINSTAY
    endpoints = ",".join(
        f"127.0.0.1:{cluster.port(it, CLIENT)}" for it in members or cluster.members
    )
    common = f"bench --output json --timeout 30s --endpoints {endpoints} --warm-up {WARM_UP_S}s"
    words = f"{common} {options}".split()
    defaults = {"MAINSTAY_SECONDS": str(SECONDS), "MAINSTAY_VALUE_SIZE": str(VALUE_BYTES)}
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(
        program, *words, stdout=pipe, stderr=pipe, env=defaults
    )
    printed, errors = await process.communicate()
    report: Json = json.loads(printed or "{}")
    if process.returncode or int(report.get("failed", 0)):
        sys.exit(f"bench {options}: {printed.decode()} {errors.decode()}")
    return report


def own_api(system: str) -> str:
    return "--api etcd" if system == "etcd" else "--api rust --threads 1"


async def puts(system: str) -> None:
    for in_flight in (256, 1024):
        async with running(system) as cluster:
            if isinstance(cluster, NatsCluster):
                rate = await cluster.puts_per_second(
                    in_flight, KEYS, VALUE_BYTES, (WARM_UP_S, SECONDS)
                )
            else:
                options = f"{own_api(system)} --mode put --keys {KEYS} --clients {in_flight}"
                rate = (await bench(cluster, options))["throughput"]
            figures[f"Puts per second, {in_flight:,} in flight"][system].append(rate)


async def gets(system: str) -> None:
    async with running(system) as cluster:
        report = await bench(
            cluster, f"{own_api(system)} --mode get --preload --keys {KEYS} --clients 256"
        )
        figures["Linearizable gets per second, 256 in flight"][system].append(report["throughput"])


async def python(system: str) -> None:
    """One process with the standard library's client, which builds and checks all JSON."""
    value = "v" * VALUE_BYTES

    def exchange(method: str, path: str, body: str) -> Json:
        connection.request(method, path, body.encode())
        response = connection.getresponse()
        document: Json = json.load(response)
        if response.status != HTTPStatus.OK or document.get("failed"):
            sys.exit(f"{path}: {document}")
        return document

    def single(done: int) -> int:
        exchange("PUT", f"/v1/kv/bench/{done % KEYS}", value)
        return 1

    def batch(done: int) -> int:
        keys = (f"bench/{number % KEYS}" for number in range(done, done + BATCH))
        operations = [{"put": {"key_text": key, "value_text": value}} for key in keys]
        return len(exchange("POST", "/v1/batch", json.dumps({"operations": operations}))["results"])

    async with running(system) as cluster:
        connection = http.client.HTTPConnection(
            "127.0.0.1", cluster.port(await cluster.leader(), CLIENT)
        )
        for title, send in (("one at a time", single), (f"in batches of {BATCH}", batch)):
            done, began = 0, time.monotonic()
            while time.monotonic() < began + SECONDS:
                done += send(done)
            figures[f"Puts per second from Python, {title}"][system].append(
                done / (time.monotonic() - began)
            )


async def lone(system: str) -> None:
    async with running(system) as cluster:
        leader = [await cluster.leader()]
        api = "--api etcd" if system == "etcd" else "--api native"
        for mode in ("put", "get"):
            report = await bench(
                cluster, f"{api} --mode {mode} --preload --keys {KEYS} --clients 1", leader
            )
            figures[f"Median latency of a lone {mode}, ms"][system].append(
                report["latency_ms"]["p50"]
            )
        if system != "etcd":
            report = await bench(cluster, "--mode checked --clients 1", leader)
            title = "Median latency of a lone put through the Rust client, ms"
            figures[title][system].append(report["latency_ms"]["p50"])


async def renewals(system: str) -> None:
    async with running(system) as cluster:
        report = await bench(cluster, "--api etcd --mode renew --clients 16 --keys 1")
        figures["Renewals per second, 16 clients with one lease each"][system].append(
            report["throughput"]
        )
    async with running(system, round_trip_ms=40) as cluster:
        report = await bench(
            cluster, "--api etcd --mode renew --clients 1 --keys 10000", [await cluster.leader()]
        )
        title = "Renewals per second, one stream to the leader, 40 ms between nodes"
        figures[title][system].append(report["throughput"])


async def events(system: str) -> None:
    async with running(system) as cluster:
        report = await bench(cluster, "--api etcd --mode watch --clients 100 --writers 1")
        title = "Median time from a put to its event, 100 watchers, ms"
        figures[title][system].append(report["latency_ms"]["p50"])


async def resume(system: str) -> None:
    """Watches of quiet prefixes start before a long history, and each gets one event after it."""
    async with running(system) as cluster:
        await bench(cluster, f"--api etcd --preload --seconds 0 --keys {HISTORY} --value-size 16")
        port = cluster.port(await cluster.leader(), CLIENT)
        connection = await Connection.to(port)
        prefixes = [f"service/{number:04}" for number in range(RESUMED)]
        for prefix in prefixes:
            await connection.post("kv/put", {"key": b64(f"{prefix}/address")})
        # etcd's gateway takes only one watch on a connection.
        watchers = [await Connection.to(port) for _prefix in prefixes]
        began = time.monotonic()
        for prefix, watcher in zip(prefixes, watchers, strict=True):
            watch = {"key": b64(f"{prefix}/"), "range_end": b64(f"{prefix}0"), "start_revision": 2}
            watcher.writer.write(request("watch", "", [{"create_request": watch}]))
        async with asyncio.timeout(RESUME_TIMEOUT_S):
            for watcher in watchers:
                await watcher.reader.readuntil(b'"events"')
        title = f"Time to resume {RESUMED} prefix watches after {HISTORY:,} writes, ms"
        figures[title][system].append((time.monotonic() - began) * 1000)
        for opened in (connection, *watchers):
            opened.close()


async def locks(system: str) -> None:
    """Each past acquisition leaves a deleted key below the name of the lock."""
    async with running(system) as cluster:
        connection = await Connection.to(cluster.port(await cluster.leader(), CLIENT))
        lease = (await connection.post("lease/grant", {"TTL": 3600}))["ID"]

        async def measure(title: str, count: int) -> None:
            times = []
            for _ in range(count):
                began = time.monotonic()
                held = await connection.post("lock/lock", {"name": b64("bench"), "lease": lease})
                await connection.post("lock/unlock", {"key": held["key"]})
                times.append((time.monotonic() - began) * 1000)
            figures[f"Median time to acquire and release {title}, ms"][system].append(
                statistics.median(times)
            )

        await measure("a new lock", ACQUISITIONS)
        await bench(
            cluster, f"--api etcd --preload --seconds 0 --keys {PAST_ACQUISITIONS} --value-size 0"
        )
        # In parts, because etcd times out on one large deletion on a slow machine.
        for end in range(DELETED_AT_A_TIME, PAST_ACQUISITIONS + 1, DELETED_AT_A_TIME):
            part = {"key": b64("bench/"), "range_end": b64(f"bench/{end:08}")}
            await connection.post("kv/deleterange", part)
        await measure(f"a lock after {PAST_ACQUISITIONS:,} acquisitions", ACQUISITIONS // 10)
        connection.close()


async def quiet(system: str) -> None:
    def processor_ms(cluster: Cluster) -> float:
        files = (Path(f"/proc/{process.pid}/stat") for process in cluster.processes.values())
        ticks = sum(sum(map(int, it.read_text().rpartition(")")[2].split()[11:13])) for it in files)
        return ticks * 1000 / os.sysconf("SC_CLK_TCK")

    async with running(system) as cluster:
        options = "--api etcd --mode put --clients 3 --rate 100 --keys 100"
        await bench(cluster, options)  # until the work of the start is over
        before, began = processor_ms(cluster), time.monotonic()
        await bench(cluster, options)
        used = (processor_ms(cluster) - before) / (time.monotonic() - began)
        figures["CPU time at 100 puts per second, ms per second"][system].append(used)


BOTH = ["etcd", "Mainstay"]
WITH_EARLIER = [*BOTH, "earlier"] if EARLIER else BOTH
SECTIONS: dict[Callable[[str], Awaitable[None]], list[str]] = {
    puts: ["NATS", "NATS with syncs", *BOTH],
    gets: BOTH,
    python: ["Mainstay"],
    lone: WITH_EARLIER,
    renewals: BOTH,
    events: BOTH,
    resume: BOTH,
    locks: WITH_EARLIER,
    quiet: BOTH,
}


async def main() -> None:
    by_name = {section.__name__: section for section in SECTIONS}
    if unknown := set(sys.argv[9].split()) - set(by_name):
        sys.exit(f"There is no section {unknown.pop()}.")
    print(
        "| Measurement | System | Median | Mainstay, relative to it | Rounds |\n|---|---|---:|---:|---|"
    )
    for section in map(by_name.__getitem__, sys.argv[9].split()):
        for system in SECTIONS[section] * ROUNDS:
            await section(system)
        for title, by_system in figures.items():
            own = statistics.median(by_system["Mainstay"])
            for system, rounds in by_system.items():
                median = statistics.median(rounds)
                digits = 0 if median >= 100 else 2
                each = "; ".join(f"{it:,.{digits}f}" for it in rounds)
                print(
                    f"| {title} | {system} | {median:,.{digits}f} | {own / median:.2f} | {each} |",
                    flush=True,
                )
        figures.clear()


asyncio.run(main())
