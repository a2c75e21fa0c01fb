"""Writers and watchers that use API servers during a scenario, and the checks of what they saw."""

import itertools
import json
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass

from control_plane import ApiServer, names
from sandbox import CALL_ERRORS, expect, until
from server import Refused, Server

WRITERS = 4
PAUSE_SECONDS = 0.1


class Watcher:
    """Follows a collection as an informer does: it resumes a watch, and lists again if it must."""

    def __init__(self, api: Server, path: str, stopped: threading.Event) -> None:
        self.seen: list[str] = []
        self.lists = 0
        self._api, self._path, self._stopped = api, path, stopped
        self._version = api.call(path)["metadata"]["resourceVersion"]
        threading.Thread(target=self._follow, daemon=True).start()

    def _follow(self) -> None:
        while not self._stopped.wait(PAUSE_SECONDS):
            try:
                if not self._version:
                    listed = self._api.call(self._path)
                    self.seen, self._version = (
                        list(names(listed)),
                        listed["metadata"]["resourceVersion"],
                    )
                    self.lists += 1
                self._watch()
            except CALL_ERRORS as error:
                if isinstance(error, Refused) and error.status == 410:
                    self._version = ""

    def _watch(self) -> None:
        query = f"?watch=true&allowWatchBookmarks=true&resourceVersion={self._version}"
        with self._api.open(self._path + query, timeout=None) as events:
            for line in events:
                event = json.loads(line)
                if event["type"] == "ERROR":
                    raise Refused("watch", event["object"]["code"], line.decode())
                metadata = event["object"]["metadata"]
                self._version = metadata["resourceVersion"]
                if event["type"] == "ADDED":
                    self.seen.append(metadata["name"])
                elif event["type"] == "DELETED" and metadata["name"] in self.seen:
                    self.seen.remove(metadata["name"])


@dataclass(frozen=True)
class Report:
    acknowledged: int
    errors: list[str]
    # The longest time between two acknowledged writes, in seconds.
    pause: float
    # How often a watcher, or the cache of an API server, had to list again.
    lists: int

    def __str__(self) -> str:
        return (
            f"{self.acknowledged} writes kept and watched, {len(self.errors)} failed, "
            f"longest pause {self.pause:.2f} s, {self.lists} lists repeated"
        )

    def expect_no_list(self) -> None:
        expect(self.lists == 0, f"watches did not resume: {self}")

    def expect_no_error(self) -> None:
        expect(not self.errors, "\n".join([f"requests failed: {self}", *self.errors[:5]]))


class Workload:
    """Creates ConfigMaps in a namespace of its own through all servers, and watches at each."""

    _namespaces = itertools.count(1)

    def __init__(self, servers: Sequence[ApiServer]) -> None:
        self._servers = servers
        self._namespace = f"load-{next(self._namespaces)}"
        self._path = f"/api/v1/namespaces/{self._namespace}/configmaps"
        servers[0].create("/api/v1/namespaces", {"metadata": {"name": self._namespace}})
        self._cache_fills = sum(server.cache_fills() for server in servers)
        expect(self._cache_fills > 0, "the API server does not count the lists of its caches")
        self._acknowledged: dict[str, float] = {}
        self._errors: list[str] = []
        self._writes_end, self._watches_end = threading.Event(), threading.Event()
        self._watchers = [Watcher(server.api, self._path, self._watches_end) for server in servers]
        self._writers = [
            threading.Thread(target=self._write, args=(number,), daemon=True)
            for number in range(WRITERS)
        ]
        for writer in self._writers:
            writer.start()
        self.wait_for_writes()

    def _write(self, writer: int) -> None:
        api = self._servers[writer % len(self._servers)].api
        for number in itertools.count():
            if self._writes_end.wait(PAUSE_SECONDS):
                return
            name = f"write-{writer}-{number}"
            try:
                api.call(self._path, {"metadata": {"name": name}, "data": {"value": "x" * 1000}})
                self._acknowledged[name] = time.monotonic()
            except CALL_ERRORS as error:
                self._errors.append(str(error))

    def wait_for_writes(self, count: int = 20) -> None:
        wanted = len(self._acknowledged) + count

        def are_acknowledged() -> bool:
            expect(len(self._acknowledged) >= wanted, f"the last error: {self._errors[-1:]}")
            return True

        until(f"{count} more writes", are_acknowledged)

    def finish(self, member: Server) -> Report:
        """Checks that `member` has every acknowledged write, and that all watchers saw the same."""
        self.wait_for_writes()
        self._writes_end.set()
        for writer in self._writers:
            writer.join()

        def stored() -> set[str]:
            return member.stored_keys(f"/registry/configmaps/{self._namespace}/")

        lost = self._acknowledged.keys() - until("the stored keys", stored)
        expect(not lost, f"{len(lost)} acknowledged writes are lost, such as {sorted(lost)[:5]}")
        for server, watcher in zip(self._servers, self._watchers):

            def agree() -> bool:
                wanted = stored()
                expect(
                    names(server.api.call(self._path)) == wanted, "a list differs from the store"
                )
                differing = wanted ^ set(watcher.seen)
                expect(
                    not differing, f"a watcher differs from the store in {sorted(differing)[:5]}"
                )
                expect(len(watcher.seen) == len(wanted), "a watcher saw an event twice")
                return True

            until("lists and watchers to agree with the store", agree)
        self._watches_end.set()
        times = sorted(self._acknowledged.values())
        fills = sum(server.cache_fills() for server in self._servers) - self._cache_fills
        return Report(
            acknowledged=len(times),
            errors=self._errors,
            pause=max(later - earlier for earlier, later in itertools.pairwise(times)),
            lists=int(fills) + sum(watcher.lists for watcher in self._watchers),
        )
