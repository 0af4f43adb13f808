"""Commands reach an API server that only a proxy can reach."""

import contextlib
import json
import socket
import socketserver
import tempfile
import threading
import urllib.parse
from pathlib import Path

from scenarios.harness import Failed, run
from scenarios.kubernetes.mesh import Mesh

# This name does not resolve, so a command that passes the proxy by fails.
PRIVATE_NAME = "api.private.invalid"


class Proxy(socketserver.ThreadingTCPServer):
    """An HTTP proxy on loopback that leads every tunnel to one API server."""

    daemon_threads = True

    def __init__(self, target: tuple[str, int]) -> None:
        super().__init__(("127.0.0.1", 0), Tunnel)
        self.target = target
        self.tunnels = 0


class Tunnel(socketserver.StreamRequestHandler):
    server: Proxy

    def handle(self) -> None:
        while self.rfile.readline().strip():
            pass
        self.server.tunnels += 1
        with socket.create_connection(self.server.target) as upstream:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
            answers = threading.Thread(target=copy, args=(upstream, self.connection), daemon=True)
            answers.start()
            copy(self.connection, upstream)
            answers.join(timeout=10)


def copy(source: socket.socket, sink: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
        sink.shutdown(socket.SHUT_WR)


def behind_a_proxy(mesh: Mesh) -> None:
    """a command that forwards ports works through HTTPS_PROXY and through proxy-url, and NO_PROXY exempts the server"""
    mesh.need_environments()
    config = json.loads(mesh.first.kubectl("config", "view", "--minify", "--flatten", "-o", "json"))
    entry = config["clusters"][0]["cluster"]
    server = urllib.parse.urlsplit(entry["server"])
    entry.setdefault("tls-server-name", server.hostname)
    entry["server"] = f"https://{PRIVATE_NAME}:6443"
    with Proxy((server.hostname, server.port or 443)) as proxy, tempfile.TemporaryDirectory() as folder:
        threading.Thread(target=proxy.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{proxy.server_address[1]}"
        private = Path(folder) / "kubeconfig"

        def uses_proxy(kubeconfig: Path, variables: dict[str, str]) -> bool:
            before = proxy.tunnels
            unset = dict.fromkeys(["HTTPS_PROXY", "https_proxy", "NO_PROXY", "no_proxy"], "")
            rows = run([mesh.isthmus.binary, "--kubeconfig", kubeconfig, "clusters", "-o", "json"], environment=unset | variables)
            if len(json.loads(rows)) != len(mesh.clusters):
                raise Failed(f"with {variables} the clusters are {rows}")
            return proxy.tunnels > before

        try:
            private.write_text(json.dumps(config))
            used = [uses_proxy(private, {"HTTPS_PROXY": url})]
            entry["proxy-url"] = url
            private.write_text(json.dumps(config))
            used.append(uses_proxy(private, {"NO_PROXY": "*"}))
            used.append(uses_proxy(mesh.first.kubeconfig, {"HTTPS_PROXY": url, "NO_PROXY": server.hostname}))
        finally:
            proxy.shutdown()
    if used != [True, True, False]:
        raise Failed(f"whether the proxy was used with HTTPS_PROXY, proxy-url and NO_PROXY: {used}")
