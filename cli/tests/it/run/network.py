"""A server and a client that show what a program of `isthmus run` sees of the network."""

import socket
import struct
import sys
import threading
import time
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


def answer_once(name: str, host: str, port: int) -> None:
    """Ends as soon as the kernel has its response."""
    listener = socket.create_server((host, port))
    print("listening on", port, flush=True)
    stream = listener.accept()[0]
    stream.sendall(name.encode() + 6 * PAYLOAD)
    stream.close()


def read_late(name: str, host: str, port: int) -> None:
    """Reads nothing for longer than an ordinary drain lasts."""
    with socket.create_connection((host, port), timeout=60) as stream:
        time.sleep(7)
        assert read_all(stream) == name.encode() + 6 * PAYLOAD


def nameserver(label: str, host: str, port: int) -> None:
    """Gives its own address to each name that has the label."""
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind((host, port))
    record = struct.pack("!HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(host)
    while True:
        query, client = server.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        exists = label.encode() in question.lower()
        answers = int(exists and question.endswith(struct.pack("!HH", 1, 1)))
        head = query[:2] + struct.pack("!5H", 0x8180 if exists else 0x8183, 1, answers, 0, 0)
        server.sendto(head + question + answers * record, client)


def main(action: str, name: str, host: str, *ports: str) -> None:
    if action == "check-machine":
        check_machine(name, host, *map(int, ports))
    elif action == "call":
        assert call(host, int(ports[0]), b"!") == name.encode() + b"!"
    else:
        globals()[action.replace("-", "_")](name, host, int(ports[0]))


if __name__ == "__main__":
    main(*sys.argv[1:])
