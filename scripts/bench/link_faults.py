"""One row of `scripts/bench.sh slow-links --only faults`: etcd and Mainstay under one fault."""

import asyncio
import base64
import contextlib
import functools
import itertools
import json
import os
import re
import socket
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from cluster import CLIENT, MEMBERS, PEER, PROXY, SETTLE_S
from slow_links import ProxiedCluster, relay

UNUSED = 3  # a port of a member on which nothing listens
PACKET_BYTES = 1400
RECEIVE_BUFFER_BYTES = 64 * 1024
TIMER_SLACK_S = 0.01
WRITE, READ = "kv/put", "kv/range"
CALL_INTERVAL_S = 0.1
CALL_TIMEOUT_S = 10
FAILING_S = 5
NEVER = asyncio.Event()  # It also keeps the tasks that wait for it from being collected.


def socket_from(port: int, to_port: int) -> str | None:
    """The socket between these local ports, as /proc names it among the files of a process."""
    row = rf":{port:04X} \w+:{to_port:04X} 01 (?:\S+ +){{5}}(\d+)"
    found = re.search(row, Path("/proc/net/tcp").read_text())
    return f"socket:[{found[1]}]" if found else None


def open_files(pid: int) -> set[str]:
    names = set()
    with contextlib.suppress(OSError):
        for descriptor in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):
                names.add(os.readlink(descriptor))
    return names


@dataclass
class Links:
    """What the links between the members do. Changes also apply to open connections."""

    connect_s: float = 0
    round_trip_s: float = 0
    bits_per_second: float | None = None  # of each link, in each direction
    wrong_mtu_at: int | None = None
    uncallable: int | None = None
    busy_until: dict[tuple[int | None, int | None], float] = field(
        default_factory=lambda: defaultdict(float)
    )

    async def transmit(self, sender: int | None, receiver: int | None, size: int) -> None:
        if self.wrong_mtu_at in {sender, receiver} - {None} and size > PACKET_BYTES:
            await NEVER.wait()  # TCP delivers nothing beyond a packet that never arrives.
        if self.bits_per_second:
            now = time.monotonic()
            start = max(now - TIMER_SLACK_S, self.busy_until[sender, receiver])
            end = self.busy_until[sender, receiver] = start + 8 * size / self.bits_per_second
            await asyncio.sleep(end - now)


