"""A machine with Debian's package of etcd, and the part of systemd that its unit uses."""

import shlex
import socket
from pathlib import Path

from sandbox import WAIT_SECONDS, Process, Sandbox, expect
from server import Server


class DebianMachine:
    def __init__(self, sandbox: Sandbox, name: str, etcd: Path) -> None:
        self.name = name
        self.client = Server(sandbox.port())
        self.peer_url = f"http://127.0.0.1:{sandbox.port()}"
        self.units = sandbox.directory(f"{name}/units")
        self.process: Process
        self._sandbox = sandbox
        self._own_unit = {
            "ExecStart": f"{etcd} $DAEMON_ARGS",
            "Restart": "on-abnormal",
            "TimeoutStartSec": "90",
        }
        self.unit = dict(self._own_unit)
        self._notifications = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._notifications.bind(str(sandbox.root / f"{name}.notify"))
        self._notifications.settimeout(WAIT_SECONDS)
        self.variables = {
            # The unit sets these.
            "DAEMON_ARGS": "",
            "ETCD_NAME": name,
            "ETCD_DATA_DIR": str(sandbox.root / name / "default"),
            "NOTIFY_SOCKET": self._notifications.getsockname(),
            # An operator sets these in /etc/default/etcd.
            "ETCD_LISTEN_CLIENT_URLS": self.client.url,
            "ETCD_ADVERTISE_CLIENT_URLS": self.client.url,
            "ETCD_LISTEN_PEER_URLS": self.peer_url,
            "ETCD_INITIAL_ADVERTISE_PEER_URLS": self.peer_url,
        }

    def start(self) -> None:
        line = self.unit["ExecStart"].replace("$DAEMON_ARGS", self.variables["DAEMON_ARGS"])
        command = shlex.split(line)
        self.process = self._sandbox.start(self.name, command, self.variables)

    def wait_until_started(self) -> None:
        """The unit has Type=notify."""
        while b"READY=1" not in self._notifications.recv(4096):
            pass

    def systemctl(self, arguments: str) -> None:
        if arguments == "daemon-reload":
            self.unit = dict(self._own_unit)
            for drop_in in self.units.glob("etcd.service.d/*.conf"):
                section, reset, *lines = drop_in.read_text().splitlines()
                expect(
                    (section, reset) == ("[Service]", "ExecStart="),
                    f"{drop_in} keeps the old command",
                )
                self.unit |= dict(line.split("=", 1) for line in lines)
        elif arguments == "stop etcd":
            self.process.stop()
        elif arguments == "start --no-block etcd":
            self.start()
        else:
            expect(
                arguments == "restart --no-block etcd", f"systemctl {arguments} is not simulated"
            )
            self.process.stop()
            self.start()
