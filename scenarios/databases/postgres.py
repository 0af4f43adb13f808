"""PostgreSQL changes its primary: as the guide shows it, under load, and with Patroni."""

import itertools
import json
import os
import time

from scenarios.databases.objects import PROGRAMS, PYTHON, member, members, single_active
from scenarios.harness import (
    CLUSTERS,
    DOMAIN,
    EAST,
    EUROPE,
    ROOT,
    WEST,
    Failed,
    Json,
    Program,
    ProgramMesh,
    eventually,
    require,
    run,
)
from scenarios.kubernetes.guide import Guide, run_commands, steps

EXAMPLE = ROOT / "deploy/examples/databases/postgres"
SERVICE = f"pg.{DOMAIN}"
# The rows that each writer inserts at a primary before the story goes on.
ROWS = 300


def guide(mesh: ProgramMesh) -> None:
    """the commands of the guide run as typed, and print what it shows"""
    require("pg_config", "psql")
    page = Guide("traffic/databases.md", mesh.environment)
    page.check_excerpts(EXAMPLE.parent)
    for step in steps(page.sections["Switch PostgreSQL over"]):
        run_commands(step, mesh.environment)


def under_load(mesh: ProgramMesh) -> None:
    """a planned switchover with asynchronous replication loses no acknowledged write"""
    require("pg_config", "psql")
    mesh.up("--file", EXAMPLE / "mesh.yaml")
    writers = start_writers(mesh)
    times = mesh.folder / "promotion"
    note_time = f"date +%s.%N >>{times}"
    promote = f"{note_time} && isthmus run --cluster {WEST} -- {EXAMPLE}/promote {EAST} {WEST} && {note_time}"
    mesh.isthmus("switchover", "pg.default", "--to", WEST, "--promote", promote)
    expect_writes(mesh, writers, WEST)
    expect_no_loss(mesh, writers)
    began, ended = map(float, times.read_text().split())
    pause = max(map(longest_pause, writers))
    print(f"   writes pause for {pause:.2f} s, of which {pause - (ended - began):.2f} s are outside the promotion")


def patroni(mesh: ProgramMesh) -> None:
    """writers follow a switchover of Patroni, and its failover after a crash, and no acknowledged write is lost"""
    require("pg_config", "psql", "patroni", "etcd")
    _, west, writers = start_patroni_pair(mesh, single_active("pg", "FollowReadiness"))
    patronictl(mesh, "switchover", "--candidate", WEST, "--force")
    expect_writes(mesh, writers, WEST)
    await_standby(mesh, EAST)
    west.kill()
    expect_writes(mesh, writers, EAST)
    expect_no_loss(mesh, writers)


def patroni_loses_cluster(mesh: ProgramMesh) -> None:
    """writers follow Patroni without a command when the cluster of the primary is lost"""
    require("pg_config", "psql", "patroni", "etcd")
    policy = single_active("pg", "FollowReadiness")
    policy["metadata"]["annotations"] = {"isthmus.dev/manager-fences": "true"}
    east, _, writers = start_patroni_pair(mesh, policy)
    survivors = writers[1:]
    mesh.isthmus("cluster", "kill", EAST)
    east.kill()
    log = f"pg-{WEST}-*.err"

    def is_promoted() -> bool:
        return any("promoted self to leader" in file.read_text() for file in mesh.folder.glob(log))

    eventually(f"Patroni promotes {WEST}", is_promoted, pause=0.05)
    promoted = time.monotonic()
    written = [len(writer.lines()) for writer in survivors]
    eventually(
        "all write again", lambda: all(len(one.lines()) > rows for one, rows in zip(survivors, written, strict=True)), pause=0.05
    )
    print(f"   clients write again {time.monotonic() - promoted:.1f} s after the promotion")
    expect_writes(mesh, survivors, WEST)
    expect_no_loss(mesh, writers)


