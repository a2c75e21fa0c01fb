"""One row of `scripts/bench.sh slow-links`: three clusters on loopback under one condition."""

import asyncio
import contextlib
import itertools
import json
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

MEMBERS = range(3)
CLIENT, PEER, PROXY = range(3)  # the ports of a member, from its first
QUIET_WRITES = 12
REQUEST_TIMEOUT_S = 3
WAIT_MAX_S = 30
SETTLE_S = 3
CHUNK_BYTES = 8192
Json = dict[str, Any]
# Waits until a link has taken so many bytes, and returns the seconds after which they arrive.
Transmit = Callable[[int], Awaitable[float]]


async def relay(source: asyncio.StreamReader, sink: asyncio.StreamWriter, link: Transmit) -> None:
    """Passes bytes on over `link`, and so the end of the stream."""
    in_flight: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue()

    async def send(data: bytes) -> None:
        delay_s = await link(len(data))
        in_flight.put_nowait((time.monotonic() + delay_s, data))

    async def receive() -> None:
        with contextlib.suppress(OSError):
            while data := await source.read(CHUNK_BYTES):
                await send(data)
        await send(b"")

    with contextlib.closing(sink):
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(receive())
            data = b"first"
            while data:
                arrival, data = await in_flight.get()
                await asyncio.sleep(arrival - time.monotonic())
                if not sink.is_closing():
                    sink.write(data)


