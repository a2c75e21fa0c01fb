"""Generates scenario files, and compares their runs with what they imply. See two-worlds.sh."""

import argparse
import itertools
import json
import random
import re
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

DOWN = ("kill", "power-loss")
CUTS = ("partition", "hold", "drop-incoming", "drop-outgoing")
OF_REAL_PROCESSES = ("kill", "kill", "pause", *CUTS, "partition", "client-partition", "delay")
ONLY_SIMULATED = ("power-loss", "disk-stall", "disk-stall", "slow-disk", "packet-loss", "clock-rate")
AMOUNTS = {"delay": "20ms", "slow-disk": "30ms", "packet-loss": "1%", "clock-rate": "5%"}

SECONDS = 15  # all faults of one cluster end before
IN_TRANSIT_MS = 200  # responses that are under way when a fault begins still arrive
BETWEEN_WRITES_MS = 600  # so much of a period may have no write
PERMIT_MS = 4_000
FAILOVER_MARGIN_MS = 5_000  # by so much, the loss of a site outlasts its permit
REAL_FAILOVERS_EACH = 3
RECOVERY_MS = 8_000  # a bound that is so far above the implied pause is meant to hold


@dataclass(frozen=True)
class Step:
    """A fault that is active in the seconds from `at` to `until`, the latter excluded."""

    at: int
    until: int
    fault: str
    nodes: frozenset[str]

    def toml(self) -> str:
        by = f', by = "{AMOUNTS[self.fault]}"' if self.fault in AMOUNTS else ""
        times = f'at = "{self.at}s", for = "{self.until - self.at}s"'
        return f'{{ {times}, fault = "{self.fault}", on = {json.dumps(sorted(self.nodes))}{by} }}'


@dataclass
class Scenario:
    """A file, with the least values that it implies."""

    head: str
    steps: list[Step]
    pause_ms: int
    loss_ms: int = 0  # if the standby takes over
    bound_ms: int = 0

    def toml(self) -> str:
        steps = "".join(f"  {step.toml()},\n" for step in self.steps)
        return f'{self.head}\nstep = [\n{steps}]\nexpect.write_pause = "{self.bound_ms}ms"\n'


def struck(steps: list[Step], second: int, *faults: str) -> set[str]:
    active = (step for step in steps if step.at <= second < step.until and step.fault in faults)
    return {node for step in active for node in step.nodes}


def can_write(nodes: list[str], steps: list[Step], second: int) -> bool:
    """Whether Raft can commit an entry in this second, and a client can hear of it."""

    def is_cut(sender: str, receiver: str, step: Step) -> bool:
        leaves = sender in step.nodes and (receiver not in step.nodes or step.nodes == set(nodes))
        arrives = receiver in step.nodes and (sender not in step.nodes or step.nodes == set(nodes))
        return {"drop-outgoing": leaves, "drop-incoming": arrives}.get(step.fault, leaves or arrives)

    cuts = [step for step in steps if step.at <= second < step.until and step.fault in CUTS]
    running = set(nodes) - struck(steps, second, *DOWN, "pause")
    for leader in running:
        reached = {leader} | {
            node
            for node in running
            if not any(is_cut(leader, node, cut) or is_cut(node, leader, cut) for cut in cuts)
        }
        has_quorum = 2 * len(reached - struck(steps, second, "disk-stall")) > len(nodes)
        if has_quorum and reached - struck(steps, second, "client-partition"):
            return True
    return False


def longest_ms(is_out: list[bool]) -> int:
    """The longest period of seconds in an outage."""
    periods = "".join("x" if second else " " for second in is_out).split()
    return 1_000 * max(map(len, periods), default=0)


def least_pause_ms(nodes: list[str], steps: list[Step]) -> int:
    """What a disk has synced before it stalls can still be committed, so a stall counts only for
    the outages that begin with it or later."""
    pauses_ms = []
    for start in range(SECONDS):
        counted = [step for step in steps if step.fault != "disk-stall" or step.at <= start]
        is_out = [not can_write(nodes, counted, second) for second in range(start, SECONDS)]
        pauses_ms.append(longest_ms(is_out))
    return max(pauses_ms)


def has_effect(step: Step, steps: list[Step]) -> bool:
    others = [other for other in steps if other is not step]
    return any(step.nodes - struck(others, second, *DOWN) for second in range(step.at, step.until))


