"""A database in miniature: `serve FILE` acknowledges writes, and `write HOST` prints each change of the acknowledgement.

FILE names the promoted cluster. A server that is not promoted accepts a write all the same, and calls it STALE."""

import contextlib
import os
import socket
import socketserver
import sys
import threading
import time
from pathlib import Path

PORT = 7000


class Ledger(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        cluster = os.environ["ISTHMUS_CLUSTER"]
        with contextlib.suppress(OSError):
            while self.rfile.readline():
                is_promoted = Path(sys.argv[2]).read_text().strip() == cluster
                self.wfile.write(f"{'' if is_promoted else 'STALE '}{cluster}\n".encode())


def write(writes_per_connection: int) -> None:
    last = b""
    while True:
        with contextlib.suppress(OSError), socket.create_connection((sys.argv[2], PORT), 30) as server:
            answers = server.makefile("rb")
            for _ in range(writes_per_connection):
                server.sendall(b"write\n")
                if not (answer := answers.readline()):
                    break
                if answer != last:
                    os.write(1, answer)
                    last = answer
                time.sleep(0.01)
        time.sleep(0.05)


if sys.argv[1] == "serve":
    socketserver.ThreadingTCPServer(("", PORT), Ledger).serve_forever()
else:
    # One connection lives as long as in a pool, and the others are new all the time.
    threading.Thread(target=write, args=(sys.maxsize,), daemon=True).start()
    write(5)
