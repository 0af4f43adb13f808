"""Connections between two clusters stay open while all gateways of both clusters are replaced."""

from scenarios.harness import ROOT, Failed, eventually
from scenarios.kubernetes.mesh import SYSTEM, Mesh
from scenarios.kubernetes.stories import node_setup
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, AmbientNamespace, ambient_namespace
from scenarios.kubernetes.stories.ambient_streams import open_streams
from scenarios.kubernetes.stories.clusterset_setup import export, host, service_of
from scenarios.kubernetes.stories.database_image import database_pod, load_image

DOWNLOAD = ROOT / "scenarios/databases/programs/download.py"
GATEWAYS = "deployment/isthmus-gateway"
PORTS = [{"name": "tcp-postgresql", "port": 5432}, {"name": "http-download", "port": 8000}]


def gateway_rollout_sidecars(mesh: Mesh) -> None:
    """with sidecars, pgbench, a gRPC stream and a checksummed download run through a rollout of all gateways"""
    story(mesh, {"istio-injection": "enabled"})


def gateway_rollout_ambient(mesh: Mesh) -> None:
    """in ambient mode, pgbench, a gRPC stream and a checksummed download run through a rollout of all gateways"""
    story(mesh, AMBIENT)


def story(mesh: Mesh, labels: dict[str, str]) -> None:
    mesh.need_ambient()
    load_image()
    with (
        ambient_namespace(mesh, "moves", mesh.second, labels) as remote,
        ambient_namespace(mesh, "moves", mesh.first, labels) as own,
    ):
        start_pods(own, remote)
        start_clients(own)
        with open_streams(own, "to another cluster", host=host(own, "echo")) as streams:
            replace_gateways(mesh)
            streams.expect_open("after the rollout")
        remote.shell("touch stop", "db")
        # pgbench ends its run and reports when the alarm of its time limit arrives.
        own.shell("kill -ALRM $(cat pgbench.pid) || true")
        for name in ["pgbench", "download"]:
            with own.check(name):
                expect_success(own, name)


def start_pods(own: AmbientNamespace, remote: AmbientNamespace) -> None:
    program = [{"name": "DOWNLOAD", "value": DOWNLOAD.read_text()}]
    server = database_pod(remote.server_node, "db", ["python3", "-c", DOWNLOAD.read_text()])
    echo = [*node_setup.strict_service(), export("echo"), remote.server_node.server(remote)]
    remote.start(*echo, service_of("db", ports=PORTS), export("db"), server)
    own.start(database_pod(own.client_node, "client", ["sleep", "1000000"], env=program))
    settings = "listen_addresses='*'\nunix_socket_directories=''\nfsync=off"
    remote.shell("initdb -D data -U postgres --no-sync && echo 'host all all all trust' >data/pg_hba.conf", "db")
    remote.shell(f'echo "{settings}" >>data/postgresql.conf && pg_ctl -D data -l postgres.log start', "db")


def start_clients(own: AmbientNamespace) -> None:
    """Neither client reconnects, so a broken connection shows in its exit status."""
    pgbench = f"pgbench -h {host(own, 'db')} -U postgres"
    eventually("pgbench has its tables", lambda: own.shell(f"{pgbench} -i -I dtGp postgres 2>&1"), 90)
    commands = {"pgbench": f"{pgbench} -c 8 -R 20 -P 1 -T 900 postgres", "download": f'python3 -c "$DOWNLOAD" {host(own, "db")}'}
    for name, command in commands.items():
        own.shell(f"({command} & echo $! >{name}.pid; wait $!; echo $? >{name}.status) >{name}.log 2>&1 &")
    eventually("both clients run", lambda: own.shell("test -e began && grep progress pgbench.log"), 60)


def replace_gateways(mesh: Mesh) -> None:
    old = []
    for cluster in [mesh.first, mesh.second]:
        labels = cluster.get("-n", SYSTEM, GATEWAYS)["spec"]["selector"]["matchLabels"]
        pods = cluster.pods(SYSTEM, ",".join(f"{key}={value}" for key, value in labels.items()))
        old.append((cluster, [pod["metadata"]["name"] for pod in pods]))
        cluster.kubectl("-n", SYSTEM, "rollout", "restart", GATEWAYS)
    for cluster, names in old:
        cluster.wait_rollout(SYSTEM, GATEWAYS)
        eventually(
            "the old gateways are gone", lambda: not cluster.kubectl("-n", SYSTEM, "get", "pods", *names, "--ignore-not-found")
        )


def expect_success(own: AmbientNamespace, name: str) -> None:
    status = eventually(f"{name} ends", lambda: own.shell(f"cat {name}.status").strip(), 60)
    report = own.shell(f"sed '/^progress/d' {name}.log")
    if status != "0":
        raise Failed(f"{name} has ended with status {status}: {report}")
    print(report, flush=True)
