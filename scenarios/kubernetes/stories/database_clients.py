"""Clients of real servers find the survivor when a member stops. Each of two clusters has one pod with all the servers."""

from scenarios.harness import ROOT, eventually
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, AmbientNamespace, ambient_namespace
from scenarios.kubernetes.stories.clusterset_setup import export, host, service_of
from scenarios.kubernetes.stories.database_image import database_pod, load_image
from scenarios.kubernetes.stories.workload_namespace import manifest

NATS_CLIENT = ROOT / "scenarios/databases/programs/nats_client.py"
# As in many charts, the ports of NATS declare no protocol.
PORTS = {"tcp-postgresql": 5432, "tcp-redis": 6379, "tcp-sentinel": 26379, "cluster": 6222}
IDLE = ["sleep", "1000000"]
START_POSTGRES = "pg_ctl -D data -l postgres.log start"


def database_clients_sidecars(mesh: Mesh) -> None:
    """with sidecars, libpq skips a stopped host, Sentinel replaces a Redis, and the clients of NATS change their server"""
    story(mesh, {"istio-injection": "enabled"})


def database_clients_ambient(mesh: Mesh) -> None:
    """in ambient mode, libpq skips a stopped host, Sentinel replaces a Redis, and the clients of NATS change their server"""
    story(mesh, AMBIENT)


def story(mesh: Mesh, labels: dict[str, str]) -> None:
    mesh.need_ambient()
    load_image()
    with (
        ambient_namespace(mesh, "clients", mesh.last, labels) as second,
        ambient_namespace(mesh, "clients", mesh.first, labels) as first,
    ):
        for side in [first, second]:
            create_pods(side)
        for side in [first, second]:
            side.kubectl("wait", "--for=condition=Ready", "pods", "--all", "--timeout=120s")
        for step in [nats, sentinel, host_list]:
            with first.check(step.__name__):
                step(first, second)


def create_pods(own: AmbientNamespace) -> None:
    probe = {
        "exec": {"command": ["sh", "-c", "! test -e unready"]},
        "periodSeconds": 2,
        "timeoutSeconds": 10,
        "failureThreshold": 1,
    }
    server = database_pod(own.server_node, "db", IDLE, readinessProbe=probe)
    server["spec"] |= {"hostname": "db", "subdomain": "db"}
    ports = [{"name": name, "port": port} for name, port in PORTS.items()]
    members = service_of("db", ports=ports, clusterIP="None", publishNotReadyAddresses=True)
    bus = manifest("v1", "Service", "nats", {"selector": {"app": "db"}, "ports": [{"name": "client", "port": 4222}]})
    client = database_pod(own.client_node, "client", IDLE, env=[{"name": "PROGRAM", "value": NATS_CLIENT.read_text()}])
    own.apply(members, export("db"), bus, export("nats"), server, client)


def member(own: AmbientNamespace) -> str:
    return host(own, f"db.{own.cluster.name}.db")


def nats(first: AmbientNamespace, second: AmbientNamespace) -> None:
    def expect_messages() -> None:
        for side in [first, second]:
            recent = ": >heard; sleep 1; sort -u heard"
            clusters = sorted([first.cluster.name, second.cluster.name])
            eventually(f"{side.cluster.name} hears both clusters", lambda: side.shell(recent).split() == clusters, 60)

    for own, other in [(first, second), (second, first)]:
        routes = f"--cluster nats://0.0.0.0:6222 --cluster_advertise {member(own)}:6222 --routes nats://{member(other)}:6222"
        own.shell(f"nats-server -P nats.pid --cluster_name bus {routes} >nats.log 2>&1 &", "db")
    for own in [first, second]:
        eventually("the server is ready", lambda: own.shell("grep 'Server is ready' nats.log", "db"), 60)
        own.shell(f'ISTHMUS_CLUSTER={own.cluster.name} python3 -c "$PROGRAM" {host(own, "nats")} >>heard 2>errors &')
    expect_messages()
    # The pod stays ready, so only the retry of a refused connection helps its client.
    first.shell("kill -9 $(cat nats.pid)", "db")
    expect_messages()


