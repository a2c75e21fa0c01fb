"""API servers, the controller manager and the scheduler.

There is no kubelet: pods are scheduled to a node that exists only as an object, and never run.
"""

import json
import secrets
from collections.abc import Sequence
from pathlib import Path

from kubeadm import Kubeadm
from sandbox import Process, expect, until
from server import Json, Refused, Server, tls_context

NAMESPACE = "/api/v1/namespaces/default"


class ApiServer:
    def __init__(self, kubeadm: Kubeadm, store_urls: str, flags: Sequence[str] = ()) -> None:
        """Starts it, and waits until it is ready."""
        pki, self.sandbox = kubeadm.pki, kubeadm.sandbox
        self.api = Server(self.sandbox.port(), tls_context(pki / "ca.crt"), secrets.token_hex())
        self._name = f"apiserver-{self.api.port}"
        tokens = self.sandbox.root / f"{self._name}.csv"
        tokens.write_text(f"{self.api.token},admin,admin,system:masters\n")
        self.kubeconfig = self.sandbox.root / f"{self._name}.kubeconfig"
        cluster = {"server": self.api.url, "certificate-authority": str(pki / "ca.crt")}
        self.kubeconfig.touch(mode=0o600)
        self.kubeconfig.write_text(
            json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "test",
                    "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
                    "clusters": [{"name": "test", "cluster": cluster}],
                    "users": [{"name": "admin", "user": {"token": self.api.token}}],
                }
            )
        )
        self._command = [
            "kube-apiserver",
            f"--etcd-servers={store_urls}",
            f"--etcd-cafile={pki}/etcd/ca.crt",
            f"--etcd-certfile={pki}/apiserver-etcd-client.crt",
            f"--etcd-keyfile={pki}/apiserver-etcd-client.key",
            # With these three it needs no default route, and accepts an address of loopback.
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--secure-port={self.api.port}",
            f"--tls-cert-file={pki}/apiserver.crt",
            f"--tls-private-key-file={pki}/apiserver.key",
            f"--token-auth-file={tokens}",
            "--authorization-mode=Node,RBAC",
            f"--service-account-key-file={pki}/sa.pub",
            f"--service-account-signing-key-file={pki}/sa.key",
            "--service-account-issuer=https://localhost",
            "--service-cluster-ip-range=10.96.0.0/12",
            "--disable-admission-plugins=ServiceAccount,TaintNodesByCondition",
            *flags,
        ]
        self.process: Process
        self.start()

    def start(self) -> None:
        def is_ready_or_restarted() -> str:
            # It gives up when its first writes take too long; the kubelet would start it again.
            if not self.process.is_running():
                print(
                    f"note  {self._name} ended during its start, and is started again", flush=True
                )
                self.process = self.sandbox.start(self._name, self._command)
            return self.api.text("/readyz") and self.api.text(NAMESPACE)

        self.process = self.sandbox.start(self._name, self._command)
        until(f"{self._name} to be ready", is_ready_or_restarted)

    def create(self, path: str, body: Json) -> None:
        """Creates an object, with the retries of Kubernetes' own clients."""

        def exists() -> bool:
            try:
                self.api.call(path, body)
            except Refused as refusal:
                expect(refusal.status == 409, str(refusal))
            return True

        until(f"the creation of {body['metadata']['name']}", exists)

    def run(self, *command: str | Path, stdin: str = "") -> str:
        """Runs kubectl or helm against it."""
        variables = {"KUBECONFIG": str(self.kubeconfig)}
        return self.sandbox.run(*command, variables=variables, stdin=stdin)

    def cache_fills(self) -> float:
        """How often a watch cache has listed a whole resource from the store.

        This takes 20 s while the first member is down, which the API server asks for its size.
        """
        return self.api.metric("apiserver_watch_cache_initializations_total")


class Controllers:
    """The controller manager and the scheduler, which are restarted as the kubelet would."""

    def __init__(self, server: ApiServer) -> None:
        self.restarts = 0
        self._server = server
        self._deployments = 0
        self._processes: dict[str, Process] = {}
        for program in ("kube-controller-manager", "kube-scheduler"):
            self._start(program)
        room = {"pods": "1000", "cpu": "8", "memory": "8Gi"}
        node = {"metadata": {"name": "worker"}, "status": {"allocatable": room}}
        server.create("/api/v1/nodes", node)

    def _start(self, program: str) -> None:
        command = [program, f"--kubeconfig={self._server.kubeconfig}", "--secure-port=0"]
        if program == "kube-controller-manager":
            plugins = self._server.sandbox.directory("volume-plugins")
            command += [
                "--controllers=deployment,replicaset",
                f"--flex-volume-plugin-dir={plugins}",
            ]
        self._processes[program] = self._server.sandbox.start(program, command)

    def stop(self) -> None:
        for process in self._processes.values():
            process.kill()

    def schedule(self, replicas: int = 5) -> None:
        """Creates a Deployment, and waits until its pods exist and have a node."""
        self._deployments += 1
        labels = {"app": f"web-{self._deployments}"}
        pod = {
            "metadata": {"labels": labels},
            "spec": {"containers": [{"name": "web", "image": "web"}]},
        }
        spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pod}
        api = self._server.api
        deployment = {"metadata": {"name": labels["app"]}, "spec": spec}
        self._server.create("/apis/apps/v1/namespaces/default/deployments", deployment)

        def are_scheduled() -> bool:
            for program, process in list(self._processes.items()):
                if not process.is_running():  # They exit when they cannot renew their lease.
                    self.restarts += 1
                    self._start(program)
            selectors = f"labelSelector=app={labels['app']}&fieldSelector=spec.nodeName=worker"
            return len(api.call(f"{NAMESPACE}/pods?{selectors}")["items"]) == replicas

        until(f"{replicas} scheduled pods", are_scheduled)


def names(listed: Json) -> set[str]:
    return {item["metadata"]["name"] for item in listed["items"]}
