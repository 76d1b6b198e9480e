"""The kubelet's HTTP server, to which the API server forwards `kubectl exec` and `kubectl logs`."""

import base64
import contextlib
import hashlib
import json
import ssl
import struct
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import IO
from urllib.parse import parse_qs, urlsplit

from .api import Object
from .container import Container
from .kubelet import PORT, Kubelet
from .tasks import Failure, spawn

# RFC 6455.
ACCEPT_SUFFIX = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
BINARY, CLOSE, PING, PONG = 2, 8, 9, 10
# The first byte of each message is its channel.
PROTOCOL = "v5.channel.k8s.io"
STDIN, STDOUT, STDERR, RESULT, END_OF_STREAM = 0, 1, 2, 3, 255


class Server(ThreadingHTTPServer):
    def __init__(self, kubelet: Kubelet, certificate: Path, key: Path) -> None:
        super().__init__(("", PORT), Handler)
        self.kubelet = kubelet
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain(certificate, key)
        self.socket = tls.wrap_socket(self.socket, server_side=True)
        spawn(self.serve_forever)


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Server

    def do_GET(self) -> None:
        self.close_connection = True
        url = urlsplit(self.path)
        query = parse_qs(url.query, keep_blank_values=True)
        try:
            match url.path.split("/")[1:]:
                case ["exec", namespace, pod, name]:
                    container = self.server.kubelet.pod(namespace, pod).container(name)
                    self._exec(container.execute(query["command"]), "input" in query)
                case ["containerLogs", namespace, pod, name]:
                    self._logs(self.server.kubelet.pod(namespace, pod).container(name), query)
                case _:
                    raise Failure(f"unsupported request {url.path}")
        except Failure as failure:
            self.send_error(400, str(failure))
        except OSError:
            # The client has disconnected.
            return

    def log_message(self, format: str, *args: object) -> None:
        pass

    def _logs(self, container: Container, query: dict[str, list[str]]) -> None:
        if not container.starts:
            raise Failure(f"container {container.name} is waiting to start")
        self.send_response(200)
        self.send_header("Connection", "close")
        self.end_headers()
        with container.log.open("rb") as log:
            lines = log.readlines()
            count = int(query.get("tailLines", [len(lines)])[0])
            self.wfile.write(b"".join(lines[max(len(lines) - count, 0) :]))
            while query.get("follow") == ["true"] and container.pid:
                time.sleep(0.5)
                self.wfile.write(log.read())

    def _exec(self, process: subprocess.Popen[bytes], has_input: bool) -> None:
        assert process.stdin and process.stdout and process.stderr
        stdin, stdout, stderr = process.stdin, process.stdout, process.stderr
        self._accept_websocket()
        if not has_input:
            stdin.close()
        receiver = spawn(lambda: self._receive(stdin))
        errors = spawn(lambda: self._forward(stderr, STDERR))
        self._forward(stdout, STDOUT)
        errors.join()
        result: Object = {"status": "Success"}
        if code := process.wait():
            details = {"causes": [{"reason": "ExitCode", "message": str(code)}]}
            result = {"status": "Failure", "reason": "NonZeroExitCode", "details": details}
        self._send(BINARY, bytes([RESULT]) + json.dumps(result).encode())
        self._send(CLOSE, struct.pack("!H", 1000))
        receiver.join()

    def _accept_websocket(self) -> None:
        self._send_lock = threading.Lock()
        digest = hashlib.sha1((self.headers["Sec-WebSocket-Key"] + ACCEPT_SUFFIX).encode()).digest()
        self.send_response(101)
        self.send_header("Upgrade", "websocket")
        self.send_header("Connection", "Upgrade")
        self.send_header("Sec-WebSocket-Accept", base64.b64encode(digest).decode())
        self.send_header("Sec-WebSocket-Protocol", PROTOCOL)
        self.end_headers()

    def _forward(self, stream: IO[bytes], channel: int) -> None:
        with stream:
            while data := stream.read(32768):
                self._send(BINARY, bytes([channel]) + data)

    def _send(self, opcode: int, payload: bytes) -> None:
        size = len(payload)
        length = bytes([size]) if size < 126 else struct.pack("!BH", 126, size)
        with self._send_lock, contextlib.suppress(OSError):
            self.wfile.write(bytes([0x80 | opcode]) + length + payload)

    def _receive(self, stdin: IO[bytes]) -> None:
        message = b""
        with contextlib.closing(stdin), contextlib.suppress(OSError):
            while len(header := self.rfile.read(2)) == 2 and header[0] & 15 != CLOSE:
                payload = self._read_payload(header[1] & 127)
                if header[0] & 15 == PING:
                    self._send(PONG, payload)
                    continue
                message += payload
                if not header[0] & 0x80:
                    continue
                if message == bytes([END_OF_STREAM, STDIN]):
                    stdin.close()
                elif message[0] == STDIN:
                    with contextlib.suppress(BrokenPipeError):
                        stdin.write(message[1:])
                message = b""

    def _read_payload(self, size: int) -> bytes:
        if size >= 126:
            size = int.from_bytes(self.rfile.read(2 if size == 126 else 8))
        mask = self.rfile.read(4)
        return bytes(byte ^ mask[at % 4] for at, byte in enumerate(self.rfile.read(size)))
