"""A server and a client that show what a program of `isthmus run` sees of the network."""

import socket
import struct
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import TestCase

PAYLOAD = bytes(range(256)) * 4096


def read_all(stream: socket.socket) -> bytes:
    return b"".join(iter(lambda: stream.recv(65536), b""))


def answer(stream: socket.socket, name: str) -> None:
    """Answers only after a half-close, with its name and the request."""
    with stream:
        request = read_all(stream)
        if request == b"reset":
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        elif request.startswith(b"last words"):
            print("got", len(request), flush=True)
        elif request:
            stream.sendall(name.encode() + request)


def accept(listener: socket.socket, name: str) -> None:
    while True:
        threading.Thread(target=answer, args=(listener.accept()[0], name), daemon=True).start()


def listen(name: str, host: str, port: int) -> int:
    listener = socket.create_server((host, port), family=socket.AF_INET6 if ":" in host else socket.AF_INET)
    threading.Thread(target=accept, args=(listener, name), daemon=True).start()
    return int(listener.getsockname()[1])


def serve(name: str, host: str, port: int) -> None:
    port = listen(name, host, port)
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind(("127.0.0.1", port))
    print("listening on", port, flush=True)
    while True:
        datagrams.sendto(*datagrams.recvfrom(65536))


def call(host: str, port: int, request: bytes) -> bytes:
    with socket.create_connection((host, port), timeout=60) as stream:
        stream.sendall(request)
        stream.shutdown(socket.SHUT_WR)
        return read_all(stream)


def check(name: str, host: str, port: int) -> None:
    assert call(host, port, PAYLOAD) == name.encode() + PAYLOAD
    with ThreadPoolExecutor(40) as pool:
        assert set(pool.map(lambda _: call(host, port, b"!"), range(80))) == {name.encode() + b"!"}
    TestCase().assertRaises(ConnectionResetError, call, host, port, b"reset")


def check_machine(name: str, host: str, port: int, closed_port: int) -> None:
    check(name, host, port)
    TestCase().assertRaises(ConnectionRefusedError, socket.create_connection, (host, closed_port))
    check("own", "localhost", listen("own", "0.0.0.0", 0))
    with socket.create_connection((host, port)):
        socket.create_server(("0.0.0.0", port)).close()
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.settimeout(60)
    datagrams.sendto(PAYLOAD[:9001], (host, port))
    assert datagrams.recvfrom(65536) == (PAYLOAD[:9001], ("127.0.0.1", port))
    socket.create_connection((host, port)).sendall(b"last words".ljust(5_000_000))


def main(action: str, name: str, host: str, *ports: str) -> None:
    if action == "check-machine":
        check_machine(name, host, *map(int, ports))
    elif action == "call":
        assert call(host, int(ports[0]), b"!") == name.encode() + b"!"
    else:
        {"serve": serve, "check": check}[action](name, host, int(ports[0]))


if __name__ == "__main__":
    main(*sys.argv[1:])
