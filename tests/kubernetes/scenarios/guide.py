"""Follows docs/operate/etcd.md on members of a real etcd.

Commands run unchanged in a shell, except for paths and addresses. As in the runbook, each command
of a block marked `sh until` is repeated until it succeeds.
"""

import os
import re
from collections.abc import Callable, Mapping
from functools import partial
from itertools import groupby

from debian import DebianMachine
from kubeadm import Kubeadm, Store
from sandbox import REPOSITORY, Sandbox, expect, passed, real_etcd, until
from server import Server, encoded
from sizes import Sizes

PAGE = REPOSITORY / "docs/operate/etcd.md"


def guide(sandbox: Sandbox, _sizes: Sizes) -> None:
    """The steps of the manual for kubeadm, Debian's package, Patroni and the way back."""
    _kubeadm(sandbox)
    _debian_with_patroni(sandbox)


def _blocks(section: str, *kinds: str) -> list[str]:
    """The fenced blocks of a section, which must be of these kinds."""
    text = PAGE.read_text().partition(f"\n### {section}\n")[2].partition("\n##")[0]
    found = re.findall(r"^```(.+?)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)
    expect(tuple(kind for kind, _ in found) == kinds, f"{section} has other blocks than {kinds}")
    return [block for _, block in found]


def _shell(sandbox: Sandbox, replacements: Mapping[str, object]) -> Callable[[str], str]:
    def run(command: str) -> str:
        for there, here in replacements.items():
            command = command.replace(there, str(here))
        path = f"{sandbox.mainstay.parent}:{os.environ['PATH']}"
        return sandbox.run("sh", "-euc", command, variables={"PATH": path})

    return run


def _repeat(shell: Callable[[str], str], block: str) -> list[str]:
    return [until(command, partial(shell, command)) for command in block.splitlines()]


def _way_back() -> list[str]:
    return _blocks("The way back", "sh", "sh", "sh", "sh")


def _on(machine: DebianMachine, shell: Callable[[str], str], block: str) -> None:
    """Runs the lines between two calls of systemctl together, since they may be a here-document."""
    lines = groupby(block.splitlines(), lambda line: line.startswith("systemctl "))
    for is_systemctl, commands in lines:
        if is_systemctl:
            for command in commands:
                machine.systemctl(command.removeprefix("systemctl "))
        else:
            shell("\n".join(commands))


def _kubeadm(sandbox: Sandbox) -> None:
    check, change, verify, configuration = _blocks("kubeadm", "sh", "sh", "sh until", "yaml")
    _stop, _keep, discard, _start = _way_back()
    etcd = real_etcd()
    kubeadm = Kubeadm(sandbox, etcd)
    (member,) = Store(kubeadm, 1).start(etcd).members
    key = {"key": encoded("/registry/key")}
    member.client.call("/v3/kv/put", key | {"value": encoded("kept")})
    before = member.client.call("/v3/kv/range", key)

    shell = _shell(
        sandbox,
        {
            "/etc/kubernetes/pki": kubeadm.pki,
            "/etc/kubernetes": member.directory,
            "/var/lib/etcd/default": member.data,
            "http://127.0.0.1:2381": member.probes.url,
        },
    )
    findings = shell(check)
    expect(findings.count("ok\tcertificates") == 2, f"the check tries no certificates: {findings}")
    shell(change)
    image = member.image()
    expect(image.endswith("/mainstay/etcd:0.2.0"), f"the manifest has the image {image}")
    member.process.stop()
    member.start()
    _repeat(shell, verify)
    expect(member.client.call("/v3/kv/range", key)["kvs"] == before["kvs"], "the key has changed")

    # What `kubeadm upgrade` does with the recorded image, whose tag selects the flags.
    image_of_etcd = kubeadm.image
    kubeadm.image = dict(re.findall(r"(image\w+): ([^\s,}]+)", configuration))
    member.write_manifest({})
    expect(member.image() == image, f"kubeadm would use the image {member.image()}")
    member.process.stop()
    member.start()
    member.wait_until_ready()
    expect(member.client.call("/v3/kv/range", key)["kvs"] == before["kvs"], "the key has changed")
    passed("kubeadm: the image is changed and recorded, and the data stays")

    member.client.call("/v3/kv/put", key | {"value": encoded("later")})
    member.process.stop()
    kubeadm.image = image_of_etcd
    member.write_manifest({})
    member.start(etcd)
    until("etcd to fail", lambda: not member.process.is_running())
    expect("not a directory" in member.process.log.read_text(), "etcd has not met the fence")
    shell(discard)
    member.start(etcd)
    member.wait_until_ready("/health")
    expect(member.client.call("/v3/kv/range", key)["kvs"] == before["kvs"], "the key has changed")
    passed("kubeadm: a returning etcd fails, and starts once the later writes are discarded")


def _debian_with_patroni(sandbox: Sandbox) -> None:
    check, change, verify = _blocks("Debian's package", "sh", "sh", "sh until")
    uses_v3, shows_leader = _blocks("Patroni", "sh", "sh until")
    machines = [DebianMachine(sandbox, f"db{number}", real_etcd()) for number in (1, 2, 3)]
    for machine in machines:
        machine.variables["ETCD_INITIAL_CLUSTER"] = ",".join(
            f"{one.name}={one.peer_url}" for one in machines
        )
        defaults = (f"{name}='{value}'\n" for name, value in machine.variables.items())
        (machine.units / "default").write_text("".join(defaults))
        machine.start()
    for machine in machines:
        machine.wait_until_started()
    shells = [
        _shell(
            sandbox,
            {
                "/etc/systemd/system": machine.units,
                "/etc/default/etcd": machine.units / "default",
                "/var/backups": sandbox.directory(f"{machine.name}/backups"),
                "/var/lib/etcd/default": machine.variables["ETCD_DATA_DIR"],
                "runuser -u etcd -- ": "",
                "/usr/bin/mainstay": sandbox.mainstay,
                "http://127.0.0.1:2379": machine.client.url,
            },
        )
        for machine in machines
    ]
    lease = machines[0].client.call("/v3/lease/grant", {"TTL": 600})["ID"]
    expect(_claim_leader(machines[0].client, "CREATE", "db1", lease), "the leader key is taken")
    expect(shells[0](uses_v3) == "db1\n", "the leader is not printed")

    for shell in shells:
        until("the check", lambda shell=shell: "all 3 are in reach" in shell(check))
    for machine, shell in zip(machines, shells):
        _on(machine, shell, change)
    for machine, shell in zip(machines, shells):
        machine.wait_until_started()
        _repeat(shell, verify)
        expect("mainstay" in machine.client.call("/version"), f"{machine.name} is still an etcd")
        expect(machine.unit["Restart"] == "on-failure", "a node with the exit code 74 stays down")
        expect(machine.unit["TimeoutStartSec"] == "infinity", "a long conversion is ended")
    passed("Debian's package: three members are replaced by a drop-in of the unit")

    (shown,) = _repeat(shells[0], shows_leader)
    expect("db1" in shown and "lease" in shown, f"the leader is not shown: {shown}")
    client = machines[1].client
    renewed = until(
        "the renewal", lambda: client.call("/v3/lease/keepalive", {"ID": lease})["result"]
    )
    expect(renewed.get("TTL") == "600", f"the lease is not renewed: {renewed}")
    until("the leader to keep its key", lambda: _claim_leader(client, "VALUE", "db1", lease))
    expect(not _claim_leader(client, "CREATE", "db2", lease), "a second leader took the key")
    passed("Patroni: the leader keeps its key and its lease")

    stop, keep, _discard, start = _way_back()
    leader = {"key": encoded("/service/demo/leader")}
    # A linearizable read also makes each member apply the last write.
    latest = [machine.client.call("/v3/kv/range", leader)["kvs"] for machine in machines]
    (copy,) = _blocks("The data directory", "sh")
    for block in (stop, copy, keep, start):
        for machine, shell in zip(machines, shells):
            _on(machine, shell, block)
    for machine, pairs in zip(machines, latest):
        expect("mainstay" not in until("etcd", partial(machine.client.call, "/version")), "no etcd")
        found = until("the key", partial(machine.client.call, "/v3/kv/range", leader))
        expect(found["kvs"] == pairs, f"{machine.name} lacks the later writes: {found}")
    passed("copies of `member` are sound; the way back: three members have the later writes")


def _claim_leader(member: Server, target: str, name: str, lease: str) -> bool:
    """Patroni's transaction that takes the key if it is free (CREATE), or keeps its own (VALUE)."""
    key = {"key": encoded("/service/demo/leader")}
    condition = {"create_revision": "0"} if target == "CREATE" else {"value": encoded(name)}
    put = {"request_put": key | {"value": encoded(name), "lease": lease}}
    request = {"compare": [key | {"target": target} | condition], "success": [put]}
    return bool(member.call("/v3/kv/txn", request).get("succeeded"))
