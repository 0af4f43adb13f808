"""Runs trials on a mesh. Each pod is a sleeping program of `isthmus run`, at whose address this process serves."""

import asyncio
import contextlib
import functools
import json
from collections.abc import Sequence
from pathlib import Path

from scenarios.harness import EAST, PATIENCE, Failed, LocalMesh, files
from scenarios.readiness import transport
from scenarios.readiness.manifests import PORT, ROOT_NAMESPACE, SECOND_PORT, Manifest
from scenarios.readiness.transport import Request
from scenarios.readiness.trial import HOME_REGION, INGRESS, STANDBY, Call, Outage, Pod, Trial

# The applications pass these paths on. They tell the last caller of a chain which of its requests to send.
USUAL = "/usual"
FORBIDDEN = "/forbidden"
PARALLEL_STARTS = 4


class Deployment:
    def __init__(self, binary: Path, folder: Path, first_number: int, outage: Outage, trials: list[Trial]) -> None:
        self.mesh = LocalMesh(binary, folder / "mesh")
        self.folder = folder
        self.first_number = first_number
        self.outage = outage
        self.trials = trials
        self.is_home_away = False
        self.servers: list[asyncio.Server] = []
        self.programs: list[asyncio.subprocess.Process] = []
        self.starts = asyncio.Semaphore(PARALLEL_STARTS)

    async def up(self) -> None:
        clusters = [{"name": name, "region": HOME_REGION if name in self.outage.home else name} for name in self.outage.clusters]
        file = self.folder / "mesh.yaml"
        file.write_text(json.dumps({"clusters": clusters, "ingress": True}))
        self.mesh.up("--file", file, first_number=self.first_number)
        for cluster in self.outage.clusters:
            providers = [provider for trial in self.trials for provider in trial.providers[cluster]]
            # No call leaves the machine, even if the mesh does not know its host.
            settings = {"outboundTrafficPolicy": {"mode": "REGISTRY_ONLY"}, "extensionProviders": providers}
            self.write(cluster, Manifest("IstioOperator", ROOT_NAMESPACE, "mesh", {"meshConfig": settings}))
            for trial in self.trials:
                for manifest in trial.files[cluster].values():
                    self.write(cluster, manifest)
        for trial in self.trials:
            self.servers.append(await transport.serve(trial.outside_address, PORT, is_public))

    async def down(self) -> None:
        # The servers of this process answer until the sidecars have stopped.
        await asyncio.to_thread(self.mesh.clean_up)
        for server in self.servers:
            server.close()
        for program in self.programs:
            with contextlib.suppress(ProcessLookupError):
                program.kill()
            await program.wait()

    def write(self, cluster: str, manifest: Manifest) -> None:
        files.replace(self.mesh.path(cluster, "config", manifest.file_name), json.dumps(manifest.document()))

    def change_standby(self) -> None:
        for trial in self.trials:
            for file_name, manifest in trial.changes.items():
                if manifest:
                    self.write(STANDBY, manifest)
                else:
                    self.mesh.path(STANDBY, "config", file_name).unlink()

    async def start_pods(self, clusters: Sequence[str]) -> None:
        await asyncio.gather(*(self.start(trial, pod) for trial in self.trials for pod in trial.pods if pod.cluster in clusters))

    async def start(self, trial: Trial, pod: Pod) -> None:
        is_client = any(call and call.caller == pod.app for call in (trial.chain[0], trial.stranger))
        ports = [] if is_client else [PORT, SECOND_PORT]
        command = self.mesh.command("run", "--no-namespaces", f"--cluster={pod.cluster}")
        command += [f"--namespace={pod.app.namespace}", f"--name={pod.app.name}", f"--service-account={pod.account}"]
        command += [f"--label={key}={value}" for key, value in pod.labels.items()]
        command += [f"--port={port}/{pod.app.protocol}" for port in ports]
        command += ["--", "sh", "-c", "echo $ISTHMUS_ADDRESS; exec sleep 3600 >&-"]
        async with self.starts:
            with (self.folder / "pods.log").open("a") as log:
                program = await asyncio.create_subprocess_exec(
                    *command, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=log
                )
            self.programs.append(program)
            assert program.stdout
            pod.address = (await asyncio.wait_for(program.stdout.readline(), PATIENCE)).decode().strip()
        if not pod.address:
            raise Failed(f"{pod.app.namespace}/{pod.app.name} has not started in {pod.cluster}; pods.log says why")
        for port in ports:
            self.servers.append(await transport.serve(pod.address, port, functools.partial(answer, trial, pod), pod.body))

    async def take_home_away(self) -> None:
        for cluster in self.outage.home:
            words = ["drain", cluster, "--over", "0s"] if self.outage is Outage.DRAIN else ["kill", cluster]
            await self.mesh.isthmus_async("cluster", *words)
        self.is_home_away = True

    async def ingress_for(self, host: str) -> str:
        """Chooses as a load balancer does. A drained ingress keeps the hosts that no other ingress can serve."""
        has_moved = self.is_home_away and not await transport.is_serving(self.mesh.ingress(EAST), host)
        return self.mesh.ingress(STANDBY if has_moved else EAST)

    async def succeeds(self, trial: Trial, path: str = USUAL) -> bool:
        """Sends one request along the whole chain."""
        first = trial.chain[0]
        if first.caller != INGRESS:
            return await answer(trial, client_of(trial, first), path)
        ingress = await self.ingress_for(first.host)
        return await transport.visit(ingress, first.host, trial.visitors_roots, request_of(trial, first, path))

    async def is_open(self, trial: Trial) -> bool:
        """Returns true if a request succeeds that a guard should refuse."""
        if trial.stranger:
            return await send(client_of(trial, trial.stranger), trial.stranger, Request())
        return trial.chain[-1].forbidden is not None and await self.succeeds(trial, FORBIDDEN)


async def is_public(path: str) -> bool:
    return not path.startswith("/admin")


def client_of(trial: Trial, call: Call) -> Pod:
    return next(pod for pod in trial.pods if pod.app == call.caller)


def request_of(trial: Trial, call: Call, path: str) -> Request:
    if call is not trial.chain[-1]:
        return Request(path)
    return call.forbidden if path == FORBIDDEN and call.forbidden else call.request


async def send(pod: Pod, call: Call, request: Request) -> bool:
    return await transport.call(pod.address, f"{call.host}:{call.port}", call.callee.protocol, request)


async def answer(trial: Trial, pod: Pod, path: str) -> bool:
    """Does the work of a pod, which is to call the next application of its chain."""
    for call in trial.chain:
        if call.caller == pod.app:
            return await send(pod, call, request_of(trial, call, path))
    return not pod.is_broken
