"""The files, ports and processes of one run, and waiting for conditions with a deadline."""

import http.client
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
Command = Sequence[str | Path]

REPOSITORY = Path(__file__).resolve().parents[2]
# Far longer than anything takes on a quiet machine: the scenarios check results, and print times.
WAIT_SECONDS = 180
# Below the ephemeral ports, so that the port of a stopped process is still free at its restart, and
# below those of the tests in Rust.
PORTS = range(15_000, 20_000)
# Variables of the caller that would configure the programs, or lead them to another machine.
FOREIGN_VARIABLES = ("MAINSTAY_", "ETCD", "KUBE", "HELM_", "AWS_", "NOTIFY_SOCKET")


class Failure(Exception):
    """An expectation is not met."""


# What a call to a server raises while that server is starting or stopping.
CALL_ERRORS = (Failure, OSError, http.client.HTTPException)


def expect(condition: object, otherwise: str) -> None:
    if not condition:
        raise Failure(otherwise)


def passed(what: str) -> None:
    print(f"ok    {what}", flush=True)


def until(what: str, probe: Callable[[], T | None]) -> T:
    """Repeats `probe` until it returns something true. Failed calls count as "not yet"."""
    started = time.monotonic()
    while True:
        try:
            if result := probe():
                return result
            last = repr(result)
        except CALL_ERRORS as error:
            last = str(error)
        waited = time.monotonic() - started
        expect(waited < WAIT_SECONDS, f"waited {waited:.0f} s for {what}; at last: {last}")
        time.sleep(max(0.05, waited / 20))


class Process:
    """A program that runs in the background."""

    def __init__(self, command: Command, variables: Mapping[str, str], log: Path) -> None:
        self.log = log
        with log.open("ab") as output:
            self._child = subprocess.Popen(
                command,
                env=variables,
                cwd=log.parent,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
            )

    def is_running(self) -> bool:
        return self._child.poll() is None

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        self._child.send_signal(how)
        self._child.wait(WAIT_SECONDS)

    def kill(self) -> None:
        self.stop(signal.SIGKILL)

    def wait_for(self, what: str, probe: Callable[[], object]) -> None:
        """Like `until`, but fails at once if the process ends."""
        until(what, lambda: not self.is_running() or probe())
        code = self._child.returncode
        expect(self.is_running(), f"waited for {what}, but {self.log.stem} ended with code {code}")

    def resident_mib(self) -> int:
        pages = int(Path(f"/proc/{self._child.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") >> 20


class Sandbox:
    """A temporary directory with `bin/mainstay` and `bin/etcd`, which both link to the program.

    When it is left, its processes are killed and the directory is removed.
    """

    def __init__(self, program: Path, keep_logs: Path | None) -> None:
        self.root = Path(tempfile.mkdtemp(prefix="mainstay-kubernetes-"))
        self.mainstay = self.directory("bin") / "mainstay"
        self.mainstay.symlink_to(program)
        self.as_etcd = self.mainstay.with_name("etcd")
        self.as_etcd.symlink_to("mainstay")
        self._keep_logs = keep_logs
        self._processes: list[Process] = []
        self._ports = random.sample(PORTS, len(PORTS))
        self._variables = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(FOREIGN_VARIABLES) and not name.upper().endswith("_PROXY")
        } | {"HOME": str(self.directory("home"))}

    def __enter__(self) -> "Sandbox":
        return self

    def __exit__(self, failure: type[BaseException] | None, *_details: object) -> None:
        for process in reversed(self._processes):
            process.kill()
        for log in sorted(self.root.glob("*.log")):
            if failure and issubclass(failure, Exception):
                lines = log.read_text(errors="replace").splitlines()[-12:]
                print(
                    f"---- {log.name}", *(line[:400] for line in lines), sep="\n", file=sys.stderr
                )
            if self._keep_logs:
                self._keep_logs.mkdir(parents=True, exist_ok=True)
                shutil.copy(log, self._keep_logs)
        shutil.rmtree(self.root)

    def directory(self, name: str) -> Path:
        path = self.root / name
        path.mkdir(parents=True, exist_ok=True)
        return path

    def port(self) -> int:
        """A free port of loopback that this sandbox has not handed out before."""
        while self._ports:
            port = self._ports.pop()
            with socket.socket() as probe:
                try:
                    probe.bind(("127.0.0.1", port))
                except OSError:
                    continue
            return port
        raise Failure(f"no port of {PORTS} is free")

    def start(self, name: str, command: Command, variables: Mapping[str, str] = {}) -> Process:
        """Starts a process whose output is appended to NAME.log."""
        process = Process(command, {**self._variables, **variables}, self.root / f"{name}.log")
        self._processes.append(process)
        return process

    def run(self, *command: str | Path, variables: Mapping[str, str] = {}, stdin: str = "") -> str:
        """Runs a command that must succeed, and returns its standard output."""
        done = subprocess.run(
            command,
            env={**self._variables, **variables},
            cwd=self.root,
            input=stdin,
            text=True,
            capture_output=True,
            timeout=10 * WAIT_SECONDS,
            check=False,
        )
        line = " ".join(map(str, command))
        expect(done.returncode == 0, f"{line}: code {done.returncode}\n{done.stdout}{done.stderr}")
        return done.stdout


def real_etcd() -> Path:
    """The etcd that the variable ETCD names, or else that of the path."""
    found = os.environ.get("ETCD") or shutil.which("etcd")
    if not found:
        raise Failure("etcd is not in PATH and ETCD is not set; see scripts/install-test-tools.sh")
    return Path(found).resolve()
