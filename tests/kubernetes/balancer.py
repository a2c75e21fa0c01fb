"""A TCP load balancer in front of two sites, as docs/operate/second-site.md asks for.

It sends each new connection to a member that passes /readyz/primary, and never closes one itself.
"""

import contextlib
import socket
import threading
from collections.abc import Sequence

from kubeadm import Member
from sandbox import CALL_ERRORS


class Balancer:
    def __init__(self, port: int, members: Sequence[Member]) -> None:
        self.url = f"https://127.0.0.1:{port}"
        self._members = members
        self._listener = socket.create_server(("127.0.0.1", port), backlog=1024)
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            client, _address = self._listener.accept()
            threading.Thread(target=self._serve, args=(client,), daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with client:
            for member in self._members:
                try:
                    member.probes.text("/readyz/primary")
                    backend = socket.create_connection(("127.0.0.1", member.client.port))
                except CALL_ERRORS:
                    continue
                with backend:
                    responses = threading.Thread(target=_copy, args=(backend, client), daemon=True)
                    responses.start()
                    _copy(client, backend)
                    responses.join()
                return


def _copy(source: socket.socket, target: socket.socket) -> None:
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(1 << 16):
            target.sendall(data)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_WR)
