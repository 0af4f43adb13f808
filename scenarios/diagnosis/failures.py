"""The failures. Each injects itself, yields while it lasts, and removes itself if it can."""

import contextlib
import shutil
import socket
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from scenarios.diagnosis.emulated_mesh import Mesh
from scenarios.harness import EAST, EUROPE, PROXY_PORT, WEST, holds_within
from scenarios.harness.load import host_of, in_background

# A failure that the mesh can overcome yields a check for that. It then needs no name.
Overcome = Callable[[], bool] | None
Injection = Callable[[Mesh], Iterator[Overcome]]


@dataclass
class Failure:
    inject: Callable[[Mesh], contextlib.AbstractContextManager[Overcome]]
    # The kinds of problem that name it, of which one must be listed.
    kinds: tuple[str, ...]
    clusters: int
    # True if the mesh is of no use afterwards.
    is_final: bool
    # The service with which the headline must begin, and under which other services must be listed.
    cause: str | None


FAILURES: dict[str, Failure] = {}


def failure(*kinds: str, clusters: int = 3, is_final: bool = False, cause: str | None = None) -> Callable[[Injection], None]:
    def register(inject: Injection) -> None:
        FAILURES[inject.__name__] = Failure(contextlib.contextmanager(inject), kinds, clusters, is_final, cause)

    return register


def details(mesh: Mesh) -> contextlib.AbstractContextManager[None]:
    """Requests from us-east for a service that only us-west has."""
    return mesh.calling(EAST, "details", "/details/0")


def download(mesh: Mesh) -> socket.socket:
    """Starts a large download from us-east to us-west."""
    client = socket.create_connection((mesh.addresses[WEST, "curl.sidecar"], PROXY_PORT), 10)
    host = host_of("echo")
    client.sendall(f"GET http://{host}/bytes/60000000 HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n".encode())
    return client


def bulk(mesh: Mesh) -> contextlib.AbstractContextManager[None]:
    def work(stop: threading.Event) -> None:
        while not stop.wait(0.1):
            with contextlib.suppress(OSError), download(mesh) as client:
                while not stop.is_set() and client.recv(1 << 16):
                    pass

    return in_background(work)


def flapping(mesh: Mesh, away: int, period: int) -> contextlib.AbstractContextManager[None]:
    def work(stop: threading.Event) -> None:
        while not stop.is_set():
            with mesh.link(f"cut {EAST} {WEST}"):
                stop.wait(away)
            stop.wait(period - away)

    return in_background(work)


