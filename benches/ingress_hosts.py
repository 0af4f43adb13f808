#!/usr/bin/env -S sh -c 'exec "${0%/*}/../scenarios/python" "$0" "$@"'
"""Measures what one more host costs control and the ingress among few hosts and among many, and the ingress's memory.

Each shape of hosts gets a mesh of one cluster on loopback. The CPU time of an equally long idle period is printed beside
that of a change, and is not subtracted. The shapes with TLS need the program openssl. In the shape `listed`, one Gateway
lists every host and is edited with each change, so its cost is expected to grow in proportion to the hosts.
"""

import argparse
import http.client
import http.server
import socket
import ssl
import subprocess
import sys
import threading
import time
from pathlib import Path

from scenarios.harness import EAST, Failed, JsonObject, LocalMesh, holds_within, metrics, temporary_mesh

SHAPES = ["virtual-service", "http-route", "service", "gateway", "five-rules", "ingress", "passthrough", "listed"]
TLS_SHAPES = ["gateway", "ingress", "passthrough"]
ISTIO = "networking.istio.io/v1"
GATEWAY_API = "gateway.networking.k8s.io/v1"
TLS_BACKEND = "backend.example.test"
# The Gateway of Bookinfo has all hosts of port 8080, so other Gateways get other ports.
PORTS = {"http-route": 8081, "listed": 8081} | dict.fromkeys(TLS_SHAPES, 8443)
# The hosts of one file, of one namespace and of one server.
GROUP = 250
TIMEOUT_SECONDS = 120
# Lets both processes write a large change to their disks.
PAUSE_SECONDS = 6


def document(api: str, kind: str, namespace: str, name: str, **fields: JsonObject) -> JsonObject:
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name, "namespace": namespace}, **fields}


def five_rules(route: JsonObject) -> list[JsonObject]:
    settings = {
        "timeout": "5s",
        "retries": {"attempts": 3, "perTryTimeout": "1s", "retryOn": "5xx"},
        "headers": {"request": {"set": {"x-tenant": "site"}}},
    }
    paths = ["/api", "/static", "/login", "/admin", "/"]
    return [{"match": [{"uri": {"prefix": path}}], **route, **settings} for path in paths]


def key_pair(folder: Path) -> JsonObject:
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout key -out crt"
    subprocess.run(command.split(), cwd=folder, check=True, capture_output=True)
    return {f"tls.{name}": (folder / name).read_text() for name in ("crt", "key")}


def istio_gateway(namespace: str, name: str, servers: list[JsonObject]) -> JsonObject:
    return document(ISTIO, "Gateway", namespace, name, spec={"selector": {"istio": "ingressgateway"}, "servers": servers})


def listing_gateway(count: int) -> JsonObject:
    servers: list[JsonObject] = []
    for first in range(0, count, GROUP):
        hosts = [f"site-{number}.test" for number in range(first, min(count, first + GROUP))]
        servers.append({"port": {"number": PORTS["listed"], "name": f"http-{first}", "protocol": "HTTP"}, "hosts": hosts})
    return istio_gateway("bookinfo", "sites", servers)


