"""A cluster of etcd or Mainstay on this machine, for the benchmarks that are written in Python."""

import asyncio
import contextlib
import itertools
import json
import os
import signal
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

MEMBERS = range(3)
CLIENT, PEER, PROXY = range(3)  # the ports of a member, from its first
REQUEST_TIMEOUT_S = 3
WAIT_MAX_S = 30
SETTLE_S = 3
Json = dict[str, Any]


@dataclass
class Cluster:
    """The members of one system, which all speak etcd's JSON gateway."""

    program: list[str]
    directory: Path
    first_port: int
    members: range = MEMBERS
    processes: dict[int, subprocess.Popen[bytes]] = field(default_factory=dict)

    def host(self, _member: int) -> str:
        return "127.0.0.1"

    def port(self, member: int, kind: int) -> int:
        return self.first_port + 10 * member + kind

    def advertised_port(self, member: int) -> int:
        """The port that the other members connect to."""
        return self.port(member, PEER)

    def log_file(self, member: int) -> Path:
        return self.directory / f"m{member}.log"

    def flags(self, member: int) -> list[str]:
        is_native = self.program[-1] == "serve"

        def address(of: int, port: int) -> str:
            return f"{'' if is_native else 'http://'}{self.host(of)}:{port}"

        names = (
            ["client-addr", "peer-addr", "advertise-peer-addr", "bootstrap"]
            if is_native
            else ["listen-client-urls", "listen-peer-urls", "initial-advertise-peer-urls"]
            + ["initial-cluster", "advertise-client-urls"]
        )
        client, peer = (address(member, self.port(member, kind)) for kind in (CLIENT, PEER))
        advertised = [address(it, self.advertised_port(it)) for it in self.members]
        founders = ",".join(f"m{it}={advertised[it]}" for it in self.members)
        values = [client, peer, advertised[member], founders, client]
        addresses = (f"--{name}={value}" for name, value in zip(names, values, strict=False))
        return [f"--name=m{member}", f"--data-dir={self.directory}/m{member}", *addresses]

    def command(self, member: int) -> list[str]:
        # The kernel ends the member even if its parent is killed.
        return ["setpriv", "--pdeathsig=KILL", *self.program, *self.flags(member)]

    def start(self, member: int) -> None:
        command = self.command(member)
        with open(self.log_file(member), "ab") as log:
            self.processes[member] = subprocess.Popen(
                command, env={"PATH": os.environ["PATH"]}, stdout=log, stderr=log, process_group=0
            )

    def kill(self, *members: int) -> None:
        """Kills these members at the same time, and waits until they have exited."""
        processes = [self.processes.pop(member) for member in members]
        for process in processes:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
        for process in processes:
            process.wait()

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
