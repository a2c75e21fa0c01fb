"""The clients of `scripts/bench.sh locks`; it talks to one node on loopback."""

import asyncio
import statistics
import sys
import time
from asyncio.subprocess import PIPE

from gateway import Connection, b64

HAND_OVERS = 300
DELETIONS = 20
TIMEOUT_S = 600


async def hand_overs(port: int, waiters: int) -> str:
    grants: list[float] = []
    done = asyncio.Event()

    async def take_turns(connection: Connection, lease: str) -> None:
        while True:
            key = (await connection.post("lock/lock", {"name": b64("q"), "lease": lease}))["key"]
            grants.append(time.monotonic())
            if len(grants) > HAND_OVERS:
                return done.set()
            await connection.post("lock/unlock", {"key": key})

    first = await Connection.to(port)
    leases = [(await first.post("lease/grant", {"TTL": 3600}))["ID"] for _ in range(waiters + 1)]
    held = await first.post("lock/lock", {"name": b64("q"), "lease": leases.pop()})
    tasks = [asyncio.create_task(take_turns(await Connection.to(port), it)) for it in leases]
    count = {"key": b64("q/"), "range_end": b64("q0"), "count_only": True}
    while int((await first.post("kv/range", count))["count"]) <= waiters:
        await asyncio.sleep(0.2)
    await asyncio.sleep(2)
    await first.post("lock/unlock", {"key": held["key"]})
    await done.wait()
    for task in tasks:
        task.cancel()
    return f"{HAND_OVERS / (grants[HAND_OVERS] - grants[0]):.0f}"


async def deletion(port: int, program: str) -> str:
    connection, times = await Connection.to(port), []
    for _ in range(DELETIONS):
        words = [program, "lock", "--endpoints", f"127.0.0.1:{port}", "q"]
        holder = await asyncio.create_subprocess_exec(*words, stdout=PIPE, stderr=PIPE)
        assert holder.stdout and holder.stderr
        key = (await holder.stdout.readline()).decode().split("\t")[0]
        sent = time.monotonic()
        await connection.post("kv/deleterange", {"key": b64(key)})
        await holder.stderr.readline()
        times.append(1000 * (time.monotonic() - sent))
        await holder.wait()
    return f"median {statistics.median(times):.1f} ms, longest {max(times):.1f} ms"


mode, port, argument = sys.argv[1:]
work = hand_overs(int(port), int(argument)) if mode == "hand-overs" else deletion(int(port), argument)
print(asyncio.run(asyncio.wait_for(work, TIMEOUT_S)))
