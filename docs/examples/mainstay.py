"""A complete client for Mainstay in one file, for Python 3.10 or later. Copy it into your project.
It retries at other nodes, applies each write once, renews leases, and keeps a view of a prefix.
Keys and values are text. The manual explains it in "Clients for Python and JavaScript".
"""

import base64
import contextlib
import json
import math
import random
import ssl
import threading
import time
import uuid
from collections.abc import Iterator
from http.client import HTTPException, HTTPResponse
from typing import Any
from urllib.error import HTTPError
from urllib.parse import quote
from urllib.request import Request, urlopen

SILENCE = 3.0  # the seconds without a byte after which another node is tried


class Problem(Exception):
    """An error from a node. `code` tells errors apart, such as compare_failed and lock_not_held."""

    def __init__(self, status: int, document: dict[str, Any]) -> None:
        super().__init__(document.get("detail", f"status {status}"))
        self.code: str = document.get("code", "")
        self.is_temporary = status >= 500 or status == 429


FAILURES = (Problem, OSError, HTTPException)


class Client:
    """Calls are retried for `patience` seconds. If they fail even so, a write may have happened."""

    def __init__(self, endpoints: list[str], headers: dict[str, str] | None = None,
                 tls: ssl.SSLContext | None = None, patience: float = 60) -> None:
        self.endpoints, self.headers, self.tls = endpoints, headers or {}, tls
        self.patience, self.node = patience, 0

    def get(self, key: str) -> tuple[str | None, int]:
        """The value and the revision that wrote it, or None and 0."""
        query = {"success": [{"range": {"key_text": key}}]}
        pairs = self.call("POST", "txn", json.dumps(query))["operations"][0]["range"]["pairs"]
        return (_text(pairs[0]["value"]), int(pairs[0]["mod_revision"])) if pairs else (None, 0)

    def put(self, key: str, value: str, *, lease: "Lease | None" = None,
            if_revision: int | None = None, if_lock: "Lease | None" = None) -> None:
        """With `if_revision` from `get`, it fails with compare_failed or exists after a change."""
        headers = {"Mainstay-If-Lock": if_lock.guard} if if_lock else {}
        if if_revision is not None:
            headers |= {"If-Match": f'"{if_revision}"'} if if_revision else {"If-None-Match": "*"}
        self.call("PUT", f"kv/{quote(key, '')}?lease={lease.id if lease else 0}", value, headers)

    def delete(self, key: str) -> None:
        self.call("DELETE", f"kv/{quote(key, '')}")

    @contextlib.contextmanager
    def lock(self, name: str, value: str = "", ttl: float = 10) -> Iterator["Lease"]:
        """Waits for a lock. Pass the result to `put` as `if_lock`, and stop unless it is alive."""
        path = f"locks/{quote(name, '')}?wait_ms=86400000&progress_ms=1000&lease="
        while True:  # If the lease ends during the wait, a new one joins the queue.
            with Lease(self, ttl) as lease:
                try:
                    token = self.call("PUT", path + lease.id, value, patience=math.inf)["token"]
                except Problem as error:
                    if _is_final(error, "lease_not_found", "lock_lost", "acquisition_ended"):
                        raise
                    continue
                lease.token, lease.guard = int(token), f"{quote(name, '')}; token={token}"
                yield lease
                return

    def register(self, key: str, value: str, stop: threading.Event, ttl: float = 10) -> None:
        """Keeps the key until `stop` is set, and writes it again whenever its lease has ended."""
        while not stop.is_set():
            try:
                with Lease(self, ttl) as lease:
                    self.put(key, value, lease=lease)
                    while lease.is_alive() and not stop.wait(0.1):
                        pass
            except FAILURES as error:
                if _is_final(error, "lease_not_found"):
                    raise

    def watch(self, prefix: str) -> Iterator[dict[str, str]]:
        """Yields all keys with the prefix: first as they are now, and then after each change."""
        path = f"watch?prefix={quote(prefix, '')}&initial=true&progress_ms=1000"
        view: dict[str, str] = {}
        # With this header the node says when to forget the id, and then sends all keys again.
        headers = {"Accept": "text/event-stream", "Last-Event-ID": ""}
        while True:
            node = self.node
            try:
                with self._open(node, "GET", path, "", headers) as response:
                    for name, data, fields in _events(response):
                        if data.get("first"):
                            view = {}
                        for event in data.get("events", []):
                            if event["type"] == "put":
                                view[_text(event["key"])] = _text(event["value"])
                            else:
                                view.pop(_text(event["key"]), None)
                        headers["Last-Event-ID"] = fields.get("id", headers["Last-Event-ID"])
                        if name in ("initial", "change") and not data.get("more"):
                            yield dict(view)
            except FAILURES as error:
                if _is_final(error):
                    raise
            self._move_on(node)

    def call(self, method: str, path: str, body: str = "", headers: dict[str, str] | None = None,
             patience: float | None = None) -> dict[str, Any]:
        """Sends a request below /v1/. All attempts have the same key, so it takes effect once."""
        once = {"Idempotency-Key": uuid.uuid4().hex, "Mainstay-Timeout-Ms": "2500"}
        deadline = time.monotonic() + (self.patience if patience is None else patience)
        while True:
            node = self.node
            try:
                with self._open(node, method, path, body, once | (headers or {})) as response:
                    if response.headers["Content-Type"] != "text/event-stream":
                        return dict(json.loads(response.read()))
                    for name, data, _ in _events(response):
                        if name == "result":
                            return data
                        if name == "problem":
                            raise Problem(data["status"], data)
                raise ConnectionError("the response has ended early")
            except FAILURES as error:
                if _is_final(error) or time.monotonic() > deadline:
                    raise
            self._move_on(node)

    def _move_on(self, failed: int) -> None:
        self.node = (failed + 1) % len(self.endpoints)
        time.sleep(random.uniform(0.05, 0.25))

    def _open(self, node: int, method: str, path: str, body: str,
              headers: dict[str, str]) -> HTTPResponse:
        url, headers = f"{self.endpoints[node]}/v1/{path}", self.headers | headers
        request = Request(url, body.encode() or None, headers, method=method)
        try:
            response: HTTPResponse = urlopen(request, timeout=SILENCE, context=self.tls)
        except HTTPError as error:
            is_json = error.headers["Content-Type"] == "application/problem+json"
            raise Problem(error.code, json.loads(error.read()) if is_json else {}) from None
        return response


