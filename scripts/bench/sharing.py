"""The sections of `scripts/bench.sh sharing`."""

import asyncio
import base64
import contextlib
import json
import shutil
import statistics
import sys
import time
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path

from cluster import CLIENT, SETTLE_S, Cluster, Json
from floods import Flooder, costly_txn, prefix, put
from gateway import Connection, request

MAINSTAY, WORK, PORT = sys.argv[1], Path(sys.argv[2]), int(sys.argv[3])
LIMITS = "space=64MiB requests=200/s bytes=5MiB/s watches=1000 leases=1000"
TXN_PUTS = 125
WARM_UP_S = 7
COMMAND_MAX_S = 120
# What `top` has to show for the busy user in each flood. Leases have no keys.
PREFIXES = {
    "writes": "busy/written/",
    "lists": "busy/list/",
    "sorted": "busy/list/",
    "transactions": "busy/list/",
    "watches": "busy/watched/",
    "connections": "busy/watched/",
    "leases": "",
    "slow-readers": "busy/large/",
}


@dataclass
class Samples:
    """What the quiet user has got in the rounds of one setting."""

    p99_ms: list[float] = field(default_factory=list)
    failed: int = 0
    elections: int = 0

    def p99(self) -> float:
        return statistics.median(self.p99_ms)

    def cells(self) -> str:
        return f"{self.p99():.1f} | {self.failed}" if self.p99_ms else " | "


async def mainstay(cluster: Cluster, user: str, words: str) -> Json | None:
    """The JSON that a command prints, if it prints any. A list is returned as `rows`."""
    endpoints = ",".join(f"127.0.0.1:{cluster.port(it, CLIENT)}" for it in cluster.members)
    login = [f"--user={user}:secret"] if user else []
    command = [*words.split(), f"--endpoints={endpoints}", "--output=json", *login]
    pipe = asyncio.subprocess.PIPE
    process = await asyncio.create_subprocess_exec(MAINSTAY, *command, stdout=pipe, stderr=pipe)
    try:
        out, errors = await asyncio.wait_for(process.communicate(), COMMAND_MAX_S)
    except TimeoutError:
        process.kill()
        out, errors = await process.communicate()
    if not out:
        print(f"{words}: {errors.decode()[:300]}", file=sys.stderr)
        return None
    printed = json.loads(out)
    return printed if isinstance(printed, dict) else {"rows": printed}


async def must(cluster: Cluster, path: str, document: Json, member: int = 0) -> Json:
    response = await cluster.call(member, path, json.dumps(document), COMMAND_MAX_S)
    if response is None:
        sys.exit(f"{path} has failed")
    return response


@contextlib.asynccontextmanager
async def started(program: list[str], nodes: int, keys: int) -> AsyncIterator[Cluster]:
    """A new cluster with so many keys below busy/list/."""
    cluster = Cluster(["prlimit", "--nofile=4096", *program], WORK / "nodes", PORT, range(nodes))
    cluster.directory.mkdir()

    async def fill(firsts: range) -> None:
        for first in firsts:
            names = (f"busy/list/{number:07}" for number in range(first, first + TXN_PUTS))
            await must(cluster, "kv/txn", {"success": [{"request_put": put(it, 100)} for it in names]})

    try:
        for member in cluster.members:
            cluster.start(member)
        await cluster.seconds_to_write([0])
        await asyncio.gather(*(fill(range(0, keys, TXN_PUTS)[it::8]) for it in range(8)))
        await must(cluster, "kv/put", put("busy/large/value", 1 << 20))
        yield cluster
    finally:
        cluster.kill(*cluster.processes)
        shutil.rmtree(cluster.directory)


async def add_users(cluster: Cluster) -> Flooder:
    for name, keys in [("root", "root/"), ("busy", "busy/"), ("quiet", "bench/")]:
        await must(cluster, "auth/user/add", {"name": name, "password": "secret"})
        await must(cluster, "auth/role/add", {"name": name})
        await must(cluster, "auth/user/grant", {"user": name, "role": name})
        if name != "root":
            permission = prefix(keys) | {"permType": "READWRITE"}
            await must(cluster, "auth/role/grant", {"name": name, "perm": permission})
    await must(cluster, "auth/enable", {})
    await asyncio.sleep(SETTLE_S)
    login = {"name": "busy", "password": "secret"}
    tokens = {it: (await must(cluster, "auth/authenticate", login, it))["token"] for it in cluster.members}
    return Flooder({cluster.port(member, CLIENT): token for member, token in tokens.items()})


async def term(cluster: Cluster) -> int:
    status = await mainstay(cluster, "root", "status")
    return int(status["term"]) if status else sys.exit("the cluster gives no status")


async def measure_quiet(cluster: Cluster, seconds: int, samples: Samples) -> None:
    load = "--api=etcd --mode=mixed --rate=200 --clients=48 --connections=3 --keys=100 --warm-up=1s"
    report = await mainstay(cluster, "quiet", f"bench {load} --seconds={seconds}")
    has_served = report is not None and report["operations"] > 0
    samples.p99_ms.append(report["latency_ms"]["p99"] if report and has_served else float("inf"))
    samples.failed += report["failed"] if report else 200 * seconds


async def is_named_by_top(cluster: Cluster, kind: str) -> bool:
    usage = await mainstay(cluster, "root", "top")
    first = usage["clients"][0] if usage else {}
    return first.get("user") == "busy" and base64.b64decode(first["prefix"]).decode() == PREFIXES[kind]


