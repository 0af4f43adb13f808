"""The dashboard shows and does what the API server's RBAC allows its user."""

import json
import subprocess
import tempfile
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager

from scenarios.harness import Failed, Json, eventually
from scenarios.kubernetes.mesh import SHOP, SYSTEM, Mesh

VIEWER = f"system:serviceaccount:{SHOP}:default"


@contextmanager
def opened(binary: str, kubeconfig: Json) -> Iterator[str]:
    """Runs `isthmus dashboard`, and yields the address that it prints."""
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump(kubeconfig, file)
        file.flush()
        command = [binary, "--kubeconfig", file.name, "--context", kubeconfig["current-context"]]
        with subprocess.Popen([*command, "dashboard", "--no-browser", "--port=0"], stdout=subprocess.PIPE, text=True) as relay:
            try:
                address = relay.stdout.readline().strip() if relay.stdout else ""
                expect("the command prints an address", address[:7], "http://")
                yield address
            finally:
                relay.terminate()


def call(address: str, route: str, body: Json = None) -> Json:
    """Returns the answer to a route such as `GET mesh`, also if it is a refusal."""
    method, path = route.split()
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"{address}api/v1/{path}", data, {"content-type": "application/json"}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60) as answer:
            return json.load(answer)
    except urllib.error.HTTPError as refusal:
        return json.load(refusal)


def expect(what: str, found: object, wanted: object) -> None:
    if found != wanted:
        raise Failed(f"{what}: {found!r} instead of {wanted!r}")


def as_administrator(mesh: Mesh, address: str, pin: Json) -> None:
    name = json.loads(mesh.first.kubectl("auth", "whoami", "-o", "json"))["status"]["userInfo"]["username"]
    eventually("all clusters report", lambda: sum(one["reporting"] for one in call(address, "GET mesh")["clusters"]) == 3)
    operation = eventually("the pin starts", lambda: call(address, "POST operations", pin)["id"])
    eventually("it has the proven name", lambda: name in [one["by"] for one in call(address, "GET failover")["activities"]])
    expect("who cancels it", call(address, f"DELETE operations/{operation}").get("by"), name)
    for source in [f"curl@{mesh.first.name}", f"reviews@{mesh.second.name}"]:
        trace = call(address, "POST trace", {"from": f"{SHOP}/{source}", "to": f"{SHOP}/ratings", "path": "/ratings/0"})
        expect(f"the trace {trace}", trace.get("status"), 200)


def as_viewer(address: str, pin: Json) -> None:
    with urllib.request.urlopen(address, timeout=60) as page:
        expect("the page", (page.headers.get_content_type(), b"/proxy/" in page.read()), ("text/html", False))
    with urllib.request.urlopen(f"{address}api/v1/stream", timeout=60) as stream:
        expect("the stream has the headline", any(b'"headline"' in line for line in stream), True)
    session = call(address, "GET session")
    expect("the session", (session["user"], session["permissions"]["pin"]["allowed"]), (VIEWER, False))
    refusal = call(address, "POST operations", pin).get("error")
    expect("the refusal", refusal, f"{VIEWER} may not create dashboard/pin in the API group isthmus.dev")


def dashboard(mesh: Mesh) -> None:
    """the dashboard lets an administrator act under the proven name, a viewer only look, and others nothing"""
    cluster = mesh.first
    pin = {"kind": "pin", "cluster": cluster.name, "service": f"{SHOP}/ratings", "for_ms": 120_000}
    kubeconfig = json.loads(cluster.kubectl("config", "view", "--minify", "--flatten", "-o", "json"))
    with opened(mesh.isthmus.binary, kubeconfig) as address:
        as_administrator(mesh, address, pin)

    def status_in_pod(token: str) -> str:
        url = f"https://isthmus-control.{SYSTEM}.svc:15070/api/v1/mesh"
        options = ["-sk", "-o", "/dev/null", "-w", "%{http_code}", "-H", f"authorization: Bearer {token}"]
        return cluster.exec(SHOP, "deploy/curl", "curl", "curl", *options, url)

    token = cluster.kubectl("-n", SHOP, "create", "token", "default").strip()
    expect("without a login, and without a role", [status_in_pod("none"), status_in_pod(token)], ["401", "403"])
    cluster.kubectl("create", "clusterrolebinding", "dashboard-story", "--clusterrole=isthmus-dashboard-viewer", "--user", VIEWER)
    try:
        eventually("the role lets the token view", lambda: status_in_pod(token) == "200")
        version = {"apiVersion": "client.authentication.k8s.io/v1"}
        credential = json.dumps(version | {"kind": "ExecCredential", "status": {"token": token}})
        kubeconfig["users"][0]["user"] = {"exec": version | {"command": "echo", "args": [credential], "interactiveMode": "Never"}}
        with opened(mesh.isthmus.binary, kubeconfig) as address:
            as_viewer(address, pin)
    finally:
        cluster.kubectl("delete", "clusterrolebinding", "dashboard-story")
