"""A client of etcd's JSON gateway that is light enough for thousands of connections."""

import asyncio
import base64
import json
import sys
from collections.abc import Iterable
from http import HTTPStatus

from cluster import Json

CHUNK_BYTES = 1 << 20


def b64(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def request(path: str, token: str, documents: Iterable[Json]) -> bytes:
    body = "\n".join(json.dumps(document) for document in documents)
    head = f"POST /v3/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {len(body)}\r\n"
    return (head + (f"Authorization: {token}\r\n" if token else "") + "\r\n" + body).encode()


class Connection:
    """One HTTP/1.1 connection to a node."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader, self.writer = reader, writer

    @classmethod
    async def to(cls, port: int) -> "Connection":
        return cls(*await asyncio.open_connection("127.0.0.1", port, limit=CHUNK_BYTES))

    def close(self) -> None:
        self.writer.transport.abort()

    async def post(self, path: str, document: Json) -> Json:
        """Returns the response, which has to be a success."""
        self.writer.write(request(path, "", [document]))
        status, length = await self.read_head()
        response = await self.reader.readexactly(length or 0)
        if status != HTTPStatus.OK:
            sys.exit(f"{path}: {status} {response!r}")
        parsed: Json = json.loads(response)
        return parsed

    async def exchange(self, sent: bytes) -> int:
        """Returns the status of the response, after it has read and dropped all of it."""
        self.writer.write(sent)
        status, length = await self.read_head()
        if length is not None:
            await self.skip(length)
        else:
            while size := int(await self.reader.readuntil(b"\r\n"), 16):
                await self.skip(size + 2)
            while await self.reader.readuntil(b"\r\n") != b"\r\n":
                pass
        return status

    async def read_head(self) -> tuple[int, int | None]:
        """The status of the next response, and its length unless it comes in chunks."""
        head = (await self.reader.readuntil(b"\r\n\r\n")).lower()
        length = head.partition(b"content-length:")[2].partition(b"\r")[0]
        return int(head[9:12]), int(length) if length else None

    async def skip(self, size: int) -> None:
        while size:
            size -= len(await self.reader.readexactly(min(size, CHUNK_BYTES)))