def start_patroni_pair(mesh: ProgramMesh, policy: Json) -> tuple[Program, Program, list[Program]]:
    """Returns the primary in us-east, its synchronous standby in us-west, and the writers."""
    mesh.start_clusters(members("pg", 5432, 8008))
    mesh.write_objects(CLUSTERS, "policy", [policy])
    urls = ["--listen-client-urls=http://0.0.0.0:2379", f"--advertise-client-urls=http://etcd.{DOMAIN}:2379"]
    mesh.start(EUROPE, "etcd", ["etcd", *urls], [2379])
    # Patroni crashes if it reaches etcd before that has settled its version.
    version = f"http://etcd.{DOMAIN}:2379/version"
    eventually("etcd has a version", lambda: "not_decided" not in mesh.call(EUROPE, "curl", "-fsS", version))
    east = start_patroni(mesh, EAST)
    writers = start_writers(mesh)
    west = start_patroni(mesh, WEST)
    await_standby(mesh, WEST)
    return east, west, writers


def patronictl(mesh: ProgramMesh, *arguments: str) -> str:
    return mesh.call(EUROPE, "patronictl", "-c", mesh.folder / f"patroni-{EAST}.yaml", *arguments)


def await_standby(mesh: ProgramMesh, cluster: str) -> None:
    eventually(f"{cluster} is a synchronous standby", lambda: "Sync Standby" in patronictl(mesh, "list"), pause=2)


def start_patroni(mesh: ProgramMesh, cluster: str) -> Program:
    config = {
        "scope": "pg",
        "name": cluster,
        "etcd3": {"hosts": f"etcd.{DOMAIN}:2379", "use_proxies": True},
        "restapi": {"listen": "0.0.0.0:8008", "connect_address": f"{member('pg', cluster)}:8008"},
        "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 2, "retry_timeout": 5, "synchronous_mode": True}},
        "postgresql": {
            "listen": "0.0.0.0:5432",
            "connect_address": f"{member('pg', cluster)}:5432",
            "bin_dir": run(["pg_config", "--bindir"]).strip(),
            "data_dir": str(mesh.folder / f"postgres-{cluster}"),
            "pgpass": str(mesh.folder / f"pgpass-{cluster}"),
            "pg_hba": ["host all,replication all all trust"],
            "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
            "parameters": {"unix_socket_directories": ""},
            "basebackup": ["no-sync", {"checkpoint": "fast"}],
        },
        # By default, Patroni would arm the watchdog of this machine.
        "watchdog": {"mode": "off"},
    }
    file = mesh.write(f"patroni-{cluster}.yaml", json.dumps(config))
    # PostgreSQL refuses to run as root.
    user = ["unshare", "--map-user=65534"] if os.getuid() == 0 else []
    return mesh.start(cluster, "pg", [PYTHON, PROGRAMS / "primary_port.py", *user, "patroni", file], [8009, 5432])


def sql(mesh: ProgramMesh, host: str, statement: str) -> str:
    return mesh.call(EUROPE, "psql", "-h", host, "-U", "postgres", "-XAtc", statement)


def start_writers(mesh: ProgramMesh) -> list[Program]:
    eventually("the primary answers", lambda: sql(mesh, SERVICE, "create table if not exists writes (key text)"))
    writers = [mesh.start(cluster, "writer", [PYTHON, PROGRAMS / "inserts.py", SERVICE]) for cluster in CLUSTERS]
    expect_writes(mesh, writers, EAST)
    return writers


def expect_writes(mesh: ProgramMesh, writers: list[Program], cluster: str) -> None:
    address = eventually(f"{cluster} answers", lambda: sql(mesh, member("pg", cluster), "select inet_server_addr()"))
    for writer in writers:
        what = f"{writer.output.stem} writes in {cluster}"
        eventually(what, lambda: [line.split()[1] for line in writer.lines()[-ROWS:]] == [address] * ROWS)


def expect_no_loss(mesh: ProgramMesh, writers: list[Program]) -> None:
    acknowledged = {line.split()[0] for writer in writers for line in writer.lines()}
    if lost := acknowledged - set(sql(mesh, SERVICE, "select key from writes").split()):
        raise Failed(f"{len(lost)} of {len(acknowledged)} acknowledged writes are lost")
    print(f"   the primary has all {len(acknowledged)} acknowledged writes")


def longest_pause(writer: Program) -> float:
    times = [float(line.split()[2]) for line in writer.lines()]
    return max(later - earlier for earlier, later in itertools.pairwise(times))
