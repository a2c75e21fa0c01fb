"""The members of a store as kubeadm sets them up, with its certificates, manifests and calls.

kubeadm refuses addresses of loopback. So each machine gets an address that is reserved for
documentation, and a port of 127.0.0.1 replaces each address with a port before anything runs.
"""

import json
import re
import shutil
from collections.abc import Mapping, Sequence
from pathlib import Path

from sandbox import Failure, Process, Sandbox, expect, until
from server import Json, Server, tls_context


class Kubeadm:
    """The configuration and the certificate authorities of one Kubernetes cluster."""

    def __init__(self, sandbox: Sandbox, etcd: Path | None = None) -> None:
        """With `etcd`, the manifests have the flags for the version of that program."""
        self.sandbox = sandbox
        self.pki = sandbox.directory("pki")
        self._version = sandbox.run("kubeadm", "version", "--output", "short").strip()
        self.image = {"imageTag": sandbox.run(etcd, "--version").split()[2] + "-0"} if etcd else {}
        self._machines = 0
        self.phase(["certs", "all"], "cp", "192.0.2.1", self.pki)
        self.store_tls = tls_context(
            self.pki / "etcd/ca.crt", self.pki / "apiserver-etcd-client.crt"
        )

    def phase(
        self,
        phase: Sequence[str],
        name: str,
        address: str,
        pki: Path,
        flags: Mapping[str, str] = {},
    ) -> None:
        """Runs `kubeadm init phase` for a machine whose files are in the directory of `pki`."""
        extra = [{"name": flag, "value": value} for flag, value in flags.items()]
        local = {"dataDir": str(pki.parent / "data"), "extraArgs": extra, **self.image}
        documents = [
            {
                "kind": "InitConfiguration",
                "localAPIEndpoint": {"advertiseAddress": address},
                "nodeRegistration": {"name": name, "criSocket": f"unix://{pki}/none"},
            },
            {
                "kind": "ClusterConfiguration",
                "kubernetesVersion": self._version,
                "certificatesDir": str(pki),
                "apiServer": {"certSANs": ["127.0.0.1"]},
                "etcd": {"local": local},
            },
        ]
        version = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        config = pki.parent / "kubeadm.yaml"
        config.write_text("".join(f"---\n{json.dumps(version | one)}\n" for one in documents))
        variables = {"KUBEADM_INIT_DRYRUN_DIR": str(pki.parent / "manifests")}
        self.sandbox.run(
            "kubeadm", "init", "phase", *phase, "--config", config, variables=variables
        )

    def machine(self) -> "Member":
        self._machines += 1
        return Member(self, f"cp{self._machines}", f"192.0.2.{self._machines}")


class Member:
    """The static pod `etcd` of one machine."""

    def __init__(self, kubeadm: Kubeadm, name: str, address: str) -> None:
        sandbox = kubeadm.sandbox
        self.name = name
        self.directory = sandbox.directory(name)
        self.manifest = sandbox.directory(f"{name}/manifests") / "etcd.yaml"
        self.data = self.directory / "data"
        self.client = Server(sandbox.port(), kubeadm.store_tls)
        self.probes = Server(sandbox.port())
        self.peer_url = f"https://127.0.0.1:{sandbox.port()}"
        self.variables: dict[str, str] = {}
        self.process: Process
        self._kubeadm, self._address = kubeadm, address
        self._pki = sandbox.directory(f"{name}/pki/etcd").parent
        self._urls = {
            "https://127.0.0.1:2379": f"https://127.0.0.1:{sandbox.port()}",
            f"https://{address}:2379": self.client.url,
            f"https://{address}:2380": self.peer_url,
            "http://127.0.0.1:2381": self.probes.url,
        }
        for file in ("ca.crt", "ca.key"):
            shutil.copy(kubeadm.pki / "etcd" / file, self._pki / "etcd")
        for certificate in ("etcd-server", "etcd-peer"):
            kubeadm.phase(["certs", certificate], name, address, self._pki)

    def write_manifest(self, flags: Mapping[str, str]) -> None:
        # A dry run writes the manifest here, and not to /etc/kubernetes.
        phase = ["etcd", "local", "--dry-run"]
        self._kubeadm.phase(phase, self.name, self._address, self._pki, flags)

    def image(self) -> str:
        return str(re.findall(r"image: (.*)", self.manifest.read_text())[0])

    def start(self, program: Path | None = None) -> None:
        """Runs the command of the manifest, by default with the link named etcd to Mainstay."""
        sandbox = self._kubeadm.sandbox
        flags = re.findall(r"^ +- (--.*)$", self.manifest.read_text(), re.MULTILINE)
        url = re.compile(r"https?://[\d.]+:\d+")
        flags = [url.sub(lambda found: self._urls.get(found[0], found[0]), flag) for flag in flags]
        expect(flags and "192.0.2." not in " ".join(flags), f"unexpected flags of kubeadm: {flags}")
        self.process = sandbox.start(
            self.name, [program or sandbox.as_etcd, *flags], self.variables
        )

    def wait_until_ready(self, path: str = "/readyz") -> None:
        """Probes as the kubelet does. etcd before 3.5.11 has only /health."""
        self.process.wait_for(f"{path} of {self.name}", lambda: self.probes.text(path))

    def status(self) -> Json:
        return self.client.call("/v3/maintenance/status", {}, timeout=10)

    def members(self) -> list[Json]:
        return list(self.client.call("/v3/cluster/member/list", {})["members"])


