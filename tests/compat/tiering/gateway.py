"""A mock of S3, GCS and Azure on loopback, whose responses a test can replace."""

import json
import re
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import parse_qsl, unquote, urlsplit

from .stores import BUCKET, SECRET, Azurite, Server

DATE = "Thu, 01 Jan 2026 00:00:00 GMT"
# With this key, the client asks no service for a token.
GOOGLE_KEY = {"private_key": "", "private_key_id": "", "client_email": "", "disable_oauth": True}


class Gateway(ThreadingHTTPServer):
    """`rule` may return a status and a body for a request. Otherwise the bucket responds."""

    # A connection beyond the backlog waits for a second.
    request_queue_size = 1024

    def __init__(self, folder, scheme="s3"):
        super().__init__(("127.0.0.1", 0), Request)
        self.scheme = scheme
        self.url = f"{scheme}://{BUCKET}/prod"
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.objects = {}
        self.requests = []
        self.rule = lambda _: None
        self.credentials = folder / f"{scheme}-credentials"
        keys = (Azurite if scheme == "az" else Server).variables(SECRET)
        lines = "\n".join(map("=".join, keys.items()))
        self.credentials.write_text(json.dumps(GOOGLE_KEY) if scheme == "gs" else lines)

    def __enter__(self):
        Thread(target=self.serve_forever, args=[0.01], daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def settings(self):
        keys = ("url", "endpoint", "credentials")
        return "".join(f'remote.{key} = "{getattr(self, key)}"\n' for key in keys)

    def uploads(self):
        uploads = [request for request in self.requests if request.command == "PUT"]
        assert uploads
        return uploads

    def page(self, entries="", token=""):
        if self.scheme == "az":
            content = f"<Blobs>{entries}</Blobs><NextMarker>{token}</NextMarker>"
            return f"<EnumerationResults>{content}</EnumerationResults>"
        more = (
            f"<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</NextContinuationToken>"
        )
        return f"<ListBucketResult>{entries}{more if token else ''}</ListBucketResult>"


class Request(BaseHTTPRequestHandler):
    def respond(self):
        url = urlsplit(self.path)
        self.key = unquote(url.path).removeprefix(f"/{BUCKET}").lstrip("/")
        self.query = dict(parse_qsl(url.query))
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        actions = {"GET": "list" if "delimiter" in self.query else "read", "PUT": "write"}
        self.action = actions.get(self.command, "delete")
        self.response_headers = {"ETag": '"1"', "Last-Modified": DATE, "Connection": "close"}
        self.server.requests.append(self)
        status, body = self.server.rule(self) or getattr(self, self.action)()
        body = body.encode() if isinstance(body, str) else body
        self.send_response(status)
        for header in (self.response_headers | {"Content-Length": len(body)}).items():
            self.send_header(*header)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = respond

    def log_message(self, *_):
        pass

    def write(self):
        self.server.objects[self.key] = self.body
        return 200, ""

    def read(self):
        if (data := self.server.objects.get(self.key)) is None:
            return self.missing()
        if "Range" not in self.headers:
            return 200, data
        first, last = map(int, re.findall(r"\d+", self.headers["Range"]))
        last = min(last, len(data) - 1)
        self.response_headers["Content-Range"] = f"bytes {first}-{last}/{len(data)}"
        return 206, data[first : last + 1]

    def delete(self):
        if self.command == "DELETE":
            self.server.objects.pop(self.key, None)
            return 204, ""
        key = re.search(rf"DELETE /{BUCKET}/(\S+)", self.body.decode())[1]
        self.server.objects.pop(unquote(key), None)
        return self.batch("202 Accepted")

    def missing(self):
        if self.command == "POST":
            return self.batch("404 Not Found\r\nx-ms-error-code: BlobNotFound")
        code = "BlobNotFound" if self.server.scheme == "az" else "NoSuchKey"
        return 404, f"<Error><Code>{code}</Code></Error>"

    def batch(self, result):
        self.response_headers["Content-Type"] = "multipart/mixed; boundary=b"
        return 202, f"--b\r\nContent-ID: 0\r\n\r\nHTTP/1.1 {result}\r\n\r\n\r\n--b--\r\n"

    def list(self):
        """Returns pages of two entries."""
        prefix = self.query.get("prefix", "")
        after = self.query.get("continuation-token") or self.query.get("marker", "")
        sizes = {
            match[0]: len(data)
            for key, data in self.server.objects.copy().items()
            if key.startswith(prefix)
            and (match := re.match(f"{re.escape(prefix)}[^/]*/?", key))[0] > after
        }
        names = sorted(sizes)[:2]
        entries = "".join(self._entry(name, sizes[name]) for name in names)
        return 200, self.server.page(entries, names[-1] if len(sizes) > 2 else "")

    def _entry(self, name, size):
        match self.server.scheme, name[-1]:
            case "az", "/":
                return f"<BlobPrefix><Name>{name}</Name></BlobPrefix>"
            case "az", _:
                return f"""<Blob><Name>{name}</Name><Properties><Content-Type>a/b</Content-Type>
                    <Last-Modified>{DATE}</Last-Modified><Content-Length>{size}</Content-Length>
                    </Properties></Blob>"""
            case _, "/":
                return f"<CommonPrefixes><Prefix>{name}</Prefix></CommonPrefixes>"
        return f"""<Contents><Key>{name}</Key><Size>{size}</Size>
            <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"""
