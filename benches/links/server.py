"""The HTTP server of all ways: server.py ADDRESS PORT [CONGESTION_CONTROLLER]

The body of /download outlasts every trial, so that no pause between two requests counts as a slow link."""

import contextlib
import socket
import socketserver
import sys

CHUNK = bytes(1 << 18)
CHUNKS = 1 << 16


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        with contextlib.suppress(OSError):
            while request := self.rfile.readline():
                while self.rfile.readline().strip():
                    pass
                if b"/download " in request:
                    self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: %d\r\n\r\n" % (CHUNKS * len(CHUNK)))
                    for _ in range(CHUNKS):
                        self.wfile.write(CHUNK)
                else:
                    self.wfile.write(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok")


def main() -> None:
    with socketserver.ThreadingTCPServer((sys.argv[1], int(sys.argv[2])), Handler) as server:
        server.daemon_threads = True
        if len(sys.argv) > 3:
            # Accepted connections inherit the controller.
            server.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, sys.argv[3].encode())
        print("listening", flush=True)
        server.serve_forever()


if __name__ == "__main__":
    main()