class Store:
    """The members of one cluster."""

    def __init__(self, kubeadm: Kubeadm, count: int, flags: Mapping[str, str] = {}) -> None:
        self.kubeadm = kubeadm
        self.members = [kubeadm.machine() for _ in range(count)]
        founders = ",".join(f"{member.name}={member.peer_url}" for member in self.members)
        for member in self.members:
            member.write_manifest({**flags, "initial-cluster": founders} if count > 1 else flags)

    def start(self, etcd: Path | None = None, variables: Mapping[str, str] = {}) -> "Store":
        for member in self.members:
            member.variables.update(variables)
            member.start(etcd)
        for member in self.members:
            member.wait_until_ready("/health" if etcd else "/readyz")
        return self

    def urls(self) -> str:
        return ",".join(member.client.url for member in self.members)

    def leader(self) -> Member:
        def find() -> Member | None:
            for member in self.members:
                if member.process.is_running():
                    status = member.status()
                    if status.get("leader") == status["header"]["member_id"]:
                        return member
            return None

        return until("a leader", find)

    def join(self, member: Member) -> None:
        """The calls of `kubeadm join --control-plane`: add a learner, start it, promote it."""
        known = self.members[0].client
        request = {"peerURLs": [member.peer_url], "isLearner": True}
        added = until("the new member", lambda: known.call("/v3/cluster/member/add", request))
        founders = ",".join(
            f"{one.get('name') or member.name}={one['peerURLs'][0]}" for one in added["members"]
        )
        member.write_manifest({"initial-cluster": founders, "initial-cluster-state": "existing"})
        member.start()
        member_id = until(f"the id of {member.name}", lambda: self._id_of(member))
        expect(member_id == added["member"]["ID"], f"the id of {member.name} has changed")
        member.process.wait_for(
            f"the promotion of {member.name}",
            lambda: known.call("/v3/cluster/member/promote", {"ID": member_id}),
        )
        member.wait_until_ready()
        expect(member.status()["header"]["member_id"] == member_id, f"{member.name} has another id")
        self.members.append(member)

    def reset(self, member: Member) -> None:
        """The calls of `kubeadm reset`: remove the running member through itself, and stop it."""
        member_id = until(f"the id of {member.name}", lambda: self._id_of(member))
        self.members.remove(member)

        def is_removed() -> bool:  # kubeadm, too, repeats the call while the member is listed.
            if all(one["ID"] != member_id for one in self.members[0].members()):
                return True
            return bool(member.client.call("/v3/cluster/member/remove", {"ID": member_id}))

        until(f"the removal of {member.name}", is_removed)
        member.process.stop()
        shutil.rmtree(member.data)

    def _id_of(self, member: Member) -> str:
        for one in self.members[0].members():
            if one["peerURLs"][0] == member.peer_url:
                return str(one["ID"])
        raise Failure(f"no member has the peer URL {member.peer_url}")

    def command(self, *arguments: str | Path) -> str:
        """Runs a command of `mainstay` against the members."""
        pki, sandbox = self.kubeadm.pki, self.kubeadm.sandbox
        variables = {
            "MAINSTAY_ENDPOINTS": self.urls(),
            "MAINSTAY_CACERT": str(pki / "etcd/ca.crt"),
            "MAINSTAY_CERT": str(pki / "etcd/healthcheck-client.crt"),
            "MAINSTAY_KEY": str(pki / "etcd/healthcheck-client.key"),
            "MAINSTAY_TIMEOUT": "60s",
        }
        return sandbox.run(sandbox.mainstay, *arguments, variables=variables)
