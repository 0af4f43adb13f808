"""capture_probe.py BACKEND stands in for the sidecar of the namespace `peer`, and fails unless connections are captured."""

import contextlib
import os
import socket
import subprocess
import sys
import time

PROXY_USER = 1337
OUTBOUND_PORT = 15001
INBOUND_PORT = 15006
# Nothing listens on this port, so only a captured connection succeeds.
PORT = 5432
TIMEOUT_SECONDS = 10
# The hop limits of the datagrams with which a sidecar tells the rules to refuse a destination, and to admit it again.
REFUSE = 1
ADMIT = 2


def listen(port: int) -> socket.socket:
    listener = socket.socket(socket.AF_INET6)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    listener.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
    listener.bind(("::", port))
    listener.listen()
    listener.settimeout(TIMEOUT_SECONDS)
    return listener


def is_captured(host: str, listener: socket.socket, timeout: float = TIMEOUT_SECONDS) -> bool:
    try:
        with socket.create_connection((host, PORT), timeout):
            listener.accept()
    except ConnectionRefusedError:
        return False
    return True


def signal(host: str, hop_limit: int) -> None:
    os.seteuid(PROXY_USER)
    if ":" in host:
        sender = socket.socket(socket.AF_INET6, socket.SOCK_DGRAM)
        sender.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_UNICAST_HOPS, hop_limit)
    else:
        sender = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        sender.setsockopt(socket.SOL_IP, socket.IP_TTL, hop_limit)
    os.seteuid(0)
    # The rules drop the datagram, which the kernel reports as an error.
    with sender, contextlib.suppress(PermissionError):
        sender.sendto(b"", (host, PORT))


def check_refusal(host: str, listener: socket.socket) -> None:
    signal(host, REFUSE)
    # The first SYN must be refused, and the second follows after a second. The guest's clock does not depend on the load.
    assert not is_captured(host, listener, timeout=0.9), f"{host} is not refused"
    signal(host, ADMIT)
    deadline = time.monotonic() + 1
    while not is_captured(host, listener):
        assert time.monotonic() < deadline, f"{host} is not admitted again"


def main() -> None:
    outbound = listen(OUTBOUND_PORT)
    for host in ["10.77.0.1", "fd77::1"]:
        assert is_captured(host, outbound), f"a connection to {host} is not captured"
        if sys.argv[1] == "nft":
            check_refusal(host, outbound)
    inbound = listen(INBOUND_PORT)
    for pod in ["10.77.0.2", "fd77::2"]:
        connect = ["nsenter", "--target=1", "--net", "bash", "-c", f": >/dev/tcp/{pod}/{PORT}"]
        subprocess.run(connect, check=True, timeout=TIMEOUT_SECONDS)
        inbound.accept()


if __name__ == "__main__":
    main()
