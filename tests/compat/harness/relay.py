"""A TCP relay on loopback that can hold back, delay and count traffic."""

import socket
import time
from collections.abc import Callable
from contextlib import suppress
from threading import Event, Thread

from .processes import free_port
from .tls import connect


class Relay:
    """Forwards `address` to `target` while `is_open` is set."""

    def __init__(self, target: str) -> None:
        self._target = target
        self._server = socket.create_server(("127.0.0.1", free_port()))
        self.address = f"127.0.0.1:{self._server.getsockname()[1]}"
        # Added to each exchange of a request and a response.
        self.delay_s = 0.0
        self.forwarded_bytes = 0
        self.is_open = Event()
        self.is_open.set()
        Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        self.is_open.set()
        self._server.shutdown(socket.SHUT_RDWR)
        self._server.close()

    def _accept(self) -> None:
        with suppress(OSError):
            while True:
                Thread(target=self._serve, args=self._server.accept()[:1], daemon=True).start()

    def _serve(self, client: socket.socket) -> None:
        with suppress(OSError), client, connect(self._target) as server:
            requested = Event()

            def delay_response() -> None:
                if self.delay_s and requested.is_set():
                    requested.clear()
                    time.sleep(self.delay_s)

            Thread(target=self._pump, args=(server, client, delay_response), daemon=True).start()
            self._pump(client, server, requested.set)

    def _pump(self, source: socket.socket, sink: socket.socket, before: Callable[[], None]) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 20):
                self.is_open.wait()
                before()
                self.forwarded_bytes += len(data)
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
