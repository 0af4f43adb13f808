"""Programs of others run across the clusters: etcd as the guide shows it, and the conformance suite of the MCS API."""

import json
import time

from scenarios.harness import ROOT, Failed, eventually, run
from scenarios.kubernetes.guide import Step, contexts, steps
from scenarios.kubernetes.kube import Cluster
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import clusterset_setup as setup
from scenarios.kubernetes.stories.faults import require_fault_command
from scenarios.kubernetes.stories.workload_namespace import Namespace

GUIDE = ROOT / "docs/traffic/databases.md"
# The namespace of the guide.
DATABASES = "databases"
WRITES = 10
SUITE = ROOT / "scenarios/kubernetes/testbed/mcs/run"
# The runner stops the suite after 40 minutes, and may have to build it first.
SUITE_SECONDS = 3600


def run_step(step: Step, environment: dict[str, str]) -> None:
    output = run(["bash", "-e", "-o", "pipefail", "-c", step.commands], environment=environment)
    if step.output is not None and output != step.output:
        raise Failed(f"these commands of {GUIDE.name}:\n{step.commands}print:\n{output}and not:\n{step.output}")


def etcd(mesh: Mesh) -> None:
    """the guide runs as typed: one etcd in three clusters takes writes while a cluster is cut off, whose member then catches up"""
    mesh.need_clusterset()
    require_fault_command(mesh)
    *guide, clean_up = steps(GUIDE.read_text().partition("## Run etcd in three clusters")[2])
    everywhere = [Namespace(mesh, DATABASES, cluster) for cluster in mesh.clusters]
    setup.in_parallel(Namespace.delete, everywhere)
    for cluster in mesh.clusters:
        delete_volume(mesh, cluster)
        create_volume(mesh, cluster)
    with contexts(mesh) as environment:
        try:
            for step in guide:
                run_step(step, environment)
            mesh.third.wait_rollout(SYSTEM, "deployment/isthmus-gateway")
            setup.wait_until_alive(mesh)
            cut_off_leader(mesh)
        except Exception:
            for own in everywhere:
                own.dump()
                setup.dump_imports(own)
            # The guide may have stopped these gateways, and the next run needs them.
            mesh.third.scale(SYSTEM, 2, "deployment/isthmus-gateway")
            raise
        run_step(clean_up, environment)
    for cluster in mesh.clusters:
        delete_volume(mesh, cluster)
    setup.wait_until_alive(mesh)


def create_volume(mesh: Mesh, cluster: Cluster) -> None:
    """Creates what a default storage class would, in clusters that have none."""
    if not mesh.options.volumes:
        return
    # Each run has a new directory, because a member with the data of an earlier run would not bootstrap.
    path = mesh.options.volumes / f"etcd-{cluster.name}-{time.time_ns()}"
    spec = {
        "capacity": {"storage": "1Gi"},
        "accessModes": ["ReadWriteOnce"],
        "claimRef": {"namespace": DATABASES, "name": "data-etcd-0"},
        "hostPath": {"path": str(path), "type": "DirectoryOrCreate"},
    }
    cluster.apply(json.dumps({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "guide-etcd"}, "spec": spec}))


def delete_volume(mesh: Mesh, cluster: Cluster) -> None:
    if mesh.options.volumes:
        cluster.kubectl("delete", "persistentvolume/guide-etcd", "--ignore-not-found")


def etcdctl(cluster: Cluster, *arguments: str) -> str:
    return cluster.exec(DATABASES, "etcd-0", "etcd", "etcdctl", *arguments)


def is_leader(cluster: Cluster) -> bool:
    status = json.loads(etcdctl(cluster, "endpoint", "status", "-w", "json"))[0]["Status"]
    return bool(status["header"]["member_id"] == status["leader"])


def cut_off_leader(mesh: Mesh) -> None:
    """In the guide the gateways drain. Here the network fails without notice, and takes the leader with it."""
    leader = eventually("etcd has a leader", lambda: [cluster for cluster in mesh.clusters if is_leader(cluster)])[0]
    others = [cluster for cluster in mesh.clusters if cluster is not leader]
    keys = [f"cut/{number}" for number in range(WRITES)]

    def stored(*options: str) -> list[str]:
        return sorted(etcdctl(leader, "get", "cut/", "--prefix", "--keys-only", *options).split())

    with setup.fault(mesh, leader, ["cut"], ["heal"]):
        cut = time.monotonic()
        eventually(f"a write succeeds without {leader.name}", lambda: etcdctl(others[0], "put", "elected", "yes"), setup.SECONDS)
        print(f"   a write succeeds {time.monotonic() - cut:.1f} s after {leader.name} is cut off with the leader", flush=True)
        for number, key in enumerate(keys):
            etcdctl(others[number % len(others)], "put", key, "written")
        if found := stored("--consistency=s"):
            raise Failed(f"the member in {leader.name} has {found}, so the fault has not cut it off")
    healed = time.monotonic()
    setup.wait_for(f"the member in {leader.name} catches up", stored, sorted(keys), seconds=180)
    print(f"   its member has all {WRITES} writes {time.monotonic() - healed:.1f} s after the network is back", flush=True)


def conformance(mesh: Mesh) -> None:
    """the conformance suite of the Multi-Cluster Services API passes all its specs"""
    setup.turn_on(mesh)
    with contexts(mesh) as environment:
        names = [cluster.name for cluster in mesh.clusters]
        # The runner lists the failed specs last, so they are in the part of its output that a failure shows.
        output = run([SUITE, "--contexts", *names], environment=environment, timeout=SUITE_SECONDS)
    for line in output.splitlines():
        if not line.startswith("passed "):
            print(f"   {line}", flush=True)
