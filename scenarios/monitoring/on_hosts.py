"""The mesh of `isthmus up`, in which the client in us-west calls the echo service in us-east."""

import socket
from contextlib import ExitStack
from pathlib import Path

from scenarios.harness import EAST, PROXY_PORT, WEST, LocalMesh, eventually
from scenarios.monitoring.servers import Prometheus, running

HERE = Path(__file__).parent
NAMES = (EAST, WEST)
FIRST_NUMBER = 232
# Once this file exists, traffic.sh asks for no more server errors.
END_OF_ERRORS = "end-of-errors"


def start(mesh: LocalMesh, work: Path, stack: ExitStack) -> Path:
    """Starts the mesh and its traffic, and returns the configuration for Prometheus that `isthmus up` has written."""
    stack.enter_context(mesh.running("--no-ingress", "--clusters", len(NAMES), first_number=FIRST_NUMBER))
    proxy = ["--proxytunnel", "--proxy", f"http://{mesh.address(WEST, 'curl')}:{PROXY_PORT}", "--noproxy", ""]
    traffic = ["env", f"END_OF_ERRORS={work / END_OF_ERRORS}", "sh", HERE / "traffic.sh", "echo.bookinfo.svc.clusterset.local"]
    stack.enter_context(running([*traffic, *proxy], work / "traffic.log"))
    # The health port of control stands for a server outside the mesh.
    outside = f"http://{mesh.control(EAST)}:15021/healthz?[1-900]"
    stack.enter_context(running(["curl", "-sS", "--rate", "1/s", *proxy[1:], outside], work / "outside.log"))
    return mesh.state / "prometheus.yaml"


def check_telemetry(prometheus: Prometheus, mesh: LocalMesh) -> None:
    # An exemplar does not depend on the delivery of its span, so the collector is a port that never answers.
    with socket.create_server(("127.0.0.1", 0)) as collector:
        objects = (HERE / "telemetry.yaml").read_text().replace("COLLECTOR_PORT", str(collector.getsockname()[1]))
        mesh.write_config(NAMES, "monitoring", objects)
        prometheus.wait_for('rate(istio_requests_total{reporter="source",method="POST",source_principal=""}[15s]) > 0')
        prometheus.wait_for('sum(rate(istio_response_bytes_count{reporter="destination"}[15s])) == 0')
        prometheus.wait_for('sum(rate(istio_response_bytes_count{reporter="source"}[15s])) > 0')
        prometheus.wait_for('absent(istio_requests_total{reporter="destination",method!=""})')
        found = eventually(
            "exemplars", lambda: prometheus.api("query_exemplars", query="istio_request_duration_milliseconds_bucket")
        )
    print(f"Telemetry changes the metrics, and Prometheus has exemplars such as {found[0]['exemplars'][0]['labels']}", flush=True)


def check_alerts(prometheus: Prometheus, mesh: LocalMesh, work: Path) -> None:
    prometheus.wait_for('ALERTS{alertname="IsthmusMeshProblem",kind="errors",service="bookinfo/echo"}')
    (work / END_OF_ERRORS).touch()
    prometheus.wait_for("absent(ALERTS)")
    mesh.isthmus("service", "evacuate", "reviews.bookinfo", "--from", "us-east")
    prometheus.wait_for('ALERTS{alertname="IsthmusServiceFailedOver",local_cluster="us-east",service="bookinfo/reviews"}')
    mesh.isthmus("cluster", "kill", "us-east")
    for alert in ["IsthmusClusterUnreachable", "IsthmusQuorumLost"]:
        prometheus.wait_for(f'ALERTS{{alertname="{alert}",local_cluster="us-west"}}')
    print("no alert is pending in a healthy mesh; errors, an evacuation and a lost cluster raise theirs", flush=True)