@dataclass
class Cluster:
    """The members of one system, which all speak etcd's JSON gateway."""

    program: list[str]
    directory: Path
    first_port: int
    round_trip_ms: int
    sync_ms: int
    members: range = MEMBERS
    processes: dict[int, subprocess.Popen[bytes]] = field(default_factory=dict)

    def host(self, _member: int) -> str:
        return "127.0.0.1"

    def port(self, member: int, kind: int) -> int:
        return self.first_port + 10 * member + kind

    def flags(self, member: int) -> dict[str, str]:
        is_native = self.program[-1] == "serve"

        def address(of: int, kind: int) -> str:
            return f"{'' if is_native else 'http://'}{self.host(of)}:{self.port(of, kind)}"

        names = (
            ["client-addr", "peer-addr", "advertise-peer-addr", "bootstrap"]
            if is_native
            else ["listen-client-urls", "listen-peer-urls", "initial-advertise-peer-urls"]
            + ["initial-cluster", "advertise-client-urls"]
        )
        founders = ",".join(f"m{it}={address(it, PROXY)}" for it in self.members)
        own = [address(member, kind) for kind in (CLIENT, PEER, PROXY)]
        addresses = dict(zip(names, [*own, founders, own[CLIENT]], strict=False))
        return {"name": f"m{member}", "data-dir": f"{self.directory}/m{member}", **addresses}

    def command(self, member: int) -> list[str]:
        return [*self.program, *(f"--{name}={it}" for name, it in self.flags(member).items())]

    def start(self, member: int) -> None:
        command = self.command(member)
        if self.sync_ms:
            syncs = "fsync,fdatasync"
            command[:0] = ["strace", "--follow-forks", "--seccomp-bpf", "--output=/dev/null"]
            command[4:4] = [f"--trace={syncs}", f"--inject={syncs}:delay_exit={self.sync_ms}ms"]
        with open(self.directory / f"m{member}.log", "ab") as log:
            self.processes[member] = subprocess.Popen(
                command, env={"PATH": os.environ["PATH"]}, stdout=log, stderr=log, process_group=0
            )

    def kill(self, member: int) -> None:
        process = self.processes.pop(member)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()

    async def proxy(self, member: int) -> asyncio.Server:
        async def link(_size: int) -> float:
            return self.round_trip_ms / 2000

        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
                far = await asyncio.open_connection("127.0.0.1", self.port(member, PEER))
                await asyncio.gather(relay(reader, far[1], link), relay(far[0], writer, link))

        return await asyncio.start_server(connect, "127.0.0.1", self.port(member, PROXY))

    async def call(
        self, member: int, path: str, body: str = "{}", timeout_s: float = REQUEST_TIMEOUT_S
    ) -> Json | None:
        """The response of the gateway, if the call succeeds in time."""
        with contextlib.suppress(OSError, ValueError):
            async with asyncio.timeout(timeout_s):
                port = self.port(member, CLIENT)
                reader, writer = await asyncio.open_connection(self.host(member), port)
                with contextlib.closing(writer):
                    head = f"POST /v3/{path} HTTP/1.0\r\nContent-Length: {len(body)}\r\n\r\n"
                    writer.write((head + body).encode())
                    status, _, document = (await reader.read()).partition(b"\r\n\r\n")
                    if b" 200 " in status[:16]:
                        return dict(json.loads(document))
        return None

    async def write(self, member: int, timeout_s: float = REQUEST_TIMEOUT_S) -> bool:
        return await self.call(member, "kv/put", '{"key": "aw=="}', timeout_s) is not None

    async def seconds_to_write(
        self, members: list[int], interval_s: float = 0.05, timeout_s: float = REQUEST_TIMEOUT_S
    ) -> float:
        """Begins a write every `interval_s`, at the members in turn, until one succeeds."""
        began, written = time.monotonic(), asyncio.Event()

        async def attempt(member: int) -> None:
            if await self.write(member, timeout_s):
                written.set()

        async with asyncio.timeout(WAIT_MAX_S), asyncio.TaskGroup() as attempts:
            for member in itertools.cycle(members):
                attempts.create_task(attempt(member))
                with contextlib.suppress(TimeoutError):
                    await asyncio.wait_for(written.wait(), interval_s)
                    break
            return time.monotonic() - began

    async def leader(self) -> int:
        async with asyncio.timeout(WAIT_MAX_S):
            while True:
                for member in self.members:
                    status = await self.call(member, "maintenance/status")
                    if status and status.get("leader") == status["header"]["member_id"]:
                        return member
                await asyncio.sleep(0.1)

    async def failover_ms(self) -> float:
        """Kills the leader, and starts it again afterwards."""
        await asyncio.sleep(SETTLE_S)
        leader = await self.leader()
        self.kill(leader)
        seconds = await self.seconds_to_write(list(self.processes))
        self.start(leader)
        await self.seconds_to_write([leader])
        return seconds * 1000

    async def measure(self, kills: int) -> str:
        """The two cells of this system."""
        self.directory.mkdir()
        proxies = [await self.proxy(member) for member in self.members]
        writes = "no cluster"
        try:
            for member in self.members:
                self.start(member)
            await self.seconds_to_write(list(self.members))
            await asyncio.sleep(SETTLE_S)
            written = 0
            for number in range(QUIET_WRITES):
                written += await self.write(number % len(self.members))
                await asyncio.sleep(0.5)
            writes = f"{written} of {QUIET_WRITES}"
            failovers = [await self.failover_ms() for _ in range(kills)]
            print(self.directory.name, [round(it) for it in failovers], file=sys.stderr)
            return f"{writes} | {statistics.median(failovers):,.0f}"
        except TimeoutError:
            return f"{writes} | over {WAIT_MAX_S} s"
        finally:
            for member in list(self.processes):
                self.kill(member)
            for proxy in proxies:
                proxy.close()


async def main() -> None:
    etcd, mainstay, work = sys.argv[1:4]
    port, kills, round_trip_ms, sync_ms = map(int, sys.argv[4:])
    systems = {"etcd": [etcd], "mainstay": [mainstay, "serve"], "as-etcd": [mainstay, "etcd"]}
    clusters = [
        Cluster(program, Path(work, name), port + 30 * number, round_trip_ms, sync_ms)
        for number, (name, program) in enumerate(systems.items())
    ]
    cells = await asyncio.gather(*(cluster.measure(kills) for cluster in clusters))
    print(f"| {round_trip_ms}; {sync_ms} | {' | '.join(cells)} |")


if __name__ == "__main__":
    asyncio.run(main())
