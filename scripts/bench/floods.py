"""The floods of `scripts/bench.sh sharing`. They use etcd's JSON gateway, which both systems have."""

import asyncio
import contextlib
import itertools
import socket
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from cluster import Json
from gateway import Connection, b64, request

RECONNECT_S = 0.05


def prefix(text: str) -> Json:
    return {"key": b64(text), "range_end": b64(text[:-1] + chr(ord(text[-1]) + 1))}


def put(key: str, size: int) -> Json:
    return {"key": b64(key), "value": b64("v" * size)}


def costly_txn(keys: str, compares: int, writes: str = "") -> Json:
    """Compares every key with the prefix `keys` so many times, and then puts the key `writes`."""
    compare = prefix(keys) | {"target": "MOD", "result": "GREATER", "mod_revision": 0}
    success = [{"request_put": put(writes, 1)}] if writes else []
    return {"compare": [compare] * compares, "success": success}


@dataclass
class Flooder:
    """The busy user, with a token for the port of each node."""

    tokens: dict[int, str]

    async def repeat(self, count: int, path: str, document: Callable[[int], list[Json]]) -> None:
        """Each of `count` connections sends its request again as soon as it has the response."""

        async def send(port: int, number: int) -> None:
            sent = request(path, self.tokens[port], document(number))
            with contextlib.closing(await Connection.to(port)) as connection:
                while True:
                    await connection.exchange(sent)

        await self.each(count, send)

    async def abandon(self, count: int, path: str, document: Json, times: int) -> None:
        """Each of `count` connections sends requests, and never reads a response."""

        async def send(port: int, _number: int) -> None:
            loop = asyncio.get_running_loop()
            with socket.socket() as connection:
                connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
                connection.setblocking(False)
                await loop.sock_connect(connection, ("127.0.0.1", port))
                await loop.sock_sendall(connection, request(path, self.tokens[port], [document]) * times)
                await asyncio.Event().wait()

        await self.each(count, send)

    async def each(self, count: int, send: Callable[[int, int], Awaitable[None]]) -> None:
        async def persist(port: int, number: int) -> None:
            while True:
                with contextlib.suppress(OSError, EOFError):
                    await send(port, number)
                await asyncio.sleep(RECONNECT_S)

        async with asyncio.TaskGroup() as tasks:
            for number, port in zip(range(count), itertools.cycle(self.tokens)):
                tasks.create_task(persist(port, number))
                if number % 50 == 49:
                    await asyncio.sleep(0.01)

    async def flood(self, kind: str) -> None:
        """Runs until it is cancelled."""
        listed, watch = prefix("busy/list/"), {"create_request": prefix("busy/watched/")}
        match kind:
            case "writes":
                await self.repeat(768, "kv/put", lambda n: [put(f"busy/written/{n}", 1024)])
            case "lists":
                await self.repeat(48, "kv/range", lambda _: [listed])
            case "sorted":
                newest = listed | {"sort_target": "MOD", "sort_order": "DESCEND", "limit": 10}
                await self.repeat(48, "kv/range", lambda _: [newest])
            case "transactions":
                # One that only reads, one beyond Mainstay's limit, and one just within it.
                txns = [
                    costly_txn("busy/list/", 128),
                    costly_txn("busy/list/", 16, "busy/list/done"),
                    costly_txn("busy/list/001", 4, "busy/list/done"),
                ]
                await self.repeat(48, "kv/txn", lambda n: [txns[n // 3 % 3]])
            case "watches":
                await asyncio.gather(
                    self.repeat(30, "watch", lambda _: [watch] * 1000),
                    self.repeat(12, "kv/put", lambda n: [put(f"busy/watched/{n}", 100)]),
                )
            case "connections":
                await self.abandon(3 * 4200, "watch", watch, 1)
            case "leases":
                await self.repeat(768, "lease/grant", lambda _: [{"TTL": 864000}])
            case "slow-readers":
                await self.abandon(1800, "kv/range", {"key": b64("busy/large/value")}, 8)
            case _:
                raise ValueError(f"there is no flood {kind}")