@dataclass
class FaultyCluster(ProxiedCluster):
    """A cluster whose proxies follow `links`, and what its clients have seen."""

    links: Links = field(default_factory=Links)
    # When the calls of each kind have succeeded at each member.
    served_at: dict[tuple[str, int], list[float]] = field(default_factory=dict)
    puts: list[str] = field(default_factory=list)
    # The main states that `status` has reported while calls were failing.
    states: Counter[str] = field(default_factory=Counter)

    def member_at(self, port: int, calling: int) -> int | None:
        """The member that has connected from `port` to the proxy of the member `calling`."""
        name = socket_from(port, self.port(calling, PROXY))
        running = list(self.processes.items())
        return next((it for it, process in running if name in open_files(process.pid)), None)

    async def proxy(self, member: int) -> asyncio.Server:
        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            port = writer.get_extra_info("peername")[1]
            # Reading /proc is slow, and must not hold up the other connections.
            lookup = asyncio.create_task(asyncio.to_thread(self.member_at, port, member))

            async def link(is_from_caller: bool, size: int) -> float:
                if self.links.uncallable == member:
                    await NEVER.wait()
                if self.links.wrong_mtu_at is not None or self.links.bits_per_second:
                    caller = await lookup
                    sender, receiver = (caller, member) if is_from_caller else (member, caller)
                    await self.links.transmit(sender, receiver, size)
                return self.links.round_trip_s / 2

            with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
                await asyncio.sleep(self.links.connect_s)
                far = await asyncio.open_connection("127.0.0.1", self.port(member, PEER))
                # So that a sender notices a slow link.
                for end in (writer.get_extra_info("socket"), far[1].get_extra_info("socket")):
                    end.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
                await asyncio.gather(
                    relay(reader, far[1], functools.partial(link, True)),
                    relay(far[0], writer, functools.partial(link, False)),
                )

        return await asyncio.start_server(connect, "127.0.0.1", self.port(member, PROXY))

    async def put_random(self, member: int, size: int) -> None:
        """Puts `size` bytes that cannot be compressed, and records how that ends."""
        body = json.dumps({"key": "bGFyZ2U=", "value": base64.b64encode(os.urandom(size)).decode()})
        began = time.monotonic()
        self.puts.append("no response")
        response = await self.call(member, "kv/put", body, timeout_s=3600)
        took = f"{time.monotonic() - began:.1f}"
        self.puts[-1] = f"fails after {took}" if response is None else took

    async def keep_calling(self, kind: str, member: int) -> None:
        async def attempt() -> None:
            if await self.call(member, kind, '{"key": "aw=="}', CALL_TIMEOUT_S) is not None:
                self.served_at[kind, member].append(time.monotonic())

        async with asyncio.TaskGroup() as attempts:
            while member in self.processes:
                attempts.create_task(attempt())
                await asyncio.sleep(CALL_INTERVAL_S)

    def failing_calls(self) -> set[tuple[str, int]]:
        running = itertools.product((WRITE, READ), self.processes)
        return {it for it in running if time.monotonic() - self.served_at[it][-1] >= FAILING_S}

    async def keep_asking_status(self) -> None:
        """Calls `mainstay status` while the writes or reads at a member are failing."""
        endpoints = ",".join(f"127.0.0.1:{self.port(it, CLIENT)}" for it in MEMBERS)
        words = [self.program[0], "status", "--output=json", f"--endpoints={endpoints}"]
        while True:
            await asyncio.sleep(0.5)
            if not (failing := self.failing_calls()):
                continue
            status = await asyncio.create_subprocess_exec(
                *words, env={}, stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.DEVNULL
            )
            try:
                printed, _ = await status.communicate()
            except asyncio.CancelledError:
                with contextlib.suppress(ProcessLookupError):
                    status.kill()
                await status.wait()
                raise
            if printed and failing & self.failing_calls():
                self.states[json.loads(printed)["diagnosis"][0]["state"]] += 1

    def longest_pause(self, member: int, ended: float) -> str:
        if member not in self.processes:
            return "killed"
        times = self.served_at[WRITE, member]
        longest = max((after - before for before, after in itertools.pairwise(times)), default=0)
        # An open pause of less than a second is only the wait for the next write.
        if ended - times[-1] > max(longest, 1):
            return f">{ended - times[-1]:.1f}"
        return f"{longest:.1f}{', no reads' if (READ, member) in self.failing_calls() else ''}"

    async def observe(self, fault: "Fault", seconds: int) -> str:
        """The two cells of this system."""
        self.directory.mkdir()
        proxies = [await self.proxy(member) for member in MEMBERS]
        try:
            for member in MEMBERS:
                self.start(member)
            for member in MEMBERS:
                await self.seconds_to_write([member])
            await asyncio.sleep(SETTLE_S)
            leader = await self.leader()
            calls = list(itertools.product((WRITE, READ), MEMBERS))
            self.served_at = {call: [time.monotonic()] for call in calls}
            work = [fault(self, leader), *itertools.starmap(self.keep_calling, calls)]
            if self.program[-1] == "serve":
                work.append(self.keep_asking_status())
            async with asyncio.TaskGroup() as group:
                tasks = [group.create_task(it) for it in work]
                await asyncio.sleep(seconds)
                ended = time.monotonic()
                for task in tasks:
                    task.cancel()
            pauses = [self.longest_pause((leader + it) % len(MEMBERS), ended) for it in MEMBERS]
            return f"{', '.join(self.puts)} | {' / '.join(pauses)}"
        except TimeoutError:
            return " | no cluster"
        finally:
            self.kill(*self.processes)
            for proxy in proxies:
                proxy.close()


