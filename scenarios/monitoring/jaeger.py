#!/usr/bin/env -S sh -c 'exec "${0%/*}/../python" "$0" "$@"'
"""A real Jaeger must show a request for Bookinfo's product page as one trace over two clusters, with correct parents.

It runs once for each of OTLP over gRPC, OTLP over HTTP, and Zipkin. Needs curl and the binary that `cargo build` makes."""

import argparse
import json
import re
import shutil
import sys
import tempfile
import uuid
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from scenarios.harness import EAST, PROXY_PORT, ROOT, WEST, Failed, Json, LocalMesh, eventually, run
from scenarios.monitoring.servers import free_port, get_json, go_build, running

PACKAGE, VERSION = "github.com/jaegertracing/jaeger/cmd/jaeger", "v1.75.0"
FIRST_NUMBER = 230
CLUSTERS = [EAST, WEST]
PAGE = "http://productpage.bookinfo.svc.cluster.local:9080/productpage"
# From the root to a leaf. `details` runs only in us-west.
EXPECTED = [
    "client curl.bookinfo in us-east",
    "server productpage.bookinfo in us-east",
    "client productpage.bookinfo in us-east",
    "client isthmus-gateway.isthmus-system in us-east",
    "server isthmus-gateway.isthmus-system in us-west",
    "server details.bookinfo in us-west",
]


@dataclass
class Span:
    id: str
    parent: str | None
    description: str
    milliseconds: float


def start_jaeger(program: Path, ports: dict[str, int], work: Path, stack: ExitStack) -> str:
    at = {name: {"endpoint": f"127.0.0.1:{port}"} for name, port in ports.items()}
    extensions = {
        "jaeger_storage": {"backends": {"memory": {"memory": {"max_traces": 1000}}}},
        "jaeger_query": {"storage": {"traces": "memory"}, "http": at["query"], "grpc": {"endpoint": "127.0.0.1:0"}},
    }
    config = {
        "extensions": extensions,
        "receivers": {"otlp": {"protocols": {"grpc": at["grpc"], "http": at["http"]}}, "zipkin": at["zipkin"]},
        "exporters": {"jaeger_storage_exporter": {"trace_storage": "memory"}},
        "service": {
            "extensions": list(extensions),
            "pipelines": {"traces": {"receivers": ["otlp", "zipkin"], "exporters": ["jaeger_storage_exporter"]}},
            "telemetry": {"metrics": {"level": "none"}},
        },
    }
    (work / "jaeger.yaml").write_text(json.dumps(config))
    # Jaeger would otherwise send spans of its own queries to port 4317.
    command = ["env", "OTEL_TRACES_SAMPLER=always_off", program, "--config", work / "jaeger.yaml"]
    stack.enter_context(running(command, work / "jaeger.log"))
    api = f"http://127.0.0.1:{ports['query']}/api"
    eventually("Jaeger answers", lambda: get_json(f"{api}/services"), seconds=60)
    return api


def configure(mesh: LocalMesh, protocol: str, port: int) -> None:
    """Traces every request, and waits until all sidecars do."""
    collector = {"service": "127.0.0.1", "port": port} | ({"http": {}} if protocol == "http" else {})
    provider = {"name": "otlp", "zipkin" if protocol == "zipkin" else "opentelemetry": collector}
    spec = {"meshConfig": {"extensionProviders": [provider]}}
    operator = json.dumps({"apiVersion": "install.istio.io/v1alpha1", "kind": "IstioOperator", "spec": spec})
    tracing = (ROOT / "deploy/examples/telemetry/tracing.yaml").read_text()
    mesh.write_config(CLUSTERS, "telemetry", f"{tracing}---\n{operator}\n")
    # The addresses of workloads have a third number of 11 or more.
    for target in re.findall(r"127\.\d+\.\d\d+\.1(?=:15020)", (mesh.state / "prometheus.yaml").read_text()):
        eventually(f"{target} traces", lambda: str(port) in str(get_json(f"http://{target}:15000/config_dump")["telemetry/*"]))


def read_span(trace: Json, span: Json) -> Span:
    process = trace["processes"][span["processID"]]
    tags = {tag["key"]: tag["value"] for tag in span["tags"] + process["tags"]}
    parent = next((reference["spanID"] for reference in span["references"]), None)
    description = f"{tags['span.kind']} {process['serviceName']} in {tags['istio.cluster_id']}"
    return Span(span["spanID"], parent, description, span["duration"] / 1000)


def paths_below(spans: list[Span], parent: str | None) -> list[list[Span]]:
    """Returns the path to each descendant, depth first."""
    return [[span, *rest] for span in spans if span.parent == parent for rest in [[], *paths_below(spans, span.id)]]


def find_trace(api: str, request_id: str) -> list[list[Span]]:
    trace = get_json(f"{api}/traces", service="curl.bookinfo", tags=json.dumps({"guid:x-request-id": request_id}))["data"][0]
    spans = [read_span(trace, span) for span in trace["spans"]]
    paths = paths_below(spans, None)
    if len(paths) != len(spans) or sum(span.parent is None for span in spans) != 1:
        raise Failed(f"the spans are not one tree: {spans}")
    if 2 * sum(span.description.startswith("server") for span in spans) != len(spans):
        raise Failed(f"a call lacks its server's span: {spans}")
    if EXPECTED not in [[span.description for span in path] for path in paths]:
        raise Failed(f"no path leads through both gateways to details: {spans}")
    return paths


def check(binary: Path, jaeger: Path, work: Path, stack: ExitStack) -> None:
    ports = {name: free_port() for name in ["grpc", "http", "zipkin", "query"]}
    api = start_jaeger(jaeger, ports, work, stack)
    mesh = LocalMesh(binary, work / "mesh")
    stack.enter_context(mesh.running("--no-ingress", "--clusters", len(CLUSTERS), first_number=FIRST_NUMBER))
    proxy = f"{mesh.address(EAST, 'curl')}:{PROXY_PORT}"
    for protocol in ["grpc", "http", "zipkin"]:
        configure(mesh, protocol, ports[protocol])
        request_id = str(uuid.uuid4())
        run(["curl", "-sSf", "--noproxy", "", "-x", proxy, "-H", f"x-request-id: {request_id}", PAGE])
        print(f"{protocol}:")
        for path in eventually("Jaeger has the whole trace", lambda: find_trace(api, request_id), seconds=60):
            print(f"{'  ' * len(path)}{path[-1].description}, {path[-1].milliseconds:.1f} ms", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", type=Path, default=ROOT / "target/debug/isthmus", help="the command `isthmus`")
    parser.add_argument("--jaeger", type=Path, help="Jaeger's program; without it, Go builds it")
    options, work = parser.parse_args(), Path(tempfile.mkdtemp(prefix="isthmus-jaeger-"))
    with ExitStack() as stack:
        try:
            check(options.binary.resolve(), (options.jaeger or go_build(PACKAGE, VERSION, work)).resolve(), work, stack)
        except Failed as failed:
            sys.exit(f"FAILED: {failed}\nThe logs are in {work}.")
    shutil.rmtree(work)


if __name__ == "__main__":
    main()
