"""Calls to an HTTP server on loopback: an API server, or the JSON gateway of a member."""

import base64
import http.client
import json
import ssl
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from sandbox import Failure

Json = Any


class Refused(Failure):
    """The response has a status other than 2xx."""

    def __init__(self, request: str, status: int, body: str) -> None:
        super().__init__(f"{request}: {status} {body[:400]}")
        self.status = status


def tls_context(authority: Path, certificate: Path | None = None) -> ssl.SSLContext:
    """The key of `certificate` is in the file of the same name that ends in .key."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(authority)
    if certificate:
        context.load_cert_chain(certificate, certificate.with_suffix(".key"))
    return context


def encoded(data: str | bytes) -> str:
    return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()


@dataclass(frozen=True)
class Server:
    port: int
    tls: ssl.SSLContext | None = None
    token: str = ""

    @property
    def url(self) -> str:
        return f"{'https' if self.tls else 'http'}://127.0.0.1:{self.port}"

    def open(
        self, path: str, body: Json = None, method: str = "", timeout: float | None = 90
    ) -> http.client.HTTPResponse:
        """Sends a request once, on a connection of its own: GET, or POST if there is a body."""
        method = method or ("GET" if body is None else "POST")
        connection = (
            http.client.HTTPSConnection("127.0.0.1", self.port, timeout=timeout, context=self.tls)
            if self.tls
            else http.client.HTTPConnection("127.0.0.1", self.port, timeout=timeout)
        )
        headers = {"Content-Type": "application/json", "Connection": "close"}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        if response.status >= 300:
            with response:
                text = response.read().decode(errors="replace")
            raise Refused(f"{method} {self.url}{path}", response.status, text)
        return response

    def text(self, path: str, timeout: float = 10) -> str:
        with self.open(path, timeout=timeout) as response:
            return response.read().decode()

    def call(self, path: str, body: Json = None, method: str = "", timeout: float = 90) -> Json:
        with self.open(path, body, method, timeout) as response:
            return json.load(response)

    def metric(self, name: str, *labels: str) -> float:
        """The sum of the series of that name which have all these labels."""
        return sum(
            float(line.rsplit(" ", 1)[1])
            for line in self.text("/metrics", timeout=90).splitlines()
            if line.startswith((f"{name} ", f"{name}{{")) and all(one in line for one in labels)
        )

    def stored_keys(self, prefix: str) -> set[str]:
        """The keys below a prefix that ends in a slash, without it, read from a member."""
        request = {
            "key": encoded(prefix),
            "range_end": encoded(prefix[:-1] + "0"),
            "keys_only": True,
        }
        pairs = self.call("/v3/kv/range", request).get("kvs", [])
        return {base64.b64decode(pair["key"]).decode().removeprefix(prefix) for pair in pairs}
