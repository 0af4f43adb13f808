"""Publishes its cluster's name at the NATS of the given host ten times a second, and prints all names that it receives."""

import contextlib
import os
import socket
import sys
import time

CLUSTER = os.environ["ISTHMUS_CLUSTER"]

while True:
    with contextlib.suppress(OSError), socket.create_connection((sys.argv[1], 4222), 10) as server:
        lines = server.makefile("r")
        lines.readline()
        server.sendall(b'CONNECT {"verbose":false}\r\nSUB * 1\r\nPING\r\n')
        for line in lines:
            if line.startswith("MSG"):
                print(line.split()[1], flush=True)
            elif line.startswith("PING"):
                server.sendall(b"PONG\r\n")
            elif line.startswith("PONG"):
                time.sleep(0.1)
                server.sendall(f"PUB {CLUSTER} 0\r\n\r\nPING\r\n".encode())
    time.sleep(0.2)
