"""PostgreSQL under Patroni changes its cluster while clients in both clusters write.

Two single-active Services lead to the same servers: `isthmus switchover` moves `manual`, and `primary` follows readiness."""

import json

from scenarios.harness import ROOT, Failed, Json, eventually, run
from scenarios.kubernetes.guide import contexts
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.ambient_setup import AMBIENT, AmbientNamespace, ambient_namespace, outside, unused_name
from scenarios.kubernetes.stories.clusterset_setup import export, host
from scenarios.kubernetes.stories.database_image import database_pod, load_image
from scenarios.kubernetes.stories.workload_namespace import WITHOUT_SIDECAR, manifest

MODES = {"manual": "Manual", "primary": "FollowReadiness"}
INSERTS = ROOT / "scenarios/databases/programs/inserts.py"
IDLE = ["sleep", "1000000"]


def patroni_sidecars(mesh: Mesh) -> None:
    """with sidecars, PostgreSQL under Patroni is switched over, loses no write, and its standby refuses writers"""
    story(mesh, {"istio-injection": "enabled"})


def patroni_ambient(mesh: Mesh) -> None:
    """in ambient mode, PostgreSQL under Patroni is switched over, loses no write, and its standby refuses writers"""
    story(mesh, AMBIENT)


def story(mesh: Mesh, labels: dict[str, str]) -> None:
    mesh.need_ambient()
    load_image()
    namespace = unused_name("patroni")
    with (
        ambient_namespace(mesh, namespace, mesh.last, labels) as new,
        ambient_namespace(mesh, namespace, mesh.first, labels) as old,
    ):
        sides = [old, new]
        urls = ["--listen-client-urls=http://0.0.0.0:2379", f"--advertise-client-urls=http://{host(old, 'etcd')}:2379"]
        old.start(*exported("etcd", "etcd", [2379]), database_pod(old.server_node, "etcd", ["etcd", *urls]))
        start(old)
        eventually("the primary answers", lambda: sql(old, host(old, "primary"), "create table if not exists writes (key text)"))
        start(new)
        eventually("the standby is synchronous", lambda: "Sync Standby" in old.shell("patronictl -c config list", "pg"), pause=2)
        expect_fence(old, new)
        for side in sides:
            for name in MODES:
                side.shell(f'python3 -c "$INSERTS" {host(side, name)} >{name}.rows 2>{name}.errors &')
        expect_writes(sides, old)
        switch_over(old, new)
        expect_writes(sides, new)
        expect_no_loss(sides)
        expect_fence(new, old)


def exported(name: str, app: str, ports: list[int], **spec: Json) -> list[Json]:
    listed = [{"name": f"tcp-{port}", "port": port} for port in ports]
    return [manifest("v1", "Service", name, {"selector": {"app": app}, "ports": listed, **spec}), export(name)]


def start(own: AmbientNamespace) -> None:
    """Starts a member, a client in the mesh, and the client `plain` outside it."""
    for name, mode in MODES.items():
        spec = {"services": {"names": [name]}, "singleActive": {"initialCluster": own.mesh.first.name, "mode": mode}}
        policy = manifest("isthmus.dev/v1alpha1", "FailoverPolicy", name, spec)
        own.apply(policy, *exported(name, "pg", [5432], publishNotReadyAddresses=mode == "Manual"))
    own.apply(*exported("members", "pg", [5432, 8008], clusterIP="None", publishNotReadyAddresses=True), member(own))
    plain = outside(database_pod(own.client_node, "plain", IDLE))
    plain["metadata"]["labels"] |= WITHOUT_SIDECAR
    own.start(plain, database_pod(own.client_node, "client", IDLE, env=[{"name": "INSERTS", "value": INSERTS.read_text()}]))


def member(own: AmbientNamespace) -> Json:
    name = host(own, f"pg.{own.cluster.name}.members")
    config = {
        "scope": "pg",
        "name": own.cluster.name,
        "etcd3": {"hosts": f"{host(own, 'etcd')}:2379", "use_proxies": True},
        "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{name}:8008"},
        "bootstrap": {"dcs": {"ttl": 60, "loop_wait": 2, "retry_timeout": 20, "synchronous_mode": True}},
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": f"{name}:5432",
            "data_dir": "/tmp/data",
            "pgpass": "/tmp/pgpass",
            "pg_hba": ["host all,replication all all trust"],
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            "parameters": {"unix_socket_directories": ""},
            "basebackup": ["no-sync", {"checkpoint": "fast"}],
        },
        "watchdog": {"mode": "off"},
    }
    probe = {"httpGet": {"path": "/primary", "port": 8008}, "periodSeconds": 1, "timeoutSeconds": 5}
    command = ["sh", "-c", 'echo "$0" >config && exec patroni config', json.dumps(config)]
    pod = database_pod(own.server_node, "pg", command, readinessProbe=probe)
    pod["spec"] |= {"hostname": "pg", "subdomain": "members"}
    return pod


def sql(own: AmbientNamespace, server: str, statement: str, client: str = "client") -> str:
    return own.shell(f"PGCONNECT_TIMEOUT=10 psql -h {server} -U postgres -XAtc '{statement}'", client).strip()


def switch_over(old: AmbientNamespace, new: AmbientNamespace) -> None:
    to = new.cluster.name
    patroni = f"kubectl --context {to} -n {new.name} exec pg -c app -- patronictl -c config switchover --candidate {to} --force"
    command = [old.mesh.isthmus.binary, "switchover", f"manual.{old.name}", "--to", to, "--promote", patroni]
    with contexts(old.mesh) as environment:
        run([*command, "--context", old.cluster.name, "--context", to], environment=environment)


def expect_fence(active: AmbientNamespace, standby: AmbientNamespace) -> None:
    def answers(own: AmbientNamespace, server: str, client: str) -> bool:
        return own.shell(f"pg_isready -q -t 10 -h {server}; echo $?", client).strip() == "0"

    active.expect("a client without a proxy reaches the primary", lambda: answers(active, "manual", "plain"), True)
    active.expect("the standby answers at its address", lambda: answers(standby, standby.address("pg"), "client"), True)
    for client in ["plain", "client"]:
        active.expect(f"the standby refuses {client} at its Service", lambda: answers(standby, "manual", client), False, 0)


def expect_writes(sides: list[AmbientNamespace], active: AmbientNamespace) -> None:
    def servers(own: AmbientNamespace) -> list[str]:
        return own.shell("tail -q -n 50 *.rows | awk '{print $2}'").split()

    wanted = [active.address("pg")] * 50 * len(MODES)
    for side in sides:
        eventually(f"{side.cluster.name} writes in {active.cluster.name}", lambda: servers(side) == wanted, 90, pause=1)


def expect_no_loss(sides: list[AmbientNamespace]) -> None:
    acknowledged = {key for side in sides for key in side.shell("awk 'NF == 3 {print $1}' *.rows").split()}
    if lost := acknowledged - set(sql(sides[0], host(sides[0], "primary"), "select key from writes").split()):
        raise Failed(f"{len(lost)} of {len(acknowledged)} acknowledged writes are lost")
    print(f"   the primary has all {len(acknowledged)} acknowledged writes")
