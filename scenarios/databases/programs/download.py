"""download.py [HOST]: without a host, serves random data over HTTP until the file `stop` exists, and then its SHA-256.

With a host, downloads that data, checks it, and prints its size and the longest pause. It creates `began` at the first byte."""

import hashlib
import http.client
import http.server
import os
import sys
import time
from pathlib import Path

PORT = 8000
PIECE = 32 << 10


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.end_headers()
        digest = hashlib.sha256()
        while not Path("stop").exists():
            piece = os.urandom(PIECE)
            digest.update(piece)
            self.wfile.write(piece)
            time.sleep(0.02)
        self.wfile.write(digest.digest())


def download(host: str) -> None:
    connection = http.client.HTTPConnection(host, PORT, timeout=30)
    connection.request("GET", "/")
    response = connection.getresponse()
    if response.status != 200:
        sys.exit(f"the status is {response.status}")
    Path("began").touch()
    digest = hashlib.sha256()
    size = 0
    pause = 0.0
    last = time.monotonic()
    while len(piece := response.read(PIECE)) == PIECE:
        digest.update(piece)
        size += PIECE
        pause = max(pause, time.monotonic() - last)
        last = time.monotonic()
    if piece != digest.digest():
        sys.exit(f"the checksum of {size} bytes is wrong")
    print(f"{size} bytes are intact; the longest pause was {pause:.3f} s")


if len(sys.argv) > 1:
    download(sys.argv[1])
else:
    http.server.ThreadingHTTPServer(("", PORT), Handler).serve_forever()
