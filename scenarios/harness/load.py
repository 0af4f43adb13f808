"""Sends requests and downloads through a sidecar of a local mesh, to services in the demo's namespace."""

import contextlib
import http.client
import re
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

from scenarios.harness.commands import run
from scenarios.harness.errors import Failed
from scenarios.harness.local_mesh import PROXY_PORT
from scenarios.harness.manifests import NAMESPACE
from scenarios.harness.waiting import holds_within

SERVICE_PORT = 9080
DNS_PORT = 15053


def host_of(service: str) -> str:
    return f"{service}.{NAMESPACE}.svc.clusterset.local:{SERVICE_PORT}"


def resolve(proxy: str, host: str) -> str:
    """Returns the address at which this sidecar serves a host. Needs dig."""
    answer = run(["dig", "+short", "+time=1", "+tries=1", f"@{proxy}", "-p", str(DNS_PORT), host]).strip()
    if not re.fullmatch(r"127(\.\d+){3}", answer):
        raise Failed(f"the sidecar at {proxy} resolves {host} to {answer!r}, which is no loopback address")
    return answer


@contextlib.contextmanager
def in_background(work: Callable[[threading.Event], None]) -> Iterator[None]:
    """Runs `work` in a thread until the block ends. The event tells it to stop."""
    stop = threading.Event()
    thread = threading.Thread(target=work, args=(stop,))
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()


def connection(proxy: str, timeout: float = 5) -> http.client.HTTPConnection:
    return http.client.HTTPConnection(proxy, PROXY_PORT, timeout=timeout)


def request(client: http.client.HTTPConnection, service: str, path: str) -> http.client.HTTPResponse:
    client.request("GET", f"http://{host_of(service)}{path}")
    return client.getresponse()


def timed(client: http.client.HTTPConnection, service: str = "ratings", path: str = "/ratings/0") -> float | None:
    """Returns the milliseconds until the last byte of the response, or None if the request failed."""
    began = time.monotonic()
    try:
        response = request(client, service, path)
        response.read()
    except (OSError, http.client.HTTPException):
        client.close()
        return None
    return (time.monotonic() - began) * 1000 if response.status == 200 else None


def status_of(proxy: str, service: str, path: str = "/") -> int:
    """Returns the status of a request on a new connection, or 0 without a response."""
    with contextlib.closing(connection(proxy, timeout=8)) as client:
        try:
            response = request(client, service, path)
            response.read()
        except (OSError, http.client.HTTPException):
            return 0
        return response.status


def calling(proxy: str, service: str, path: str, rate: int) -> contextlib.AbstractContextManager[None]:
    """Starts requests at a rate until the block ends, whether or not earlier ones are answered."""

    def work(stop: threading.Event) -> None:
        with ThreadPoolExecutor(10 * rate) as pool:
            while not stop.wait(1 / rate):
                pool.submit(status_of, proxy, service, path)

    return in_background(work)


def small_requests(proxy: str, seconds: int) -> list[float | None]:
    """Starts 20 requests a second on open connections, whether or not earlier ones were answered."""
    own = threading.local()

    def send() -> float | None:
        if not hasattr(own, "client"):
            own.client = connection(proxy)
        return timed(own.client)

    began = time.monotonic()
    started = []
    with ThreadPoolExecutor(100) as pool:
        for index in range(20 * seconds):
            time.sleep(max(0, began + index / 20 - time.monotonic()))
            started.append(pool.submit(send))
    return [one.result() for one in started]


def describe(results: list[float | None]) -> str:
    times = sorted(result for result in results if result is not None)
    failed = f"{len(results) - len(times)} of {len(results)} failed"
    return f"p50 {times[len(times) // 2]:.0f} ms, p99 {times[len(times) * 99 // 100]:.0f} ms, {failed}" if times else failed


def wait_for_services(proxy: str) -> None:
    if not holds_within(lambda: timed(connection(proxy)) and timed(connection(proxy), "echo", "/"), 30):
        raise Failed(f"ratings and echo do not answer the sidecar at {proxy}")


@contextlib.contextmanager
def downloading(proxy: str, count: int) -> Iterator[list[int]]:
    """Runs downloads until the block ends. The list has the bytes that each has received."""
    received = [0] * count
    done = threading.Event()

    def download(index: int) -> None:
        with contextlib.closing(connection(proxy, 20)) as client:
            while not done.is_set():
                response = request(client, "echo", "/bytes/60000000")
                if response.status != 200:
                    raise Failed(f"a download got {response.status}")
                while not done.is_set() and (chunk := response.read(65536)):
                    received[index] += len(chunk)
                if response.length and not done.is_set():
                    raise Failed("a download was cut")

    with ThreadPoolExecutor(count) as pool:
        downloads = [pool.submit(download, index) for index in range(count)]
        try:
            yield received
        finally:
            done.set()
        for one in downloads:
            one.result()