async def measure(program: list[str], kind: str, seconds: int, samples: Samples, limits: str = "") -> bool:
    """Returns whether `top` has named the busy user and its prefix a few seconds into the flood."""
    is_mainstay = program[0] == MAINSTAY
    async with started(program, 3, 100_000) as cluster:
        flooder = await add_users(cluster)
        if limits and not await mainstay(cluster, "root", f"role limit busy {limits}"):
            sys.exit("the limits were not set")
        if not kind:
            await measure_quiet(cluster, seconds, samples)
            return False
        first_term = await term(cluster) if is_mainstay else 0
        flood = asyncio.create_task(flooder.flood(kind))
        await asyncio.sleep(WARM_UP_S)
        is_named = is_mainstay and await is_named_by_top(cluster, kind)
        await measure_quiet(cluster, seconds, samples)
        flood.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await flood
        samples.elections += await term(cluster) - first_term if is_mainstay else 0
        return is_named


async def floods(etcd: str, rounds: int, seconds: int, kinds: list[str]) -> None:
    ours = [MAINSTAY, "serve"]
    print("| flood | etcd: p99, ms | failed | Mainstay: p99, ms | failed | of etcd's ", end="")
    print("| with limits: p99, ms | failed | of idle | elections | named by top |")
    print("|---|" + "---:|" * 10)
    idle_etcd, idle = Samples(), Samples()
    for _ in range(rounds):
        await measure(ours, "", seconds, idle)
        if etcd:
            await measure([etcd], "", seconds, idle_etcd)
    print(f"| none | {idle_etcd.cells()} | {idle.cells()} |" + " |" * 6, flush=True)
    for kind in kinds:
        theirs, free, limited, named = Samples(), Samples(), Samples(), 0
        for _ in range(rounds):
            if etcd:
                await measure([etcd], kind, seconds, theirs)
            named += await measure(ours, kind, seconds, free)
            named += await measure(ours, kind, seconds, limited, LIMITS)
        ratio = f"{free.p99() / theirs.p99():.2f}" if etcd else ""
        print(
            f"| {kind} | {theirs.cells()} | {free.cells()} | {ratio} | {limited.cells()} "
            f"| {limited.p99() / idle.p99():.1f} | {free.elections + limited.elections} "
            f"| {named} of {2 * rounds} |",
            flush=True,
        )


async def longest_pause_ms(port: int, action: asyncio.Future[object]) -> float:
    """The longest time that the node takes for a probe, until shortly after the end of `action`."""
    longest, probes_left = 0.0, 300
    with contextlib.closing(await Connection.to(port)) as probe:
        while probes_left:
            began = time.monotonic()
            await probe.exchange(b"GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            longest = max(longest, time.monotonic() - began)
            probes_left -= action.done()
            await asyncio.sleep(0.001)
    return 1000 * longest


async def large() -> None:
    everything = prefix("busy/list/")
    count = {"request_range": everything | {"count_only": True}}
    nested = {"success": [{"request_txn": costly_txn("busy/list/", 60)}] * 60}
    by_value = everything | {"sort_target": "VALUE", "sort_order": "DESCEND"}
    requests: list[tuple[str, str, Json]] = [
        ("list all keys", "kv/range", everything),
        ("list them sorted by value", "kv/range", by_value),
        ("compare all keys 16 times", "kv/txn", costly_txn("busy/list/", 16)),
        ("the same, and write", "kv/txn", costly_txn("busy/list/", 16, "busy/done")),
        ("compare them 60 times 60 times", "kv/txn", nested),
        ("count them 128 times", "kv/txn", {"success": [count] * 128}),
        ("compare 50,000 keys, and write", "kv/txn", costly_txn("busy/list/001", 5, "busy/done")),
    ]
    async with started([MAINSTAY, "serve"], 1, 1_000_000) as cluster:
        port = cluster.port(0, CLIENT)
        flooder = await add_users(cluster)
        await must(cluster, "auth/authenticate", {"name": "root", "password": "secret"})

        async def send(path: str, document: Json) -> object:
            with contextlib.closing(await Connection.to(port)) as connection:
                return await connection.exchange(request(path, flooder.tokens[port], [document]))

        async def command(words: str) -> object:
            result = await mainstay(cluster, "root", words)
            if result and "total_bytes" in result:
                return f"{result['total_bytes']} bytes"
            return "done" if result else "failed"

        steps = [(name, send(path, document)) for name, path, document in requests]
        commands = ["top", "top busy/list/", "explain busy/ --prefix", "role limit busy space=1GiB"]
        steps += [(f"mainstay {words}", command(words)) for words in commands]
        steps += [("delete all keys", send("kv/deleterange", everything))]
        steps += [("mainstay compact --current", command("compact --current"))]
        print("| at a million keys | result | time, ms | longest pause, ms |\n|---|---|---:|---:|")
        for name, step in steps:
            began, action = time.monotonic(), asyncio.ensure_future(step)
            pause = asyncio.create_task(longest_pause_ms(port, action))
            result = await action
            took_ms = 1000 * (time.monotonic() - began)
            print(f"| {name} | {result} | {took_ms:.0f} | {await pause:.0f} |", flush=True)


if sys.argv[4] == "floods":
    asyncio.run(floods(sys.argv[5], int(sys.argv[6]), int(sys.argv[7]), sys.argv[8].split()))
else:
    asyncio.run(large())
