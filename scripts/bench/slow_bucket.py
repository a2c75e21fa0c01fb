"""A part of `scripts/bench.sh drilled-restore`: serves directories as read-only S3 buckets.

    slow_bucket.py DIRECTORY PORT DELAY_MS

Each subdirectory is a bucket. Every response is delayed, and a listing has pages like those of S3.
"""

import sys
import time
from bisect import bisect_right
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import takewhile
from pathlib import Path
from urllib.parse import parse_qsl, unquote, urlsplit
from xml.sax.saxutils import escape

PAGE_MAX = 1000


class Bucket:
    def __init__(self, directory: Path) -> None:
        files = (path for path in directory.rglob("*") if path.is_file())
        self.objects = {str(path.relative_to(directory)): path.read_bytes() for path in files}
        self.names = sorted(name for name in self.objects if "/." not in name)

    def listing(self, query: dict[str, str]) -> bytes:
        prefix = query.get("prefix", "")
        after = max(prefix, query.get("start-after", ""), query.get("continuation-token", ""))
        size = min(int(query.get("max-keys", PAGE_MAX)), PAGE_MAX)
        first = bisect_right(self.names, after)
        candidates = self.names[first : first + size + 1]
        found = list(takewhile(lambda name: name.startswith(prefix), candidates))
        xml = "".join(
            f"<Contents><Key>{escape(name)}</Key><Size>{len(self.objects[name])}</Size>"
            "<LastModified>2026-01-01T00:00:00Z</LastModified></Contents>"
            for name in found[:size]
        )
        if len(found) > size:
            xml += f"<NextContinuationToken>{escape(found[size - 1])}</NextContinuationToken>"
        return f"<ListBucketResult>{xml}</ListBucketResult>".encode()


def serve(buckets: dict[str, Bucket], port: int, delay_s: float) -> None:
    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def do_GET(self) -> None:
            url = urlsplit(self.path)
            bucket_name, _, name = unquote(url.path).lstrip("/").partition("/")
            body = None
            if bucket := buckets.get(bucket_name):
                query = dict(parse_qsl(url.query))
                body = bucket.objects.get(name) if name else bucket.listing(query)
            time.sleep(delay_s)
            self.send_response(404 if body is None else 200)
            if body is None:
                body = b"<Error><Code>NoSuchKey</Code></Error>"
            self.send_header("Content-Length", str(len(body)))
            self.send_header("ETag", '"0"')
            self.send_header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
            self.end_headers()
            self.wfile.write(body)

    class Server(ThreadingHTTPServer):
        # A restore opens many connections at the same moment.
        request_queue_size = 128

    Server(("127.0.0.1", port), Handler).serve_forever()


if __name__ == "__main__":
    root, port_text, delay_ms = sys.argv[1:]
    found_buckets = {path.name: Bucket(path) for path in Path(root).iterdir()}
    serve(found_buckets, int(port_text), int(delay_ms) / 1000)
