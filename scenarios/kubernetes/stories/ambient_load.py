"""Requests that vegeta sends from any pod of an ambient story. `load.Load` sends only from the pod `load` of Bookinfo."""

import contextlib
import json
from collections.abc import Iterator

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.load import TIMEOUT
from scenarios.kubernetes.stories.ambient_setup import SECONDS, AmbientNamespace, AmbientNode, with_container
from scenarios.kubernetes.stories.workload_namespace import PORT

CONTAINER = "load"
SMALL = "/status/200"
RESOURCES = {"requests": {"cpu": "100m"}}


def loading_client(own: AmbientNamespace, node: AmbientNode, name: str = "client") -> Json:
    """Returns a pod that has curl in one container and vegeta in another."""
    pod = with_container(node.client(own, name), CONTAINER, own.mesh.options.load)
    # Without a request, vegeta waits seconds for a busy node's cores, and then sends all that is due at once.
    pod["spec"]["containers"][-1]["resources"] = RESOURCES
    return pod


class Requests:
    """The requests of one client, from the constructor until `finish`. `options` are those of `vegeta attack`."""

    def __init__(self, own: AmbientNamespace, client: str, host: str, options: str, path: str = SMALL) -> None:
        self.own = own
        self.client = client
        self.report: Json = None
        # The container's first process reaps no children, so a file tells that vegeta has ended.
        self.shell(
            f"echo 'GET http://{host}:{PORT}{path}' >/tmp/target; rm -f /tmp/results /tmp/ended; "
            f"{{ vegeta attack {options} -duration=0 -timeout={TIMEOUT}s -max-body=0 -targets=/tmp/target "
            f"-output=/tmp/results & echo $! >/tmp/pid; wait; touch /tmp/ended; }} >/tmp/log 2>&1 &"
        )
        eventually(f"{client} has a response", lambda: self.shell("test -s /tmp/results && echo yes || ! cat /tmp/log"), SECONDS)

    def shell(self, script: str) -> str:
        return self.own.cluster.exec(self.own.name, self.client, CONTAINER, "sh", "-c", script, timeout=60 + TIMEOUT)

    def finish(self) -> None:
        """Stops sending, prints a report, and fails if a request has failed."""
        self.shell("kill -INT $(cat /tmp/pid); until [ -e /tmp/ended ]; do sleep 0.1; done")
        self.report = json.loads(self.shell("vegeta report -type=json /tmp/results"))
        sent = self.report["requests"]
        failed = sent - self.report["status_codes"].get("200", 0)
        latencies = f"p99 {self.percentile_ms(99):.1f} ms, max {self.report['latencies']['max'] / 1e6:.0f} ms"
        print(f"   {self.client}: {sent} requests at {self.report['rate']:.0f}/s, {failed} failed, {latencies}", flush=True)
        if failed:
            lines = self.shell("vegeta encode -to=json /tmp/results | grep -v '\"code\":200' | sed -n '1,4p;$p'").splitlines()
            samples = [f"{one['timestamp']} {one['code']} {one['error']}" for one in map(json.loads, lines)]
            raise Failed(f"{failed} of {sent} requests failed: {self.report['status_codes']}; the first and the last: {samples}")

    def percentile_ms(self, percent: int) -> float:
        return float(self.report["latencies"][f"{percent}th"]) / 1e6


@contextlib.contextmanager
def requests(
    own: AmbientNamespace, options: str, client: str = "client", host: str = "echo", path: str = SMALL
) -> Iterator[Requests]:
    """Sends requests for the time of a `with` block, and checks that none fails."""
    sending = Requests(own, client, host, options, path)
    try:
        yield sending
    finally:
        with own.check(f"no request of {client} fails"):
            sending.finish()


@contextlib.contextmanager
def steady_load(own: AmbientNamespace, host: str = "echo") -> Iterator[None]:
    """Sends from `client` on connections that it keeps, and from `dialler` on a new connection for each request.

    Only new connections meet changed rules and listeners, and only kept connections have to be ended in order."""
    rate = max(own.mesh.options.rate // 2, 1)
    with requests(own, f"-rate={rate}", "client", host), requests(own, f"-rate={rate} -keepalive=false", "dialler", host):
        yield


def steady_clients(own: AmbientNamespace) -> list[Json]:
    """Returns the pods of `steady_load`."""
    return [loading_client(own, own.client_node, name) for name in ["client", "dialler"]]
