"""A machine without Kubernetes joins the mesh from behind a router that masquerades. Both are network namespaces."""

import contextlib
import json
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import Failed, Skipped, eventually, run
from scenarios.kubernetes.kube import BED
from scenarios.kubernetes.mesh import SHOP, Mesh

IMAGE = "localhost/psql:1"
CALLERS = ["billing", "intruder"]
ROUTER = """
ip address add 10.200.250.1/16 dev wan
ip link set wan up
ip route add default via 10.200.255.254
ip link add lan type veth peer name eth0 netns "$0"
ip address add 192.168.77.1/24 dev lan
ip link set lan up
echo 1 >/proc/sys/net/ipv4/ip_forward
nft 'table ip nat { chain out { type nat hook postrouting priority 100; oifname wan masquerade random; }; }'
"""
ADDRESS = """
ip link set lo up
ip link set eth0 up
ip address flush dev eth0
ip address add "$0/24" dev eth0
ip route add default via 192.168.77.1
"""


class Machine:
    """A network namespace, and a directory for its state."""

    def __init__(self, pid: int, directory: Path, binary: str) -> None:
        self.enter = ["nsenter", f"--net=/proc/{pid}/ns/net"]
        self.state = directory / "isthmus"
        self.binary = binary

    def run(self, *command: object, text: str | None = None) -> str:
        return run([*self.enter, *command], text=text)

    def isthmus(self, *arguments: object, text: str | None = None) -> str:
        return self.run(self.binary, "--state-dir", self.state, *arguments, text=text)


def machine(mesh: Mesh) -> None:
    """a machine behind NAT joins; only the pod that a policy names calls its PostgreSQL, and its own calls fail over"""
    programs = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
    if not mesh.options.only:
        raise Skipped("needs --only machine, and the test bed")
    if not programs:
        raise Skipped("needs PostgreSQL")
    with contextlib.ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        office = Machine(stack.enter_context(behind_router()), directory, mesh.isthmus.binary)
        office.run("sh", "-ec", ADDRESS, "192.168.77.2")
        stack.enter_context(postgresql(office, programs))
        stack.enter_context(callers(mesh, programs, directory))
        stack.enter_context(membership(mesh, office))
        database(mesh, office)
        failover(mesh, office)
        office.run("sh", "-ec", ADDRESS, "192.168.77.3")
        eventually("the database answers at the machine's new address", lambda: query(mesh, "billing"))
        eventually("the machine finds no error", lambda: office.isthmus("check"))
        if roles(mesh)["office"] != "learner":
            raise Failed(f"the machine has taken a vote: {roles(mesh)}")
    eventually("the machine is ejected", lambda: "office" not in roles(mesh))


def roles(mesh: Mesh) -> dict[str, str]:
    return {row["cluster"]: row["role"] for row in mesh.isthmus.rows(mesh.first, "federation", "status")}


@contextlib.contextmanager
def namespace() -> Iterator[int]:
    """Yields a process in a new network namespace. The process ends when its input is closed."""
    with subprocess.Popen(["unshare", "--net", "cat"], stdin=subprocess.PIPE) as holder:
        eventually("the namespace exists", lambda: Path(f"/proc/{holder.pid}/comm").read_text() == "cat\n")
        yield holder.pid


@contextlib.contextmanager
def behind_router() -> Iterator[int]:
    with namespace() as router, namespace() as inner:
        link = f"ip link add office type veth peer name wan netns {router}; ip link set office master br0 up"
        run([BED / "exec", "fabric", "sh", "-ec", link])
        run(["nsenter", f"--net=/proc/{router}/ns/net", "sh", "-ec", ROUTER, inner])
        yield inner


@contextlib.contextmanager
def postgresql(office: Machine, programs: Path) -> Iterator[None]:
    """Runs the server as its own user, on 127.0.0.1 only."""
    with tempfile.TemporaryDirectory() as data:
        shutil.chown(data, "postgres")
        control = ["runuser", "-u", "postgres", "--", programs / "pg_ctl", "-D", data]
        office.run(*control, "initdb", "-o", "--no-sync --auth=trust")
        office.run(*control, "start", "-l", f"{data}/log", "-o", f"-k {data} -h 127.0.0.1")
        try:
            yield
        finally:
            office.run(*control, "stop", "-m", "immediate")


