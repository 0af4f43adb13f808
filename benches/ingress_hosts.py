#!/usr/bin/env python3
"""Measures what one more host costs control and the ingress among few hosts and among many, and the ingress's memory.

Each shape of hosts gets a mesh of one cluster on loopback. The CPU time of an equally long idle period is printed beside
that of a change, and is not subtracted. The shape `gateway` needs the program openssl.
"""

import argparse
import http.client
import json
import socket
import ssl
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

SHAPES = ["virtual-service", "http-route", "service", "gateway", "five-rules"]
ISTIO = "networking.istio.io/v1"
GATEWAY_API = "gateway.networking.k8s.io/v1"
METRICS_PORT = 15020
# The Gateway of Bookinfo has all hosts of port 8080, so the HTTPRoutes get another port.
PORTS = {"http-route": 8081, "gateway": 8443}
# The hosts of one file and of one namespace.
GROUP = 250
TIMEOUT_SECONDS = 120
# Lets both processes write a large change to their disks.
PAUSE_SECONDS = 6

Json = dict[str, Any]


def document(api: str, kind: str, namespace: str, name: str, **fields: Json) -> Json:
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name, "namespace": namespace}, **fields}


def five_rules(route: Json) -> list[Json]:
    settings = {
        "timeout": "5s",
        "retries": {"attempts": 3, "perTryTimeout": "1s", "retryOn": "5xx"},
        "headers": {"request": {"set": {"x-tenant": "site"}}},
    }
    paths = ["/api", "/static", "/login", "/admin", "/"]
    return [{"match": [{"uri": {"prefix": path}}], **route, **settings} for path in paths]


def key_pair(folder: Path) -> Json:
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key -out crt"
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return {f"tls.{name}": (folder / name).read_text() for name in ("crt", "key")}


class Sites:
    """The hosts of one shape in a running mesh."""

    def __init__(self, state: Path, cluster_number: int, shape: str) -> None:
        self.state = state
        self.shape = shape
        self.control = f"127.{cluster_number}.1.1"
        self.ingress = f"127.{cluster_number}.80.1"
        self.count = 0
        self.key_pair = key_pair(state) if shape == "gateway" else {}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.tls.verify_mode = ssl.CERT_NONE
        if shape == "http-route":
            spec = {"gatewayClassName": "isthmus", "listeners": [{"name": "http", "port": PORTS[shape], "protocol": "HTTP"}]}
            self.write("sites", [document(GATEWAY_API, "Gateway", "bookinfo", "sites", spec=spec)])

    def objects(self, number: int) -> list[Json]:
        name = f"site-{number}"
        hosts = [f"{name}.test"]
        namespace = f"team-{number // GROUP}"
        spec: Json
        if self.shape == "http-route":
            rule = {"backendRefs": [{"name": "details", "port": 9080}]}
            spec = {"parentRefs": [{"name": "sites"}], "hostnames": hosts, "rules": [rule]}
            return [document(GATEWAY_API, "HTTPRoute", "bookinfo", name, spec=spec)]
        objects = []
        gateway = "bookinfo/bookinfo-gateway"
        service = "details"
        if self.shape == "service":
            service = name
            spec = {"selector": {"app": "details"}, "ports": [{"name": "http", "port": 80, "targetPort": 9080}]}
            objects.append(document("v1", "Service", "bookinfo", name, spec=spec))
        if self.shape == "gateway":
            gateway = name
            tls = {"mode": "SIMPLE", "credentialName": name}
            server = {"port": {"number": 443, "name": "https", "protocol": "HTTPS"}, "hosts": hosts, "tls": tls}
            spec = {"selector": {"istio": "ingressgateway"}, "servers": [server]}
            objects.append(document(ISTIO, "Gateway", namespace, name, spec=spec))
            objects.append(document("v1", "Secret", namespace, name, stringData=self.key_pair))
        route: Json = {"route": [{"destination": {"host": f"{service}.bookinfo.svc.cluster.local"}}]}
        spec = {"hosts": hosts, "gateways": [gateway], "http": five_rules(route) if self.shape == "five-rules" else [route]}
        return [*objects, document(ISTIO, "VirtualService", namespace, name, spec=spec)]

    def write(self, name: str, objects: list[Json]) -> None:
        draft = self.state / "draft"
        draft.write_text("\n---\n".join(json.dumps(one) for one in objects))
        draft.rename(next(self.state.glob("clusters/*/config")) / f"{name}.yaml")

    def serves(self, number: int) -> bool:
        host = f"site-{number}.test"
        client = http.client.HTTPConnection(host)
        try:
            client.sock = socket.create_connection((self.ingress, PORTS.get(self.shape, 8080)), TIMEOUT_SECONDS)
            if self.shape == "gateway":
                client.sock = self.tls.wrap_socket(client.sock, server_hostname=host)
            client.request("GET", "/details/0")
            return client.getresponse().status == http.HTTPStatus.OK
        except OSError:
            return False
        finally:
            client.close()

    def grow_to(self, count: int) -> None:
        """Adds hosts, and waits until they are served."""
        while self.count < count:
            numbers = range(self.count, min(count, self.count + GROUP))
            self.write(f"sites-{self.count}", [one for number in numbers for one in self.objects(number)])
            deadline = time.monotonic() + TIMEOUT_SECONDS
            while not self.serves(numbers[-1]):
                if time.monotonic() > deadline:
                    raise SystemExit(f"site-{numbers[-1]}.test is not served within {TIMEOUT_SECONDS} s")
                time.sleep(0.1)
            self.count = numbers.stop

    def cpu_ms(self) -> list[float]:
        return [1000 * metric(address, "process_cpu_seconds_total") for address in (self.control, self.ingress)]

    def memory_mib(self) -> float:
        return metric(self.ingress, "process_resident_memory_bytes") / 2**20

    def measure(self, hosts: int, changes: int) -> float:
        """Prints the CPU time of one change among so many hosts, and returns the sum of both processes."""
        self.grow_to(hosts)
        time.sleep(PAUSE_SECONDS)
        start = time.monotonic()
        before = self.cpu_ms()
        for _ in range(changes):
            self.grow_to(self.count + 1)
        after = self.cpu_ms()
        time.sleep(time.monotonic() - start)
        idle = (sum(self.cpu_ms()) - sum(after)) / changes
        control, ingress = ((end - begin) / changes for begin, end in zip(before, after, strict=True))
        print(f"  {hosts} hosts: control {control:.1f} ms, ingress {ingress:.1f} ms; both when idle {idle:.1f} ms")
        return control + ingress


