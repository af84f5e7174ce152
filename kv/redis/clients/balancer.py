"""A load balancer in front of proxy ports, as a cluster has whose servers are restarted under load."""

import socket
import struct
import threading
from contextlib import suppress


class Balancer:
    """Passes each connection to the first server that takes it, and passes on how it ends."""

    def __init__(self, servers: list[str]) -> None:
        # The caller may change their order.
        self.servers = servers
        # Connections that a server has ended.
        self.closed = 0
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            client, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=(client,), daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with client:
            for address in list(self.servers):
                host, port = address.rsplit(":", 1)
                try:
                    server = socket.create_connection((host, int(port)))
                except OSError:
                    continue
                with server:
                    self.connect(client, server)
                return

    def connect(self, client: socket.socket, server: socket.socket) -> None:
        left = threading.Event()

        def requests() -> None:
            with suppress(OSError):
                copy(client, server)
            left.set()
            with suppress(OSError):
                server.shutdown(socket.SHUT_WR)

        for end in (client, server):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        thread = threading.Thread(target=requests, daemon=True)
        thread.start()
        try:
            copy(server, client)
            how = socket.SHUT_WR
        except OSError:
            # The client is reset too.
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            how = socket.SHUT_RD
        self.closed += not left.is_set()
        with suppress(OSError):
            client.shutdown(how)
        thread.join()


def copy(source: socket.socket, target: socket.socket) -> None:
    while data := source.recv(1 << 16):
        target.sendall(data)