@contextlib.contextmanager
def callers(mesh: Mesh, programs: Path, directory: Path) -> Iterator[None]:
    """Runs a pod with psql for each caller, with a service account of the same name."""
    archive = directory / "psql.tar"
    run([BED / "image", IMAGE, archive, f"{programs}/psql:/bin/psql", "--shell"])
    run([BED / "load", archive])
    objects = []
    for name in CALLERS:
        common = {"apiVersion": "v1", "metadata": {"name": name, "namespace": SHOP}}
        container = {"name": "psql", "image": IMAGE, "command": ["sleep", "1000000"]}
        spec = {"serviceAccountName": name, "terminationGracePeriodSeconds": 1, "containers": [container]}
        objects += [{**common, "kind": "ServiceAccount"}, {**common, "kind": "Pod", "spec": spec}]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
    mesh.first.apply(manifest)
    try:
        mesh.first.kubectl("-n", SHOP, "wait", "--for=condition=Ready", "pod", *CALLERS, "--timeout=300s")
        yield
    finally:
        mesh.first.kubectl("delete", "-f", "-", text=manifest)


@contextlib.contextmanager
def membership(mesh: Mesh, office: Machine) -> Iterator[None]:
    token = mesh.isthmus(mesh.first, "token", "create", "--cluster", "office")
    began = time.monotonic()
    try:
        office.isthmus("host", "start", "--join", "-", text=token)
        office.isthmus("forward", "reports", f"9080:reviews.{SHOP}:9080")
        eventually("the first call", lambda: reviews(office), pause=0.1)
        print(f"   {time.monotonic() - began:.1f} s from the token to the first call")
        yield
    finally:
        if office.state.exists():
            office.isthmus("host", "leave", "--yes", "--force")


def query(mesh: Mesh, caller: str) -> bool:
    server = f"host=orders-db.{SHOP}.svc.clusterset.local user=postgres connect_timeout=5"
    return mesh.first.exec(SHOP, caller, "psql", "psql", server, "-Atc", "select 6 * 7").strip() == "42"


def is_refused(mesh: Mesh, caller: str) -> bool:
    """Returns true if the connection is closed. A timeout or an unknown name would not show that a policy applies."""
    try:
        query(mesh, caller)
    except Failed as failed:
        if not re.search("closed the connection|reset by peer", str(failed)):
            raise
        return True
    return False


def database(mesh: Mesh, office: Machine) -> None:
    office.isthmus("expose", "orders-db", "-n", SHOP, "--port", "5432", "--export")
    eventually("all pods call the database", lambda: all(query(mesh, caller) for caller in CALLERS))
    source = {"principals": [f"{mesh.first.name}.mesh.local/ns/{SHOP}/sa/billing"]}
    policy = {
        "apiVersion": "security.istio.io/v1",
        "kind": "AuthorizationPolicy",
        "metadata": {"name": "orders-db", "namespace": SHOP},
        "spec": {"selector": {"matchLabels": {"app": "orders-db"}}, "rules": [{"from": [{"source": source}]}]},
    }
    (office.state / "clusters/office/config/policy.yaml").write_text(json.dumps(policy))
    eventually("only the named pod calls it", lambda: is_refused(mesh, "intruder") and query(mesh, "billing"))


def reviews(office: Machine) -> str:
    return office.run("curl", "-fsS", "-m", 5, "--noproxy", "*", "http://127.0.0.1:9080/reviews/0")


def failover(mesh: Mesh, office: Machine) -> None:
    """Ends the pods of the cluster that has answered. No call may fail meanwhile."""
    answer = reviews(office)
    serving = next(name for pod, name in mesh.owners().items() if pod.startswith("reviews") and pod in answer)
    cluster = next(cluster for cluster in mesh.clusters if cluster.name == serving)
    deployments = cluster.get("-n", SHOP, "deployments")["items"]
    replicas = {it["metadata"]["name"]: it["spec"]["replicas"] for it in deployments if "reviews" in it["metadata"]["name"]}
    cluster.scale(SHOP, 0, "deployment", *replicas)
    try:
        deadline = time.monotonic() + 180
        while cluster.pods(SHOP, "app=reviews"):
            if time.monotonic() > deadline:
                raise Failed(f"the pods of reviews in {serving} do not end")
            reviews(office)
        reviews(office)
    finally:
        for name, count in replicas.items():
            cluster.scale(SHOP, count, "deployment", name)
