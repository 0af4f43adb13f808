"""A server and a client that show what a program with translated ports sees of the network."""

import select
import signal
import socket
import sys
from unittest import TestCase

import network

PORT = 80


def serve(name: str, host: str) -> None:
    network.listen(name, host, PORT)
    TestCase().assertRaisesRegex(OSError, "in use", network.listen, name, host, PORT)
    assert network.call("::1" if ":" in host else "127.0.0.1", PORT, b"!") == name.encode() + b"!"
    print("listening", flush=True)
    signal.pause()


def check_that_the_socket_stays(host: str) -> None:
    with socket.socket() as stream, select.epoll() as events:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        events.register(stream, select.EPOLLOUT)
        stream.connect((host, PORT))
        assert events.poll(60) == [(stream.fileno(), select.EPOLLOUT)]
        assert stream.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)


def check_that_the_nameserver_seems_to_answer(name: str, nameserver: str) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as resolver:
        resolver.settimeout(60)
        resolver.connect((nameserver, 53))
        header = bytes.fromhex("0001 0100 0001 0000 0000 0000")
        resolver.send(header + bytes([len(name)]) + name.encode() + bytes.fromhex("00 0001 0001"))
        response, sender = resolver.recvfrom(512)
        assert sender == (nameserver, 53)
        assert socket.inet_aton(socket.gethostbyname(name)) in response


def call(name: str, nameserver: str) -> None:
    network.check(name, name, PORT)
    check_that_the_socket_stays(f"{name}.default.svc.cluster.local")
    check_that_the_nameserver_seems_to_answer(name, nameserver)
    with socket.create_connection((name, PORT)) as stream:
        stream.sendall(b"last words")


if __name__ == "__main__":
    (serve if sys.argv[1] == "serve" else call)(*sys.argv[2:])
