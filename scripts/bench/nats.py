"""Three NATS servers with a replicated key-value bucket, and a load in their pipelined protocol.

The requests are prepared in advance, and responses are only counted. So the load takes about a
microsecond of processor time for a put, and leaves the cores to the servers.
"""

import asyncio
import contextlib
import itertools
import json
import os
import random
import time
from dataclasses import dataclass

from cluster import CLIENT, PEER, WAIT_MAX_S, Cluster

CONNECTIONS = 12
BUCKET = {
    "name": "KV_bench",
    "subjects": ["$KV.bench.>"],
    "num_replicas": 3,
    "storage": "file",
    "max_msgs_per_subject": 1,
    "discard": "new",
}
Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


def publication(subject: str, inbox: str, payload: bytes) -> bytes:
    return f"PUB {subject} {inbox} {len(payload)}\r\n".encode() + payload + b"\r\n"


@dataclass
class NatsCluster(Cluster):
    """By default NATS acknowledges a write without syncing it."""

    syncs: bool = False
    acknowledged: int = 0

    def flags(self, member: int) -> list[str]:
        others = [it for it in self.members if it != member]
        store = {"store_dir": f"{self.directory}/m{member}"}
        config = {
            "server_name": f"m{member}",
            "listen": f"127.0.0.1:{self.port(member, CLIENT)}",
            "jetstream": store | ({"sync_interval": "always"} if self.syncs else {}),
            "cluster": {
                "name": "bench",
                "listen": f"127.0.0.1:{self.port(member, PEER)}",
                "routes": [f"nats://127.0.0.1:{self.port(it, PEER)}" for it in others],
            },
        }
        file = self.directory / f"m{member}.conf"
        file.write_text(json.dumps(config))
        return ["--config", str(file)]

    async def connect(self, member: int, inbox: str) -> Streams:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port(member, CLIENT))
        writer.write(f'CONNECT {{"verbose":false}}\r\nSUB {inbox} 1\r\n'.encode())
        return reader, writer

    async def write(self, member: int, timeout_s: float = WAIT_MAX_S) -> bool:
        """Creates the bucket unless it exists, and puts a key."""
        inbox = f"_INBOX.{os.urandom(8).hex()}"
        with contextlib.suppress(OSError, asyncio.IncompleteReadError):
            async with asyncio.timeout(timeout_s):
                reader, writer = await self.connect(member, inbox)
                with contextlib.closing(writer):
                    bucket = json.dumps(BUCKET).encode()
                    writer.write(publication("$JS.API.STREAM.CREATE.KV_bench", inbox, bucket))
                    await reader.readuntil(b'"config"')
                    writer.write(publication("$KV.bench.first", inbox, b""))
                    await reader.readuntil(b'"seq"')
                    return True
        return False

    async def keep_putting(self, number: int, in_flight: int, keys: int, value: bytes) -> None:
        inbox = f"_INBOX.{number}"
        reader, writer = await self.connect(number % len(self.members), inbox)
        subjects = (f"$KV.bench.{key:08}" for key in random.sample(range(keys), keys))
        puts = itertools.cycle([publication(subject, inbox, value) for subject in subjects])
        count = in_flight
        with contextlib.closing(writer):
            while True:
                writer.write(b"".join(itertools.islice(puts, count)))
                lines = await reader.read(1 << 20)
                if not lines.endswith(b"\n"):
                    lines += await reader.readuntil(b"\n")
                if b'"error"' in lines:
                    raise RuntimeError(f"NATS rejected a put: {lines[:500]!r}")
                if b"PING" in lines:
                    writer.write(b"PONG\r\n")
                count = lines.count(b'"seq"')
                self.acknowledged += count

    async def puts_per_second(
        self, in_flight: int, keys: int, value_bytes: int, seconds: tuple[float, float]
    ) -> float:
        """`seconds` are those of the warm-up and of the measurement."""
        async with asyncio.TaskGroup() as group:
            shares = [len(range(it, in_flight, CONNECTIONS)) for it in range(CONNECTIONS)]
            tasks = [
                group.create_task(self.keep_putting(number, share, keys, os.urandom(value_bytes)))
                for number, share in enumerate(shares)
            ]
            await asyncio.sleep(seconds[0])
            before, began = self.acknowledged, time.monotonic()
            await asyncio.sleep(seconds[1])
            for task in tasks:
                task.cancel()
            return (self.acknowledged - before) / (time.monotonic() - began)