# Brings a fault about in a cluster with this leader.
Fault = Callable[[FaultyCluster, int], Coroutine[Any, Any, None]]


async def slow_connect(cluster: FaultyCluster, leader: int) -> None:
    cluster.links.connect_s = 1
    await asyncio.sleep(1)
    cluster.kill(leader)


async def wrong_mtu(cluster: FaultyCluster, leader: int) -> None:
    cluster.links.wrong_mtu_at = leader
    await cluster.put_random(leader, 20_000)


async def large_put(cluster: FaultyCluster, leader: int) -> None:
    cluster.links.bits_per_second = 2.4e6
    await cluster.put_random(leader, 1_000_000)


async def large_puts(cluster: FaultyCluster, leader: int) -> None:
    cluster.links.bits_per_second = 10e6
    for _ in range(5):
        await cluster.put_random(leader, 1_000_000)
        await asyncio.sleep(1)


async def member_update(cluster: FaultyCluster, leader: int) -> None:
    """The call of `etcdctl member update`, without the restart that would follow it."""
    status = await cluster.call(leader, "maintenance/status")
    if status is None:
        raise RuntimeError("the leader does not tell its id")
    url = f"http://127.0.0.1:{cluster.port(leader, UNUSED)}"
    body = json.dumps({"ID": status["header"]["member_id"], "peerURLs": [url]})
    follower = (leader + 1) % len(MEMBERS)
    if await cluster.call(follower, "cluster/member/update", body, CALL_TIMEOUT_S) is None:
        cluster.puts.append("(the update fails)")


async def uncallable_follower(cluster: FaultyCluster, leader: int) -> None:
    cluster.links.uncallable = (leader + 1) % len(MEMBERS)


async def uncallable_leader(cluster: FaultyCluster, leader: int) -> None:
    cluster.links.uncallable = leader


async def round_trip_jump(cluster: FaultyCluster, _leader: int) -> None:
    cluster.links.round_trip_s = 0.8


FAULTS: dict[str, tuple[Fault, str]] = {
    "slow-connect": (slow_connect, "new connections take 1 s, then the leader is killed"),
    "wrong-mtu": (wrong_mtu, "the leader's links drop large packets, then a put of 20 kB"),
    "large-put": (large_put, "a put of 1 MB at 2.4 Mbit/s"),
    "large-puts": (large_puts, "five puts of 1 MB at 10 Mbit/s"),
    "member-update": (member_update, "`member update` of the leader's peer address"),
    "uncallable-follower": (uncallable_follower, "the first follower cannot be called"),
    "uncallable-leader": (uncallable_leader, "the leader cannot be called"),
    "round-trip-jump": (round_trip_jump, "the round trip jumps to 800 ms"),
}


async def main() -> None:
    etcd, mainstay, work, port, seconds, name = sys.argv[1:]
    if name not in FAULTS:
        sys.exit(f"There is no fault {name}; choose among: {' '.join(FAULTS)}")
    fault, description = FAULTS[name]
    clusters = [
        FaultyCluster([etcd], Path(work, "etcd"), int(port)),
        FaultyCluster([mainstay, "serve"], Path(work, "mainstay"), int(port) + 30),
    ]
    cells = await asyncio.gather(*(cluster.observe(fault, int(seconds)) for cluster in clusters))
    states = clusters[1].states
    counts = ", ".join(f"{count} `{state}`" for state, count in states.most_common())
    verdict = f"{'yes' if states['healthy'] else 'no'} ({counts})" if states else "-"
    print(f"| {description} | {' | '.join(cells)} | {verdict} |")


if __name__ == "__main__":
    asyncio.run(main())