class Backend(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response_only(http.HTTPStatus.OK)
        self.end_headers()


def start_tls_backend(folder: Path, address: str) -> JsonObject:
    """Serves HTTPS with the key pair in a folder until the program ends. Returns the ServiceEntry of the server."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(folder / "crt", folder / "key")
    server = http.server.HTTPServer((address, 0), Backend)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    port = {"number": server.server_port, "name": "tls", "protocol": "TLS"}
    spec = {"hosts": [TLS_BACKEND], "ports": [port], "resolution": "STATIC", "endpoints": [{"address": address}]}
    return document(ISTIO, "ServiceEntry", "bookinfo", "backend", spec=spec)


class Sites:
    """The hosts of one shape in a running mesh."""

    def __init__(self, mesh: LocalMesh, shape: str) -> None:
        self.mesh = mesh
        self.shape = shape
        self.control = mesh.control(EAST)
        self.ingress = mesh.ingress(EAST)
        self.count = 0
        self.key_pair = key_pair(mesh.state) if shape in TLS_SHAPES else {}
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.tls.verify_mode = ssl.CERT_NONE
        if shape == "http-route":
            spec = {"gatewayClassName": "isthmus", "listeners": [{"name": "http", "port": PORTS[shape], "protocol": "HTTP"}]}
            self.write("sites", [document(GATEWAY_API, "Gateway", "bookinfo", "sites", spec=spec)])
        if shape == "passthrough":
            port = {"number": 443, "name": "tls", "protocol": "TLS"}
            gateway = istio_gateway("bookinfo", "sites", [{"port": port, "hosts": ["*"], "tls": {"mode": "PASSTHROUGH"}}])
            self.write("sites", [gateway, start_tls_backend(mesh.state, f"{mesh.network(EAST)}.250.1")])

    def objects(self, number: int) -> list[JsonObject]:
        name = f"site-{number}"
        hosts = [f"{name}.test"]
        namespace = f"team-{number // GROUP}"
        spec: JsonObject
        if self.shape == "http-route":
            rule = {"backendRefs": [{"name": "ratings", "port": 9080}]}
            spec = {"parentRefs": [{"name": "sites"}], "hostnames": hosts, "rules": [rule]}
            return [document(GATEWAY_API, "HTTPRoute", "bookinfo", name, spec=spec)]
        if self.shape == "ingress":
            path = {"path": "/", "pathType": "Prefix", "backend": {"service": {"name": "ratings", "port": {"number": 9080}}}}
            spec = {
                "ingressClassName": "isthmus",
                "tls": [{"hosts": hosts, "secretName": name}],
                "rules": [{"host": hosts[0], "http": {"paths": [path]}}],
            }
            secret = document("v1", "Secret", "bookinfo", name, stringData=self.key_pair)
            return [secret, document("networking.k8s.io/v1", "Ingress", "bookinfo", name, spec=spec)]
        if self.shape == "passthrough":
            by_name = {"match": [{"sniHosts": hosts}], "route": [{"destination": {"host": TLS_BACKEND}}]}
            spec = {"hosts": hosts, "gateways": ["bookinfo/sites"], "tls": [by_name]}
            return [document(ISTIO, "VirtualService", namespace, name, spec=spec)]
        objects = []
        gateway = "bookinfo/sites" if self.shape == "listed" else "bookinfo/bookinfo-gateway"
        service = "ratings"
        if self.shape == "service":
            service = name
            spec = {"selector": {"app": "ratings"}, "ports": [{"name": "http", "port": 80, "targetPort": 9080}]}
            objects.append(document("v1", "Service", "bookinfo", name, spec=spec))
        if self.shape == "gateway":
            gateway = name
            tls = {"mode": "SIMPLE", "credentialName": name}
            server = {"port": {"number": 443, "name": "https", "protocol": "HTTPS"}, "hosts": hosts, "tls": tls}
            objects.append(istio_gateway(namespace, name, [server]))
            objects.append(document("v1", "Secret", namespace, name, stringData=self.key_pair))
        route: JsonObject = {"route": [{"destination": {"host": f"{service}.bookinfo.svc.cluster.local"}}]}
        spec = {"hosts": hosts, "gateways": [gateway], "http": five_rules(route) if self.shape == "five-rules" else [route]}
        return [*objects, document(ISTIO, "VirtualService", namespace, name, spec=spec)]

    def write(self, name: str, objects: list[JsonObject]) -> None:
        self.mesh.write_objects([EAST], name, objects)

    def serves(self, number: int) -> bool:
        host = f"site-{number}.test"
        client = http.client.HTTPConnection(host)
        try:
            client.sock = socket.create_connection((self.ingress, PORTS.get(self.shape, 8080)), TIMEOUT_SECONDS)
            if self.shape in TLS_SHAPES:
                client.sock = self.tls.wrap_socket(client.sock, server_hostname=host)
            client.request("GET", "/ratings/0")
            return client.getresponse().status == http.HTTPStatus.OK
        except OSError:
            return False
        finally:
            client.close()

    def grow_to(self, count: int) -> None:
        """Adds hosts, and waits until they are served."""
        while self.count < count:
            numbers = range(self.count, min(count, self.count + GROUP))
            if self.shape == "listed":
                self.write("sites", [listing_gateway(numbers.stop)])
            self.write(f"sites-{self.count}", [one for number in numbers for one in self.objects(number)])
            if not holds_within(lambda: self.serves(numbers[-1]), TIMEOUT_SECONDS, pause=0.1):
                raise Failed(f"site-{numbers[-1]}.test is not served within {TIMEOUT_SECONDS} s")
            self.count = numbers.stop

    def cpu_ms(self) -> list[float]:
        return [1000 * metrics.total(address, "process_cpu_seconds_total") for address in (self.control, self.ingress)]

    def memory_mib(self) -> float:
        return metrics.total(self.ingress, "process_resident_memory_bytes") / 2**20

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


def report(sites: Sites, hosts: int, changes: int) -> None:
    print(sites.shape)
    few = sites.measure(hosts // 10, changes)
    many = sites.measure(hosts, changes)
    print(f"  ratio {many / few:.1f}; the ingress has {sites.memory_mib():.0f} MiB")
    if not all(sites.serves(number) for number in range(sites.count)):
        raise Failed("a host is not served any more")
    print(f"  after a request to every host it has {sites.memory_mib():.0f} MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path, help="the isthmus program, built with --release")
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=SHAPES, help="what each host has")
    parser.add_argument("--hosts", type=int, default=5000, help="the larger number of hosts; the smaller is a tenth")
    parser.add_argument("--changes", type=int, default=40, help="the number of changes at each size")
    parser.add_argument("--first-number", type=int, default=1, help="as for `isthmus up`")
    options = parser.parse_args()
    for shape in options.shapes:
        with temporary_mesh(options.binary, "--clusters=1", first_number=options.first_number) as mesh:
            report(Sites(mesh, shape), options.hosts, options.changes)


if __name__ == "__main__":
    try:
        main()
    except Failed as failure:
        sys.exit(f"FAILED: {failure}")
