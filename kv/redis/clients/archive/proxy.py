"""A proxy before an S3 server. Some of its calls fail, are lost or are slow, and it is as strict as
a bucket with Object Lock in a store without bulk deletes."""

import http.client
import http.server
import random
import threading
import time
from collections import Counter

PIECE = 32 << 10


class Proxy(http.server.ThreadingHTTPServer):
    request_queue_size = 256

    def __init__(self, port: int, percent: int) -> None:
        """`port` is that of the server."""
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream, self.percent, self.calls = port, percent, Counter[str]()
        # The bytes a second that all replies share, and whether it refuses conditional puts.
        self.rate: int | None = None
        self.lacks_conditions = False
        # The status and the code with which it refuses every call.
        self.refusal: tuple[int, str] | None = None
        self.link, self.free_at = threading.Lock(), 0.0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def wait_for_link(self, size: int) -> None:
        if self.rate:
            with self.link:
                self.free_at = turn = max(self.free_at, time.monotonic()) + size / self.rate
            time.sleep(max(0, turn - time.monotonic()))

    def handle_error(self, *_: object) -> None:
        """A client that has given up, or a server that was killed, only ends its connection."""


class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Proxy

    def log_message(self, *_: object) -> None:
        pass

    def refuse(self, status: int, code: str) -> None:
        body = f"<Error><Code>{code}</Code></Error>".encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(b"" if self.command == "HEAD" else body)

    def forward(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.server.refusal:
            return self.refuse(*self.server.refusal)
        if self.command == "POST" or self.server.lacks_conditions and "If-None-Match" in self.headers:
            return self.refuse(501, "NotImplemented")
        if self.command == "PUT" and "x-amz-checksum-sha256" not in self.headers:
            return self.refuse(400, "InvalidRequest")
        faults = ["fails", "is denied", "is lost", "loses its reply", "is cut off", "is slow", "hangs"]
        is_faulty = random.randrange(100) < self.server.percent
        fault = random.choices(faults, [20, 10, 20, 20, 10, 19, 1])[0] if is_faulty else "works"
        self.server.calls[fault] += 1
        if fault in ("fails", "is denied"):
            return self.refuse(*((503, "SlowDown") if fault == "fails" else (403, "RequestTimeTooSkewed")))
        time.sleep({"is slow": 0.5, "hangs": 60}.get(fault, 0))
        self.close_connection = fault in ("is lost", "loses its reply", "is cut off", "hangs")
        if fault in ("is lost", "hangs"):
            return None
        upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream, timeout=30)
        upstream.request(self.command, self.path, body, dict(self.headers))
        response = upstream.getresponse()
        reply = response.read()
        upstream.close()
        if fault == "loses its reply":
            return None
        self.send_response_only(response.status)
        for name, value in response.getheaders():
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", response.getheader("Content-Length", str(len(reply))))
        self.end_headers()
        reply = reply[: len(reply) // 2] if fault == "is cut off" else reply
        for start in range(0, len(reply), PIECE):
            piece = reply[start : start + PIECE]
            self.server.wait_for_link(len(piece))
            self.wfile.write(piece)
        return None

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = forward