def metric(address: str, name: str) -> float:
    client = http.client.HTTPConnection(address, METRICS_PORT, timeout=TIMEOUT_SECONDS)
    client.request("GET", "/metrics")
    lines = client.getresponse().read().decode().splitlines()
    client.close()
    return next(float(line.split()[-1]) for line in lines if line.startswith((name + " ", name + "{")))


def report(sites: Sites, hosts: int, changes: int) -> None:
    print(sites.shape)
    few = sites.measure(hosts // 10, changes)
    many = sites.measure(hosts, changes)
    print(f"  ratio {many / few:.1f}; the ingress has {sites.memory_mib():.0f} MiB")
    if not all(sites.serves(number) for number in range(sites.count)):
        raise SystemExit("a host is not served any more")
    print(f"  after a request to every host it has {sites.memory_mib():.0f} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="the isthmus program, built with --release")
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=SHAPES, help="what each host has")
    parser.add_argument("--hosts", type=int, default=5000, help="the larger number of hosts; the smaller is a tenth")
    parser.add_argument("--changes", type=int, default=40, help="the number of changes at each size")
    parser.add_argument("--first-number", type=int, default=1, help="as for `isthmus up`")
    options = parser.parse_args()
    for shape in options.shapes:
        with tempfile.TemporaryDirectory(prefix="isthmus-") as state:
            isthmus = [options.binary, "--state-dir", state]
            size = ["--clusters=1", f"--first-number={options.first_number}"]
            try:
                subprocess.run([*isthmus, "up", "--detach", *size], check=True, stdout=subprocess.DEVNULL)
                report(Sites(Path(state), options.first_number, shape), options.hosts, options.changes)
            finally:
                subprocess.run([*isthmus, "down"], check=False, stdout=subprocess.DEVNULL)


if __name__ == "__main__":
    main()
