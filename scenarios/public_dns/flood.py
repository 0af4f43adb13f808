"""Requests at an ingress during a flood of queries. The same flood at a port that nobody reads shows the sender's own cost."""

import http.client
import multiprocessing
import os
import socket
import ssl
import statistics
import time
from pathlib import Path

from scenarios.harness import EAST, Failed, metrics
from scenarios.kubernetes.resolvers import HOST, NAME
from scenarios.public_dns.shop import INGRESSES, Shop

INGRESS = INGRESSES[EAST]
DNS_PORT = 15053
UNREAD_PORT = 15054
SECONDS = 4
ROUNDS = 3
QUERIES_A_SECOND = 80_000
# Each of these is a /24 of its own, so that the limit for all networks is reached.
SOURCES = 200
# The manual's limit. A window of the limit may have begun before the flood.
MOST_RESPONSES = 10_000 * SECONDS + 4000
QUERY = b"\0\1\0\0\0\1\0\0\0\0\0\0" + b"".join(bytes([len(label)]) + label.encode() for label in NAME.split(".")) + b"\0\0\1\0\1"


def send(port: int) -> None:
    sockets = [socket.socket(type=socket.SOCK_DGRAM) for _ in range(SOURCES)]
    for index, one in enumerate(sockets):
        one.bind((f"127.100.{index}.1", 0))
        one.connect((INGRESS, port))
    began = time.monotonic()
    for turn in range(SECONDS * QUERIES_A_SECOND // SOURCES):
        if time.monotonic() > began + SECONDS:
            return
        time.sleep(max(0, began + turn * SOURCES / QUERIES_A_SECOND - time.monotonic()))
        for one in sockets:
            one.send(QUERY)


def latencies(shop: Shop, port: int) -> list[float]:
    """Returns the milliseconds of requests that the ingress answers itself, during a flood of a port."""
    connection = http.client.HTTPConnection(HOST)
    context = ssl.create_default_context(cafile=shop.roots)
    connection.sock = context.wrap_socket(socket.create_connection((INGRESS, 443)), server_hostname=HOST)
    sender = multiprocessing.Process(target=send, args=(port,))
    sender.start()
    found = []
    while sender.is_alive():
        began = time.perf_counter()
        connection.request("GET", "/direct")
        response = connection.getresponse()
        response.read()
        found.append((time.perf_counter() - began) * 1000)
        if response.status != 200:
            raise Failed(f"a request got {response.status} during the flood")
        time.sleep(0.002)
    connection.close()
    return found


def counts() -> tuple[int, int]:
    """Returns the queries that the ingress has read, and those that it has answered."""
    lines = [line for line in metrics.scrape(INGRESS).splitlines() if line.startswith("isthmus_ingress_dns_queries_total")]
    return sum(int(line.split()[-1]) for line in lines), sum(int(line.split()[-1]) for line in lines if "dropped" not in line)


def cpu_seconds(shop: Shop) -> float:
    """Returns the CPU time of the name server's thread."""
    pid = shop.processes("ingress.sidecar")[EAST]["pid"]
    stats = [path.read_text().split() for path in Path(f"/proc/{pid}/task").glob("*/stat")]
    return sum(int(stat[13]) + int(stat[14]) for stat in stats if stat[1] == "(public-dns)") / os.sysconf("SC_CLK_TCK")


def flooded(shop: Shop) -> str:
    found: dict[int, list[float]] = {UNREAD_PORT: [], DNS_PORT: []}
    read_before, answered_before = counts()
    cpu_before = cpu_seconds(shop)
    with socket.socket(type=socket.SOCK_DGRAM) as unread:
        unread.bind((INGRESS, UNREAD_PORT))
        for port in [UNREAD_PORT, DNS_PORT] * ROUNDS:
            found[port] += latencies(shop, port)
    read, answered = counts()
    if not 0 < answered - answered_before <= ROUNDS * MOST_RESPONSES:
        raise Failed(f"the ingress has sent {answered - answered_before} responses in {ROUNDS * SECONDS} s")
    seconds = ROUNDS * SECONDS
    of_ports = [f"{statistics.median(one):.2f} and {statistics.quantiles(one, n=100)[98]:.2f} ms" for one in found.values()]
    return (
        f"it read {(read - read_before) // seconds} queries a second and answered {(answered - answered_before) // seconds}, "
        f"with {(cpu_seconds(shop) - cpu_before) / seconds:.2f} cores; median and p99 of requests: {of_ports[1]}, "
        f"against {of_ports[0]} beside a flood of another port"
    )
