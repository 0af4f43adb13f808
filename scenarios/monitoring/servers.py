"""Prometheus and other programs that serve on loopback while a check runs."""

import json
import math
import socket
import subprocess
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from scenarios.harness import Failed, Json, eventually, run


def go_build(package: str, version: str, work: Path) -> Path:
    module = work / "go-build"
    module.mkdir()
    for arguments in [["mod", "init", "build"], ["get", "-tool", f"{package}@{version}"], ["build", package]]:
        run(["go", *arguments], directory=module, timeout=3600)
    return module / Path(package).name


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextmanager
def running(command: Sequence[object], log: Path) -> Iterator[None]:
    with log.open("w") as output, subprocess.Popen([str(part) for part in command], stdout=output, stderr=output) as process:
        try:
            yield
        finally:
            process.terminate()


def get_json(url: str, **parameters: str) -> Json:
    direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with direct.open(f"{url}?{urllib.parse.urlencode(parameters)}", timeout=60) as response:
            return json.load(response)
    except urllib.error.HTTPError as error:
        raise Failed(f"{url} {parameters}: {error.read().decode()[:500]}") from error
    except OSError as error:
        raise Failed(f"{url}: {error}") from error


class Prometheus:
    def __init__(self, url: str) -> None:
        self.url = url

    def api(self, path: str, **parameters: str) -> Json:
        return get_json(f"{self.url}/api/v1/{path}", **parameters)["data"]

    def query(self, expression: str) -> list[dict[str, str]]:
        """Returns the labels of the results that Grafana can draw."""
        return [one["metric"] for one in self.api("query", query=expression)["result"] if math.isfinite(float(one["value"][1]))]

    def wait_for(self, expression: str) -> None:
        eventually(expression, lambda: self.query(expression))

    def check_targets_and_rules(self) -> int:
        """Returns the number of targets if all can be scraped and all rules evaluated."""
        targets = self.api("targets")["activeTargets"]
        rules = [rule for group in self.api("rules")["groups"] for rule in group["rules"]]
        for one in targets + rules:
            if one["health"] not in ("up", "ok"):
                raise Failed(f"{one.get('scrapeUrl') or one['name']}: {one.get('lastError')}")
        return len(targets)


@contextmanager
def start_prometheus(config: Path, work: Path) -> Iterator[Prometheus]:
    address = f"127.0.0.1:{free_port()}"
    options = [f"--config.file={config}", f"--storage.tsdb.path={work / 'tsdb'}", f"--web.listen-address={address}"]
    with running(["prometheus", *options, "--enable-feature=exemplar-storage"], work / "prometheus.log"):
        yield Prometheus(f"http://{address}")