@failure("errors")
def errors(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.application_fault(EAST, "echo-v1-b", {"errorShare": 0.3}), mesh.calling(WEST, "echo", rate=10):
        yield None


# The sidecar of a pod that has become this slow may decline requests.
@failure("slow", "overloaded", "hanging")
def slow_application(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.calling(WEST, "ratings", "/ratings/0"):
        # The mesh first has to see the usual latency.
        time.sleep(12)
        with mesh.application_fault(EAST, "ratings-v1-b", {"delayMs": 2000}):
            yield None


@failure("slow", "overloaded", cause="bookinfo/ratings")
def slow_leaf(mesh: Mesh) -> Iterator[Overcome]:
    # Only eu-west has both ratings and a version of reviews that calls it.
    with mesh.calling(EUROPE, "reviews", "/reviews/0"):
        time.sleep(20)
        with mesh.application_fault(EUROPE, "ratings-v1-b", {"delayMs": 900}):
            yield None


@failure("portsDiffer")
def ports_differ(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.export(EAST, "split", "echo", 8080), mesh.export(EUROPE, "split", "echo", 8090):
        yield None


@failure("stalledStreams")
def clients_do_not_read(mesh: Mesh) -> Iterator[Overcome]:
    with contextlib.ExitStack() as clients:
        for _ in range(20):
            clients.enter_context(download(mesh))
        yield None


@failure("congested")
def link_full(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.link(f"set {EAST} {WEST} --rate 10mbit"), bulk(mesh), bulk(mesh):
        yield None


@failure("largePacketsLost", "notReplicating")
def mtu_black_hole(mesh: Mesh) -> Iterator[Overcome]:
    large = "iifname wan meta length > 1280"
    with mesh.firewall(EAST, large), mesh.firewall(WEST, large), mesh.calling(WEST, "echo", "/bytes/200000", rate=1):
        time.sleep(5)
        with mesh.export(WEST, "fresh", "details"):
            yield lambda: mesh.get(EAST, "fresh", "/details/0") == 200


@failure("notReplicating")
def member_gets_no_log(mesh: Mesh) -> Iterator[Overcome]:
    """The member of us-west loses the other members, while its gateway and its control plane work."""
    gateways = ", ".join(mesh.addresses[cluster, "gateway"] for cluster in mesh.clusters)
    # Only UDP between gateways passes. Members dial from another address.
    packets = ("meta l4proto tcp", f"ip saddr != {{ {gateways} }}", f"ip daddr != {{ {gateways} }}")
    with mesh.firewall(WEST, *(f"iifname wan {match}" for match in packets)), mesh.export(EAST, "unheard", "echo"):
        yield None


@failure("packetLoss")
def loss(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.link(f"set {EAST} {WEST} --loss 30"), details(mesh):
        yield None


@failure("roundTripRose")
def round_trip(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.link(f"set {EAST} {WEST} --delay 300ms"), details(mesh):
        yield None


@failure("tcpBlocked", "notReplicating")
def tcp_blocked(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.firewall(WEST, "iifname wan meta l4proto tcp"), details(mesh):
        yield None


@failure("udpBlocked")
def udp_blocked(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.link(f"set {EAST} {WEST} --udp blocked"), details(mesh):
        yield None


@failure("udpBlocked")
def udp_blocked_one_way(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.link(f"set {EAST} {EUROPE} --one-way --udp blocked"), mesh.calling(EUROPE, "productpage", "/health"):
        yield None


@failure("cannotDial", "udpBlocked")
def udp_port_closed(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.firewall(WEST, "iifname wan udp dport 15443"), details(mesh):
        yield None


@failure("udpThrottled")
def udp_limited(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.link(f"set {EAST} {WEST} --udp 200kbit --rate 20mbit"), bulk(mesh):
        yield None


@failure("noPath", "transit")
def link_cut(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.link(f"cut {EAST} {WEST}"), details(mesh):
        yield None


@failure("flapping", is_final=True)
def away_1_of_4(mesh: Mesh) -> Iterator[Overcome]:
    with flapping(mesh, 1, 4), details(mesh):
        yield None


@failure("flapping", is_final=True)
def away_4_of_10(mesh: Mesh) -> Iterator[Overcome]:
    with flapping(mesh, 4, 10), details(mesh):
        yield None


@failure("reinstalled", is_final=True)
def reinstalled(mesh: Mesh) -> Iterator[Overcome]:
    """It is the first cluster, which `isthmus status` asks first."""
    mesh.kill_processes(EAST)
    (mesh.path(EAST) / "federation.key").unlink()
    for directory in mesh.path(EAST).iterdir():
        if directory.is_dir() and directory.name not in ("config", "run", "enrol"):
            shutil.rmtree(directory)
            directory.mkdir()
    mesh.start_processes(EAST)
    yield None


@failure("addressChanged", is_final=True)
def all_addresses_changed(mesh: Mesh) -> Iterator[Overcome]:
    mesh.move_gateways(*mesh.clusters)
    yield None


@failure("addressChanged", clusters=2, is_final=True)
def address_changed_peer_dials_out(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.firewall(WEST, "iifname wan th dport 15443"):
        mesh.move_gateways(EAST)
        yield None


@failure("diskFull", clusters=2, is_final=True)
def full_disk(mesh: Mesh) -> Iterator[Overcome]:
    with mesh.small_disk(WEST), contextlib.ExitStack() as exports:
        holds_within(mesh.is_healthy, 45, pause=1)
        with contextlib.suppress(OSError), (mesh.path(WEST) / "filler").open("wb", buffering=0) as filler:
            for _ in range(1000):
                filler.write(bytes(1 << 16))
        # The member stops at a write that needs more space.
        for number in range(40):
            exports.enter_context(mesh.export(EAST, f"more-{number}", "echo"))
        holds_within(lambda: "No space left" in mesh.isthmus("status"), 15, pause=1)
        yield None
