"""A part of `scripts/bench.sh counts`: what an idle second and a lone request cost three nodes."""

import contextlib
import json
import re
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

REQUESTS_PER_SECOND = 10
SMALLEST_SHOWN = 0.05
# Attaching strace stops the nodes briefly, after which they send more heartbeats for a while.
SETTLE_S = 4
MEASURES = ("wake-ups", "messages", "system calls", "bytes")

# The names of frames and calls are taken from their definitions.
PROTOCOL = (Path(__file__).parents[2] / "crates/peer/src/message.rs").read_text()
FRAME_KINDS = {int(kind): name for name, kind in re.findall(r"const (\w+): u8 = (\d+)", PROTOCOL)}
FRAME_HEAD_BYTES, CALL_NUMBER_BYTES = 9, 8

# A line of strace: the call, what its descriptor is, its first string, and its result.
TRACED_CALL = re.compile(r'(\w+)\((?:\w+<(.*?)>[,)] ?)?(?:"([^"]*)")?.*= (-?\d+)')

Counts = Counter[tuple[str, str]]  # by measure and cause
Phase = Callable[[], int]  # it returns the number of its requests


def variants(enum: str) -> list[str]:
    body = PROTOCOL.split(f"pub enum {enum} {{")[1].split("\n}")[0]
    return re.findall(r"^    ([A-Z]\w+)", body, re.MULTILINE)


CALLS = {"REQUEST": variants("PeerRequest"), "RESPONSE": variants("PeerResponse")}


def frames(data: bytes) -> Iterator[str]:
    """The names of the frames in one write to a peer."""
    while len(data) >= FRAME_HEAD_BYTES:
        kind = FRAME_KINDS.get(data[FRAME_HEAD_BYTES - 1], "other")
        call = CALLS[kind][data[FRAME_HEAD_BYTES + CALL_NUMBER_BYTES]] if kind in CALLS else ""
        yield f"{call} {kind}".strip().lower().replace("_", " ")
        data = data[FRAME_HEAD_BYTES - 1 + int.from_bytes(data[:4], "little") :]


@dataclass
class Tracer:
    """Counts what the processes of running nodes do."""

    pids: list[int]
    client_ports: list[int]
    work: Path

    def wake_ups(self) -> Counts:
        """How often each thread has gone to sleep so far."""
        counts: Counts = Counter()
        for pid in self.pids:
            for thread in Path(f"/proc/{pid}/task").iterdir():
                with contextlib.suppress(OSError):  # it has ended
                    status = dict(re.findall(r"(\w+):\s+(.*)", (thread / "status").read_text()))
                    name = "event loop" if thread.name == str(pid) else status["Name"]
                    cause = name.rstrip("-0123456789")
                    counts["wake-ups", cause] += int(status["voluntary_ctxt_switches"])
        return counts

    def target_of(self, descriptor: str) -> str:
        """What a descriptor is, without the numbers that differ between nodes."""
        if descriptor.startswith("TCP"):
            is_client = any(f":{port}->" in descriptor for port in self.client_ports)
            return "client" if is_client else "peer"
        return re.sub(r"-?\d+|anon_inode:|[][]|\{.*", "", Path(descriptor).name)

    def count_call(self, line: str, counts: Counts) -> None:
        traced = TRACED_CALL.match(line)
        if not traced:
            return
        call, descriptor, text, result = traced.groups(default="")
        target = self.target_of(text if "AT_FDCWD" in line else descriptor)
        counts["system calls", f"{call} {target}".strip()] += 1
        if call in ("sendto", "writev") and target in ("client", "peer"):
            cause = "response to a client"
            if target == "peer":
                cause = " + ".join(sorted(frames(bytes.fromhex(text.replace("\\x", "")))))
            counts["messages", cause] += 1
            counts["bytes", cause] += int(result)
        elif call == "pwrite64":
            counts["bytes", f"file {target}"] += int(result)

    def trace(self, phase: Phase) -> tuple[Counts, float, int]:
        """The calls of the nodes during a phase, with its seconds and its requests."""
        command = ["strace", "-qq", "-ff", "-ttt", "-yy", "-x", "-s65536", f"-o{self.work}/trace"]
        with subprocess.Popen([*command, *(f"-p{pid}" for pid in self.pids)]) as strace:
            try:
                time.sleep(SETTLE_S)
                if strace.poll() is not None:
                    sys.exit("strace cannot attach to the nodes.")
                began, requests, ended = time.time(), phase(), time.time()
            finally:
                strace.send_signal(signal.SIGINT)
        counts: Counts = Counter()
        for file in self.work.glob("trace.*"):
            for line in file.read_text().splitlines():
                at, call = line.split(" ", 1)
                if began <= float(at) <= ended:
                    self.count_call(call, counts)
            file.unlink()
        return counts, ended - began, requests

    def watch(self, phase: Phase) -> tuple[Counts, float, int]:
        """As `trace`, for the wake-ups, which strace would multiply."""
        time.sleep(SETTLE_S)
        before, began, requests = self.wake_ups(), time.monotonic(), phase()
        return self.wake_ups() - before, time.monotonic() - began, requests


def main() -> None:
    program, api, seconds, work, ports, pids = sys.argv[1:]
    tracer = Tracer(list(map(int, pids.split())), list(map(int, ports.split())), Path(work))

    def idle() -> int:
        time.sleep(float(seconds))
        return 0

    def load(mode: str) -> Phase:
        command = [program, "bench", "--output", "json", "--api", api, "--mode", mode]
        command += ["--clients", "3", "--keys", "100", "--rate", str(REQUESTS_PER_SECOND)]
        command += ["--seconds", seconds, "--warm-up", "0s"]
        return lambda: int(
            json.loads(subprocess.run(command, capture_output=True, check=True).stdout)["operations"]
        )

    rows: dict[tuple[str, str], list[float]] = {}
    for column, phase in enumerate([idle, load("put"), load("get")]):
        for measure in (tracer.watch, tracer.trace):
            counts, took, requests = measure(phase)
            for key, count in counts.items():
                row = rows.setdefault(key, [0.0] * 3)
                row[column] = (count - row[0] * took) / requests if requests else count / took

    print(f"{'three nodes, by cause':<48}{'idle second':>12}{'lone put':>10}{'lone get':>10}")
    for measure_name in MEASURES:
        causes = {f"  {key[1]}": row for key, row in rows.items() if key[0] == measure_name}
        total = [sum(column) for column in zip(*causes.values(), strict=True)]
        for name, row in [(measure_name, total), *sorted(causes.items(), key=lambda it: -sum(it[1]))]:
            if max(row) >= SMALLEST_SHOWN:
                print(f"{name:<48}{row[0]:>12.1f}{row[1]:>10.1f}{row[2]:>10.1f}")


if __name__ == "__main__":
    main()