class Lease(contextlib.AbstractContextManager["Lease"]):
    """A lease that is renewed until its `with` block ends. That of a lock has its fencing token."""

    def __init__(self, client: Client, ttl: float) -> None:
        self.client, self.ttl, self.token, self.guard = client, ttl, 0, ""
        # The time counts from the request, because its response may be late.
        self.ended, self.valid_until = threading.Event(), time.monotonic() + ttl
        self.id: str = client.call("POST", "leases", json.dumps({"ttl_ms": int(ttl * 1000)}))["id"]
        threading.Thread(target=self._keep_alive, daemon=True).start()

    def is_alive(self) -> bool:
        """Whether the lease certainly still exists."""
        return not self.ended.is_set() and time.monotonic() < self.valid_until

    def __exit__(self, *exception: object) -> None:
        self.ended.set()
        with contextlib.suppress(*FAILURES):  # otherwise it expires
            self.client.call("DELETE", f"leases/{self.id}", patience=self.ttl)

    def _keep_alive(self) -> None:
        with contextlib.suppress(*FAILURES):
            while not self.ended.wait(self.valid_until - time.monotonic() - self.ttl * 2 / 3):
                sent = time.monotonic()
                self.client.call("POST", f"leases/{self.id}/keep-alive")
                self.valid_until = sent + self.ttl
        self.ended.set()


def _is_final(error: Exception, *except_for: str) -> bool:
    return isinstance(error, Problem) and not error.is_temporary and error.code not in except_for


def _text(encoded: str) -> str:
    return base64.b64decode(encoded).decode(errors="replace")


def _events(response: HTTPResponse) -> Iterator[tuple[str, dict[str, Any], dict[str, str]]]:
    """The name, the data and all fields of each complete server-sent event."""
    fields: dict[str, str] = {}
    for line in response:
        name, _, value = line.decode(errors="replace").partition(":")
        fields[name] = value.strip()
        if line == b"\n":
            if "data" in fields:
                yield fields["event"], json.loads(fields["data"]), fields
            fields = {}
