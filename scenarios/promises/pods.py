"""Pods whose application is this process. Each is a sleeping program of `isthmus run`, at whose address this process serves."""

import asyncio
import contextlib
import json
from collections.abc import Awaitable, Callable
from pathlib import Path

from scenarios.harness import CLUSTERS, NAMESPACE, PATIENCE, PROXY_PORT, Failed
from scenarios.promises.mesh import Mesh
from scenarios.promises.services import BROKEN, Reader, Writer

PORT = 8000
# A caller gives up after this many seconds.
CALL_SECONDS = 3
# The status of a request without a response.
NO_RESPONSE = 0
# More sidecars that start at once would delay the heartbeats on a small machine.
STARTS_AT_ONCE = 4


class Pod:
    def __init__(self, cluster: str, address: str, program: asyncio.subprocess.Process) -> None:
        self.cluster = cluster
        self.address = address
        self.program = program
        self.server: asyncio.Server | None = None
        self.connections: set[Writer] = set()

    async def call(self, host: str, path: str = "/items", method: str = "GET") -> int:
        """Returns the status of a request through the pod's sidecar."""
        with contextlib.suppress(*BROKEN):
            async with asyncio.timeout(CALL_SECONDS):
                reader, writer = await asyncio.open_connection(self.address, PROXY_PORT)
                with contextlib.closing(writer):
                    head = f"{method} http://{host}:{PORT}{path} HTTP/1.1\r\nhost: {host}:{PORT}\r\ncontent-length: 0\r\n\r\n"
                    writer.write(head.encode())
                    return int((await reader.readuntil(b"\r\n\r\n")).split()[1])
        return NO_RESPONSE

    async def serve(self, answer: Callable[[Pod], Awaitable[int]]) -> None:
        async def converse(reader: Reader, writer: Writer) -> None:
            self.connections.add(writer)
            with contextlib.closing(writer), contextlib.suppress(*BROKEN, asyncio.CancelledError):
                while True:
                    await reader.readuntil(b"\r\n\r\n")
                    writer.write(f"HTTP/1.1 {await answer(self)} \r\ncontent-length: 0\r\n\r\n".encode())
            self.connections.discard(writer)

        self.server = await asyncio.start_server(converse, self.address, PORT)

    def close_port(self) -> None:
        """The application is gone, and its sidecar stays."""
        if self.server:
            self.server.close()
        for connection in self.connections:
            connection.close()

    async def stop(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            self.program.terminate()
        await asyncio.wait_for(self.program.wait(), PATIENCE)
        self.close_port()


class PodMesh(Mesh):
    """Three clusters without the demo. `folder` has their state, and the errors of their pods."""

    def __init__(self, binary: Path, folder: Path) -> None:
        super().__init__(binary, folder / "mesh", emulates_wan=False)
        self.folder = folder
        self.pods: list[Pod] = []
        self.starts = asyncio.Semaphore(STARTS_AT_ONCE)

    def start_empty(self, first_number: int) -> None:
        file = self.folder / "mesh.yaml"
        file.write_text(json.dumps({"clusters": [{"name": name} for name in CLUSTERS], "programs": []}))
        self.up("--file", file, first_number=first_number)

    async def start_pod(self, cluster: str, name: str, *options: str) -> Pod:
        command = self.command("run", "--no-namespaces", "--cluster", cluster, "--name", name, "-n", NAMESPACE, *options)
        command += ["--", "sh", "-c", "echo $ISTHMUS_ADDRESS; exec sleep 1800"]
        async with self.starts:
            with (self.folder / "pods.log").open("a") as errors:
                program = await asyncio.create_subprocess_exec(
                    *command, stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE, stderr=errors
                )
            assert program.stdout
            address = (await asyncio.wait_for(program.stdout.readline(), PATIENCE)).decode().strip()
        if not address:
            raise Failed(f"the pod {name} does not start in {cluster}")
        self.pods.append(Pod(cluster, address, program))
        return self.pods[-1]

    async def remove(self) -> None:
        await asyncio.to_thread(self.clean_up)
        await asyncio.gather(*(pod.stop() for pod in self.pods))
