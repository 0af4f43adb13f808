"""Switches a service from cluster to cluster while processes are killed and links are cut."""

import json
import os
import random
import time
from concurrent.futures import ThreadPoolExecutor

from scenarios.databases.objects import PROGRAMS, PYTHON, single_active
from scenarios.harness import CLUSTERS, DOMAIN, EAST, EUROPE, WEST, Failed, Program, ProgramMesh, Skipped, eventually

SWITCHOVERS = 50
LEDGER = [PYTHON, str(PROGRAMS / "ledger.py")]
WRITER = [*LEDGER, "write", f"ledger.{DOMAIN}"]


def switchovers(mesh: ProgramMesh) -> None:
    """in 50 switchovers among kills and cuts, none forced, only the promoted cluster acknowledges writes"""
    writers = start(mesh, "Manual")
    active = EAST
    for number in range(1, SWITCHOVERS + 1):
        active = random.choice([cluster for cluster in CLUSTERS if cluster != active])
        fault, repair = random_fault()
        print(f"   {number}: to {active}, with {fault}", flush=True)
        with ThreadPoolExecutor(1) as pool:
            injecting = pool.submit(inject, mesh, fault, repair, random.uniform(0, 1), random.uniform(0.5, 6))
            # Half of the faults begin before the command. A command that a fault has ended is resumed.
            time.sleep(0.5)
            eventually(f"the switchover to {active}", lambda: switch(mesh, active))
            injecting.result()
        expect_writes(writers, active)


def lost_cluster(mesh: ProgramMesh) -> None:
    """a switchover is forced without a quorum, and the new cluster asks for it again after all its processes have restarted"""
    writers = start(mesh, "Manual")
    for cluster in [EAST, EUROPE]:
        mesh.isthmus("cluster", "kill", cluster)
    expect_problem(mesh, "noActiveCluster")
    switch(mesh, WEST, "--force")
    mesh.isthmus("cluster", "kill", WEST)
    mesh.isthmus("cluster", "start", WEST)
    mesh.isthmus("cluster", "kill", WEST, "--only", "federation")
    eventually("us-west asks for a command", lambda: f"--to {WEST} --force" in mesh.isthmus("switchover", "ledger.default"))
    switch(mesh, WEST, "--force")
    expect_writes([mesh.start(WEST, "late", WRITER)], WEST)
    for cluster in [WEST, EUROPE, EAST]:
        mesh.isthmus("cluster", "start", cluster)
    expect_writes(writers, WEST)


def two_primaries(mesh: ProgramMesh) -> None:
    """while several clusters are ready, the active cluster stays, and the status says so"""
    writers = start(mesh, "FollowReadiness")
    expect_problem(mesh, "twoPrimaries")
    expect_writes(writers, EAST)


def start(mesh: ProgramMesh, mode: str) -> list[Program]:
    """Starts a server and a writer in each cluster, and returns the writers."""
    if os.getuid() != 0:
        raise Skipped("needs root, to emulate links")
    mesh.start_clusters(emulates_wan=True)
    mesh.write_objects(CLUSTERS, "policy", [single_active("ledger", mode)])
    promoted = mesh.write("promoted", EAST)
    writers = []
    for cluster in CLUSTERS:
        mesh.start(cluster, "ledger", [*LEDGER, "serve", promoted], [7000])
        writers.append(mesh.start(cluster, "writer", WRITER))
        expect_writes(writers, EAST)
    return writers


def switch(mesh: ProgramMesh, to: str, *options: str) -> str:
    promoted = mesh.folder / "promoted"
    promote = f"echo {to} >{promoted}.new && mv {promoted}.new {promoted}"
    return mesh.isthmus("switchover", "ledger.default", "--to", to, "--promote", promote, *options)


def expect_problem(mesh: ProgramMesh, kind: str) -> None:
    eventually(f"the status lists {kind}", lambda: json.dumps(kind) in mesh.isthmus("status", "-o", "json"), 60, pause=1)


def random_fault() -> tuple[str, str]:
    """Returns the command that causes a fault, and the command that ends it."""
    one, other = random.sample(CLUSTERS, 2)
    if random.random() < 0.4:
        return f"link cut {one} {random.choice(['', other, f'{other} --one-way'])}", "link heal"
    process = random.choice(["", "control", "federation", "gateway", "ledger.sidecar", "writer.sidecar"])
    victim = f"{one} --only {process}" if process else one
    return f"cluster kill {victim}", f"cluster start {victim}"


def inject(mesh: ProgramMesh, fault: str, repair: str, delay: float, seconds: float) -> None:
    time.sleep(delay)
    mesh.isthmus(*fault.split())
    time.sleep(seconds)
    mesh.isthmus(*repair.split())


def expect_writes(writers: list[Program], active: str) -> None:
    try:
        # Each writer has two threads, and each thread prints where it writes now.
        eventually(f"all write in {active}", lambda: all(writer.lines()[-2:] == [active] * 2 for writer in writers), 90)
    finally:
        if stale := [f"{one.output.stem}: {line}" for one in writers for line in one.lines() if "STALE" in line]:
            raise Failed(f"a cluster that was not promoted has acknowledged writes: {stale}")
