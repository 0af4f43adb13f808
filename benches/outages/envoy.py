"""One Envoy process that stands for the proxies of all callers, and calls the pods directly on loopback."""

import asyncio
import json
import shutil
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path

from benches.outages import envoy_config
from benches.outages.envoy_config import LOOPBACK
from benches.outages.pods import Endpoint, Pod, Service
from benches.outages.sockets import Sockets
from benches.outages.topology import Workload
from benches.outages.traffic import Request
from benches.outages.way import ENVOY_TUNED, Deployment
from scenarios.harness import Failed, JsonObject, files

START_SECONDS = 60


class Envoy:
    def __init__(self, binary: Path) -> None:
        self.binary = binary
        self.directory = Path(tempfile.mkdtemp(prefix="outages-envoy-"))
        # Over TCP, the connections of callers that gave up would use up the ports that lead to one address.
        self.listener = self.directory / "callers.sock"
        self.sockets = Sockets(proxy_half_closes=False)
        self.deployments: dict[Service, Deployment] = {}
        self.ports: dict[Pod, int] = {}
        self.process: subprocess.Popen[bytes] | None = None

    async def start(self, deployments: Sequence[Deployment]) -> None:
        virtual_hosts = []
        clusters = []
        for deployment in deployments:
            service = deployment.service
            is_tuned = deployment.way == ENVOY_TUNED
            self.deployments[service] = deployment
            for pod in service.pods:
                listener = socket.create_server((LOOPBACK, 0))
                self.ports[pod] = listener.getsockname()[1]
                self.sockets.listen(Endpoint(service, pod, adds_delay=deployment.has_delay), listener)
            self.publish(service)
            for caller in deployment.callers:
                virtual_hosts.append(envoy_config.virtual_host(envoy_config.cluster_name(service, caller), is_tuned))
                clusters.append(envoy_config.cluster(service, caller, self.endpoints_file(service, caller), is_tuned))

        await self.launch(envoy_config.bootstrap(self.listener, virtual_hosts, clusters))
        for deployment in deployments:
            for caller in deployment.callers:
                host = envoy_config.cluster_name(deployment.service, caller)
                self.sockets.connect(deployment.service, caller, str(self.listener), host)

    async def launch(self, config: JsonObject) -> None:
        config_file = self.directory / "envoy.json"
        config_file.write_text(json.dumps(config))
        log_file = self.directory / "envoy.log"
        command = [str(self.binary), "-c", str(config_file), "--concurrency", "1", "--disable-hot-restart", "-l", "error"]
        with log_file.open("w") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        end = time.monotonic() + START_SECONDS
        while self.process.poll() is None and time.monotonic() < end:
            with socket.socket(socket.AF_UNIX) as probe:
                if probe.connect_ex(str(self.listener)) == 0:
                    return
            await asyncio.sleep(0.1)
        raise Failed(f"Envoy did not start. Its log ends with:\n{log_file.read_text()[-1000:]}")

    async def send(self, service: Service, request: Request) -> int:
        return await self.sockets.send(service, request)

    def endpoints_file(self, service: Service, caller: Workload) -> Path:
        return self.directory / f"{envoy_config.cluster_name(service, caller)}.json"

    def publish(self, service: Service) -> None:
        deployment = self.deployments[service]
        for caller in deployment.callers:
            endpoints = envoy_config.endpoints(service, caller, self.ports, is_tuned=deployment.way == ENVOY_TUNED)
            files.replace(self.endpoints_file(service, caller), json.dumps(endpoints))

    async def stop(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.directory)
        await self.sockets.close()
