"""One row of `scripts/bench.sh slow-links`: three clusters on loopback under one condition."""

import asyncio
import contextlib
import statistics
import sys
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from cluster import PEER, PROXY, SETTLE_S, WAIT_MAX_S, Cluster

QUIET_WRITES = 12
CHUNK_BYTES = 8192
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
class ProxiedCluster(Cluster):
    """A cluster with a proxy before each peer port, whose syncs strace can delay."""

    round_trip_ms: int = 0
    sync_ms: int = 0

    def advertised_port(self, member: int) -> int:
        return self.port(member, PROXY)

    def command(self, member: int) -> list[str]:
        if not self.sync_ms:
            return super().command(member)
        syncs = "fsync,fdatasync"
        strace = ["strace", "--follow-forks", "--seccomp-bpf", "--output=/dev/null"]
        strace += [f"--trace={syncs}", f"--inject={syncs}:delay_exit={self.sync_ms}ms"]
        return [*strace, *super().command(member)]

    async def proxy(self, member: int) -> asyncio.Server:
        async def link(_size: int) -> float:
            return self.round_trip_ms / 2000

        async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with contextlib.closing(writer), contextlib.suppress(OSError, asyncio.CancelledError):
                far = await asyncio.open_connection("127.0.0.1", self.port(member, PEER))
                await asyncio.gather(relay(reader, far[1], link), relay(far[0], writer, link))

        return await asyncio.start_server(connect, "127.0.0.1", self.port(member, PROXY))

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
            self.kill(*self.processes)
            for proxy in proxies:
                proxy.close()


async def main() -> None:
    etcd, mainstay, work = sys.argv[1:4]
    port, kills, round_trip_ms, sync_ms = map(int, sys.argv[4:])
    systems = {"etcd": [etcd], "mainstay": [mainstay, "serve"], "as-etcd": [mainstay, "etcd"]}
    clusters = [
        ProxiedCluster(
            program,
            Path(work, name),
            port + 30 * number,
            round_trip_ms=round_trip_ms,
            sync_ms=sync_ms,
        )
        for number, (name, program) in enumerate(systems.items())
    ]
    cells = await asyncio.gather(*(cluster.measure(kills) for cluster in clusters))
    print(f"| {round_trip_ms}; {sync_ms} | {' | '.join(cells)} |")


if __name__ == "__main__":
    asyncio.run(main())