def sentinel(first: AmbientNamespace, second: AmbientNamespace) -> None:
    def ask(own: AmbientNamespace, line: str) -> str:
        return first.shell(f"redis-cli -h {member(own)} {line}").strip()

    options = "--daemonize yes --protected-mode no --repl-diskless-sync-delay 0 --pidfile redis.pid"
    for own, role in [(first, ""), (second, f"--replicaof {member(first)} 6379")]:
        own.shell(f"redis-server {options} --replica-announce-ip {member(own)} {role}", "db")
    eventually("the primary takes a write", lambda: ask(first, "set orders 42") == "OK", 60)
    eventually("the replica has the write", lambda: ask(second, "get orders") == "42", 60)
    for own in [first, second]:
        settings = ["resolve-hostnames yes", "announce-hostnames yes", f"announce-ip {member(own)}"]
        settings += [f"monitor shop {member(first)} 6379 2", "down-after-milliseconds shop 3000", "failover-timeout shop 5000"]
        text = "".join(f"sentinel {line}\n" for line in settings)
        own.shell(
            f"echo '{text}' >sentinel.conf; redis-server sentinel.conf --sentinel --daemonize yes --logfile sentinel.log", "db"
        )
    for own in [first, second]:
        eventually("the Sentinel knows all", lambda: "slaves=1,sentinels=2" in ask(own, "-p 26379 info sentinel"), 60)
    first.shell("kill -9 $(cat redis.pid)", "db")
    eventually(
        "the replica is promoted", lambda: member(second) in ask(first, "-p 26379 sentinel get-master-addr-by-name shop"), 90
    )
    eventually("the new primary takes a write", lambda: ask(second, "incr orders") == "43", 30)


def host_list(first: AmbientNamespace, second: AmbientNamespace) -> None:
    def expect_server(own: AmbientNamespace, pod: str, preferred: str, server: AmbientNamespace) -> None:
        query = f"psql -h {preferred},{member(second)} -U postgres -XAtc 'show cluster_name' 2>&1"
        script = f"for attempt in 1 2 3 4 5; do {query}; done; true"
        what = f"{pod} of {own.cluster.name} reaches {server.cluster.name} with {preferred} first in its list"
        first.expect(what, lambda: own.shell(script, pod).splitlines(), [server.cluster.name] * 5)

    for own in [first, second]:
        settings = f"listen_addresses='*'\nunix_socket_directories=''\ncluster_name='{own.cluster.name}'"
        own.shell("initdb -D data -U postgres --no-sync && echo 'host all all all trust' >data/pg_hba.conf", "db")
        own.shell(f'echo "{settings}" >>data/postgresql.conf && {START_POSTGRES}', "db")
    cached = second.shell(f"python3 -c 'import socket; print(socket.gethostbyname(\"{member(first)}\"))'").strip()
    clients = [
        (second, "client", member(first)),
        (second, "db", cached),
        (first, "client", member(first)),
        (first, "client", "db.db"),
    ]
    for client in clients:
        expect_server(*client, first)
    first.shell("pg_ctl -D data stop -m immediate && touch unready", "db")
    # A pod that is known to be down refuses even the first connection.
    first.kubectl("wait", "--for=condition=Ready=false", "pod/db", "--timeout=60s")
    first.expect("no connection is reset", lambda: "refused" in second.shell(f"sleep 6; psql -h {cached} 2>&1; true"), True, 0)
    for client in clients:
        expect_server(*client, second)
    # The first process of the pod leaves the old server a zombie, whose lock would keep the new server from starting.
    first.shell(f"rm -f unready data/postmaster.pid && {START_POSTGRES}", "db")
    for client in clients:
        expect_server(*client, first)