def one_cluster(rng: random.Random, faults: tuple[str, ...]) -> Scenario:
    nodes = [f"n{number + 1}" for number in range(rng.choice([3, 3, 5]))]
    while True:
        steps = []
        for at in sorted(rng.randint(1, 6) for _ in range(rng.randint(2, 5))):
            group = frozenset(rng.sample(nodes, rng.randint(1, len(nodes))))
            steps.append(Step(at, at + rng.randint(1, 8), rng.choice(faults), group))
        pause_ms = least_pause_ms(nodes, steps)
        overlap = any(later.at < step.until for step, later in itertools.pairwise(steps))
        if pause_ms and overlap and all(has_effect(step, steps) for step in steps):
            return Scenario(f"topology.nodes = {len(nodes)}", steps, pause_ms)


def two_sites(rng: random.Random) -> Scenario:
    """The primary fails, perhaps after it has lost the store, and the standby perhaps as well."""
    at, unarchived_s = rng.randint(4, 5), rng.choice([0, 0, 2, 3])
    lost = Step(at, at + rng.randint(8, 16), rng.choice(["kill", "pause"]), frozenset(["a1"]))
    short_at, standby_at = at + rng.randint(1, 5), at + rng.randint(0, 7)
    short_fault = "pause" if lost.fault == "pause" else "power-loss"
    steps = [lost, Step(short_at, short_at + 1, rng.choice([short_fault, "kill"]), lost.nodes)]
    steps = [step for step in steps if step.fault == "power-loss" or has_effect(step, steps)]
    if rng.random() < 0.6:
        steps.append(Step(standby_at, standby_at + rng.randint(2, 8), "kill", frozenset(["b1"])))
    if unarchived_s:
        until = max(step.until for step in steps)
        steps.append(Step(at - unarchived_s, until, "store-outage", lost.nodes))
    stopped = [struck(steps, second, *DOWN, "pause") for second in range(30)]
    # A permit is renewed before half of it has run out.
    waits = range(at, at + PERMIT_MS // 2_000)
    is_out = ["a1" in nodes and ("b1" in nodes or s in waits) for s, nodes in enumerate(stopped)]
    head = (
        'topology = { sites = { primary = "x", standby = "y", witness = "z" }, nodes = 1 }\n'
        f"options.permit_ttl_ms = {PERMIT_MS}"
    )
    steps.sort(key=lambda step: step.at)
    return Scenario(head, steps, longest_ms(is_out), 1_000 * unarchived_s)


def generate(seed: int, number: int, is_for_real_processes: bool) -> Scenario:
    rng = random.Random(f"{seed} {number}")
    if is_for_real_processes:
        scenario = one_cluster(rng, OF_REAL_PROCESSES)
    elif number % 5 == 0:
        scenario = two_sites(rng)
    else:
        scenario = one_cluster(rng, OF_REAL_PROCESSES + ONLY_SIMULATED)
    scenario.bound_ms = rng.choice([scenario.pause_ms // 2, scenario.pause_ms + RECOVERY_MS])
    return scenario


def faults_of_run(scenario: Scenario, values: dict[str, int], violations: list[str]) -> list[str]:
    """What is wrong with the figures and the verdict of a simulated run."""
    least = {"write_pause_ms": scenario.pause_ms - IN_TRANSIT_MS}
    if "rto_ms" in values:
        least["rto_ms"] = least["write_pause_ms"]
        least["rpo_ms"] = scenario.loss_ms - BETWEEN_WRITES_MS
        least["lost_writes"] = scenario.loss_ms // 1_000
    wrong = [
        f"{key} is {values.get(key)}, and must be at least {value}"
        for key, value in least.items()
        if values.get(key, -1) < value
    ]
    if scenario.bound_ms < scenario.pause_ms and not violations:
        wrong.append("it has passed a bound that it cannot meet")
    return wrong + [text for text in violations if not text.startswith("expectation")]


def play(mainstay: str, file: Path, seed: int) -> tuple[bool, dict[str, int]]:
    """Whether the file passes on real processes, and its times in milliseconds by their keys."""
    words = [mainstay, "dev", "--scenario", file.name, "--data-dir", f"{file.stem}-{seed}"]
    words += ["--seed", str(seed)]
    done = subprocess.run(words, cwd=file.parent, capture_output=True, text=True, check=False)
    rows = re.findall(r"(?m)^ +([a-z_]+) +([0-9.]+) (m?s)", done.stderr)
    if not rows:
        sys.exit(f"{file.read_text()}{done.stderr}")
    times = {key: round(float(value) * (1 if unit == "ms" else 1_000)) for key, value, unit in rows}
    return done.returncode == 0, times


def failover_file(rng: random.Random, number: int) -> str:
    """The primary site is lost for long enough that the standby takes over."""
    faults = [["kill"], ["pause"], ["partition", "store-outage"]][number % 3]
    permit_ms = rng.choice([3_000, 4_000, 10_000])
    times = f'at = "1s", for = "{permit_ms + FAILOVER_MARGIN_MS}ms"'
    steps = "".join(f'  {{ {times}, fault = "{fault}", on = "primary" }},\n' for fault in faults)
    return (
        f"options.permit_ttl_ms = {permit_ms}\n"
        f"options.archive_interval_ms = {rng.choice([500, 1_000, 2_000])}\n"
        'topology.sites = { primary = "x", standby = "y", witness = "z" }\n'
        f"topology.nodes = {[1, 3][number % 2]}\n"
        f'topology.round_trips = "{rng.choice([2, 10, 30])}ms"\n'
        f'topology.store_latency = "{rng.choice(["5ms..10ms", "20ms..60ms"])}"\n'
        f"step = [\n{steps}]\n"
    )


def compare_failover(chaos: str, mainstay: str, jobs: int, file: Path) -> bool:
    """Whether the simulator's worst RTO and RPO are at least those of real processes."""
    words = [chaos, "run", file.name, "--seeds", "1..10", "--jobs", str(jobs), "--json", "runs.json"]
    has_passed = subprocess.run(words, cwd=file.parent, capture_output=True, check=False).returncode == 0
    runs = json.loads((file.parent / "runs.json").read_text())["runs"]
    plays = [play(mainstay, file, seed) for seed in range(1, 1 + REAL_FAILOVERS_EACH)]
    is_right = has_passed and all(has_passed for has_passed, _times in plays)
    for key in ("rto", "rpo"):
        simulated_ms = max(run["measurements"].get(f"{key}_ms", -1) for run in runs)
        real_ms = max(times.get(key, sys.maxsize) for _has_passed, times in plays)
        print(f"{file.name}: worst {key} simulated {simulated_ms} ms, real {real_ms}", flush=True)
        is_right &= simulated_ms >= real_ms
    if not is_right:
        print(f"WRONG {file.name}\n{file.read_text()}", flush=True)
    return is_right


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("files", "real", "failovers", "seed", "jobs"):
        parser.add_argument(f"--{name}", type=int, required=True)
    parser.add_argument("--chaos", required=True)
    parser.add_argument("--mainstay", default="")
    options = parser.parse_args()
    scenarios = [generate(options.seed, at, at < options.real) for at in range(options.files)]
    with tempfile.TemporaryDirectory() as name:
        files = [Path(name, f"file-{at}.toml") for at in range(options.files)]
        for file, scenario in zip(files, scenarios, strict=True):
            file.write_text(scenario.toml())
        words = [options.chaos, "run", *files, "--jobs", str(options.jobs), "--json", "runs.json"]
        if subprocess.run(words, cwd=name, stdout=subprocess.DEVNULL, check=False).returncode > 1:
            return 2
        runs = json.loads(Path(name, "runs.json").read_text())["runs"]
        failed = 0
        for at, (file, scenario, run) in enumerate(zip(files, scenarios, runs, strict=True)):
            wrong = faults_of_run(scenario, run["measurements"], run["violations"])
            if at < options.real:
                simulated_ms = run["measurements"]["write_pause_ms"]
                has_passed, times = play(options.mainstay, file, options.seed)
                real_ms = times["write_pause"]
                print(
                    f"{file.name}: implied {scenario.pause_ms} ms, simulated {simulated_ms}, "
                    f"real {real_ms}; bound {scenario.bound_ms}",
                    flush=True,
                )
                if has_passed == bool(run["violations"]):
                    wrong.append("the verdicts differ")
                if abs(simulated_ms - real_ms) > max(1_000, real_ms / 5):
                    wrong.append("the pauses differ")
            if wrong:
                print(f"WRONG {file.name}: {'; '.join(wrong)}\n{scenario.toml()}", flush=True)
                failed += 1
        for at in range(options.failovers):
            file = Path(name, f"failover-{at}.toml")
            file.write_text(failover_file(random.Random(f"{options.seed} {at}"), at))
            failed += not compare_failover(options.chaos, options.mainstay, options.jobs, file)
    failovers = sum("rto_ms" in run["measurements"] for run in runs)
    losses = sum(run["measurements"].get("lost_writes", 0) > 0 for run in runs)
    print(f"{len(runs)} files, {failovers} with a failover, {losses} with a loss; {failed} wrong")
    return int(failed > 0)


if __name__ == "__main__":
    sys.exit(main())
