"""The sections kill, loss and reset of `scripts/bench.sh failover`, for one system.

kill prints the milliseconds of each failover. loss and reset print one line with the new terms, the
leader changes, the percentage of successful writes, and the injected faults. For Mainstay, the
elections that `mainstay detector` lists for the measured time go to the file `elections`.
"""

import asyncio
import json
import os
import re
import signal
import socket
import subprocess
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path

from cluster import CLIENT, SETTLE_S, Cluster

STEADY_S = 1
ATTEMPT_INTERVAL_S = 0.002
ATTEMPT_TIMEOUT_S = 0.1
WRITE_INTERVAL_S = 0.05
WRITE_TIMEOUT_S = 1
POLL_INTERVAL_S = 0.1
LOSS = 0.3
ROUTER = "10.0.0.254"


def run(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


class DirectCluster(Cluster):
    """A cluster whose members connect to each other without proxies."""

    async def leadership(self) -> tuple[int, int | None]:
        """The highest term, and the member that reports that it leads in this term."""
        calls = (self.call(it, "maintenance/status", timeout_s=1) for it in self.members)
        statuses = {it: s for it, s in enumerate(await asyncio.gather(*calls)) if s}
        term = max((int(it.get("raftTerm", 0)) for it in statuses.values()), default=0)
        for member, it in statuses.items():
            if it.get("leader") == it["header"]["member_id"] and int(it["raftTerm"]) == term:
                return term, member
        return term, None

    async def elections_after(self, term: int) -> str:
        """The lines of `mainstay detector` for the elections of later terms."""
        leader = await self.leader()
        endpoint = f"{self.host(leader)}:{self.port(leader, CLIENT)}"
        printed = run(self.program[0], "detector", "--limit=1000", f"--endpoints={endpoint}")
        elections = re.finditer(r"^election\tterm=(\d+)\t.*\n", printed, re.MULTILINE)
        return "".join(it[0] for it in elections if int(it[1]) > term)

    async def failover_ms(self) -> float:
        """Kills the leader under continuous writes, and starts it again afterwards."""
        leader = await self.leader()

        async def keep_writing() -> None:
            while await self.write(leader):
                pass

        writer = asyncio.create_task(keep_writing())
        await asyncio.sleep(STEADY_S)
        if writer.done():
            sys.exit("A write failed before the leader was killed.")
        survivors = [it for it in self.members if it != leader]
        killed = time.monotonic()
        # `kill` would wait for the process to exit, which is part of the time to measure.
        os.kill(self.processes[leader].pid, signal.SIGKILL)
        seconds = time.monotonic() - killed  # The dying process can delay this script.
        seconds += await self.seconds_to_write(survivors, ATTEMPT_INTERVAL_S, ATTEMPT_TIMEOUT_S)
        await writer
        self.kill(leader)
        self.start(leader)
        await self.seconds_to_write([leader])
        await asyncio.sleep(SETTLE_S)
        return seconds * 1000


@dataclass
class RoutedCluster(DirectCluster):
    """Each member has its own network namespace. That of this script is the router between them."""

    # These processes keep the namespaces alive, and exit when this script closes their input.
    holders: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def host(self, member: int) -> str:
        return f"10.0.0.{member + 1}"

    def inside(self, member: int) -> list[str]:
        return ["nsenter", "--net", f"--target={self.holders[member].pid}"]

    def command(self, member: int) -> list[str]:
        return [*self.inside(member), *super().command(member)]

    def create_network(self) -> None:
        if run("ip", "link", "show", "up"):
            sys.exit("This section must run in a new network namespace.")
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        run("ip", "link", "set", "lo", "up")
        for member in self.members:
            command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
            holder = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
            assert holder.stdout
            holder.stdout.readline()  # The namespace exists from here on.
            self.holders.append(holder)
            link, host = f"m{member}", self.host(member)
            for words in (
                f"link add name {link} up type veth peer name eth0 netns {holder.pid}",
                f"address add {ROUTER} peer {host} dev {link}",
            ):
                run("ip", *words.split())
            for words in (
                "link set lo up",
                "link set eth0 up gso_max_segs 1",  # Every TCP segment is a separate packet.
                f"address add {host} peer {ROUTER} dev eth0",
                f"route add default via {ROUTER}",
            ):
                run(*self.inside(member), "ip", *words.split())

    def lose_packets(self, member: int) -> None:
        """Makes the router drop packets between `member` and the others, unnoticed by the sender."""
        router = int.from_bytes(socket.inet_aton(ROUTER))
        # Each classic BPF instruction is: operation, jump if true, jump if false, operand.
        program = [
            "32 0 0 26",  # Load the source address.
            f"21 5 0 {router}",  # Pass the client's requests.
            "32 0 0 30",  # Load the destination address.
            f"21 3 0 {router}",  # Pass the responses to the client.
            f"32 0 0 {0xFFFFF038}",  # Load 32 random bits.
            f"53 1 0 {int(LOSS * 2**32)}",  # Pass the packet if they are at least this number.
            "6 0 0 2",  # Drop the packet.
            "6 0 0 0",  # Pass the packet.
        ]
        bytecode = ",".join([str(len(program)), *program])
        run("tc", "qdisc", "add", "dev", f"m{member}", "clsact")
        for direction in ("ingress", "egress"):
            words = f"filter add dev m{member} {direction} protocol ip bpf direct-action bytecode"
            run("tc", *words.split(), bytecode)

    def dropped_packets(self) -> int:
        return sum(it["drops"] for it in json.loads(run("tc", "-json", "-stats", "qdisc", "show")))

    def reset_connections(self, member: int, peer: int) -> int:
        """Aborts all TCP connections between two members, and returns their number."""
        words = f"ss --kill --no-header --numeric --tcp state established dst {self.host(peer)}"
        return len(run(*self.inside(member), *words.split()).splitlines())

    async def count_elections(self, section: str, seconds: int) -> str:
        first_term, _ = await self.leadership()
        term, leader = first_term, await self.leader()
        follower = (leader + 1) % len(self.members)
        changes = resets = 0
        writes = []
        end = time.monotonic() + seconds

        async def follow_leader() -> None:
            nonlocal term, leader, changes
            while time.monotonic() < end:
                await asyncio.sleep(POLL_INTERVAL_S)
                reported, leading = await self.leadership()
                term = max(term, reported)
                if reported == term and leading is not None and leading != leader:
                    leader, changes = leading, changes + 1
                    print(f"  {section}: m{leader} leads in term {term}", file=sys.stderr)

        async def keep_resetting() -> None:
            nonlocal resets
            while time.monotonic() < end:
                other = follower if follower != leader else (leader + 1) % len(self.members)
                reset = asyncio.to_thread(self.reset_connections, other, leader)
                resets += (await asyncio.gather(reset, asyncio.sleep(1)))[0]

        print(f"  {section}: m{leader} leads, and m{follower} has the bad link", file=sys.stderr)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(follow_leader())
            if section == "loss":
                self.lose_packets(follower)
            else:
                tasks.create_task(keep_resetting())
            while time.monotonic() < end:
                writes.append(tasks.create_task(self.write(leader, WRITE_TIMEOUT_S)))
                await asyncio.sleep(WRITE_INTERVAL_S)
        faults = self.dropped_packets() if section == "loss" else resets
        unit = "packets dropped" if section == "loss" else "connections reset"
        if not faults:
            sys.exit(f"The fault had no effect: 0 {unit}.")
        written = 100 * sum(it.result() for it in writes) / len(writes)
        return f"{term - first_term} {changes} {written:.2f} {faults} {unit}"


async def main() -> None:
    section, system, binary, work = sys.argv[1:5]
    port, nodes, amount, keys = map(int, sys.argv[5:9])
    program = [binary, "serve"] if system == "mainstay" else [binary]
    kind = DirectCluster if section == "kill" else RoutedCluster
    cluster = kind(program, Path(work, f"{section}-{system}"), port, range(nodes))
    cluster.directory.mkdir()
    try:
        if isinstance(cluster, RoutedCluster):
            cluster.create_network()
        for member in cluster.members:
            # The option --keep-logs copies the logs that it finds in `work`.
            log = cluster.log_file(member)
            Path(work, f"{section}-{system}-{log.name}").symlink_to(log)
            cluster.start(member)
        for member in cluster.members:
            await cluster.seconds_to_write([member])
        if keys:
            endpoint = f"--endpoints={cluster.host(0)}:{cluster.port(0, CLIENT)}"
            fill = f"--api=etcd --preload --seconds=0 --timeout=30s --value-size=16 --keys={keys}"
            run(sys.argv[9], "bench", endpoint, *fill.split())
        await asyncio.sleep(SETTLE_S)
        first_term, _ = await cluster.leadership()
        if isinstance(cluster, RoutedCluster):
            print(await cluster.count_elections(section, amount))
        else:
            for number in range(1, amount + 1):
                ms = await cluster.failover_ms()
                print(f"  kill     round {number:2}: {ms:8.1f} ms, {system}", file=sys.stderr)
                print(ms)
        if system == "mainstay":
            Path(work, "elections").write_text(await cluster.elections_after(first_term))
    finally:
        cluster.kill(*cluster.processes)


if __name__ == "__main__":
    asyncio.run(main())
