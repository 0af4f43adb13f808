"""Two Kubernetes clusters. The first has the echo service and a pod without a sidecar, the second a client with one."""

import json
import tarfile
from contextlib import ExitStack
from pathlib import Path

from scenarios.harness import ROOT, Failed, Json, eventually, run
from scenarios.kubernetes.kube import Cluster, Isthmus
from scenarios.kubernetes.mesh import SHOP
from scenarios.kubernetes.stories.install import volume
from scenarios.monitoring.changes import apply
from scenarios.monitoring.servers import Prometheus, free_port, running

NAMES = ("mon-east", "mon-west")
IMAGE, CLIENT_IMAGE = "localhost/isthmus:monitoring", "localhost/box:1"
# Metrics of an application, on loopback only, one of them with a name that the sidecar has too.
EXPORTER = r"printf 'orders_total 7\nprocess_open_fds 3\n' >/dev/shm/own && exec httpd -f -p 127.0.0.1:9102 -h /dev/shm"
CALLER = "for _ in $(seq 900); do curl -s -m 5 -o /dev/null http://plain:8080/; sleep 1; done"


def start(bed: Path, binary: Path, work: Path, stack: ExitStack) -> list[Cluster]:
    run([bed / "up", *NAMES], timeout=1800)
    stack.callback(run, [bed / "down"])
    run(["strip", "-o", work / "isthmus", binary])
    files = [f"{work / 'isthmus'}:/usr/local/bin/isthmus", "/usr/sbin/nft", "/usr/bin/ip:/usr/sbin/ip"]
    run([bed / "image", IMAGE, work / "image.tar", "--entry", "/usr/local/bin/isthmus", "--user", "1337:1337", *files])
    run([bed / "load", work / "image.tar"])
    clusters = [Cluster(name, Path(run([bed / "kubeconfig", name]).strip())) for name in NAMES]
    for cluster in clusters:
        (work / cluster.name).mkdir()
        cluster.apply(volume(cluster, work))
    isthmus, (east, west) = Isthmus(str(binary)), clusters
    values = ["federation.persistence.storageClass=-", "control.replicas=1", "gateway.replicas=1", "istioCRDs.enabled=true"]
    values.append("injection.proxy.istioNames=true")
    options = ["--image", IMAGE, *(f"--set={value}" for value in values)]
    isthmus(east, "install", "--cluster", east.name, *options)
    isthmus(
        west, "join", "-", *options, text=eventually("a token", lambda: isthmus(east, "token", "create", "--cluster", west.name))
    )
    deploy_workloads(east, west)
    return clusters


def deployment(app: str, containers: list[Json], annotations: dict[str, str]) -> str:
    labels = {"app": app, "version": "v1"}
    pod = {"metadata": {"labels": labels, "annotations": annotations}, "spec": {"containers": containers}}
    metadata, spec = {"name": f"{app}-v1", "namespace": SHOP}, {"selector": {"matchLabels": labels}, "template": pod}
    return json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec})


def shell(name: str, script: str, *arguments: str) -> Json:
    return {"name": name, "image": CLIENT_IMAGE, "command": ["sh", "-c", script, name, *arguments]}


def deploy_workloads(east: Cluster, west: Cluster) -> None:
    for cluster in east, west:
        cluster.kubectl("create", "namespace", SHOP)
        cluster.kubectl("label", "namespace", SHOP, "istio-injection=enabled")
    echo: Json = {
        "name": "echo",
        "image": IMAGE,
        "args": ["app", "--pod"],
        "securityContext": {"runAsUser": 1000, "runAsGroup": 1000},
    }
    echo["env"] = [{"name": "DATABASE", "value": "hunter2"}]
    scrape = {"prometheus.io/scrape": "true", "prometheus.io/port": "9102", "prometheus.io/path": "/own"}
    east.kubectl("apply", "-f", ROOT / "deploy/examples/bookinfo/echo.yaml")
    east.apply(deployment("echo", [echo, shell("exporter", EXPORTER), shell("caller", CALLER)], scrape))
    east.wait_rollout(SHOP, "deploy/echo-v1")
    traffic = Path(__file__).with_name("traffic.sh").read_text()
    plain = [shell("curl", traffic, "echo"), shell("server", "exec httpd -f -p 8080 -h /dev/shm")]
    east.apply(deployment("plain", plain, {"sidecar.istio.io/inject": "false"}))
    east.kubectl("-n", SHOP, "expose", "deploy/plain-v1", "--name=plain", "--port=8080")
    # Without a route, calls to a Service without sidecars pass unread.
    spec = {"hosts": ["plain"], "http": [{"route": [{"destination": {"host": "plain"}}]}]}
    apply(east, "networking.istio.io/v1", "VirtualService", spec)
    west.apply(deployment("curl", [shell("curl", traffic, f"echo.{SHOP}.svc.clusterset.local")], {}))
    west.wait_rollout(SHOP, "deploy/curl-v1")


def target(pod: Json, proxy_port: int) -> Json:
    """Returns what the annotations of a pod name, as its API server forwards to it."""
    port, path = (pod["annotations"][f"prometheus.io/{key}"] for key in ["port", "path"])
    path = f"/api/v1/namespaces/{pod['namespace']}/pods/{pod['name']}:{port}/proxy{path}"
    return {"targets": [f"127.0.0.1:{proxy_port}"], "labels": {"instance": pod["name"], "__metrics_path__": path}}


def scrape_config(clusters: list[Cluster], work: Path, stack: ExitStack) -> Path:
    """Lists the pods with annotations for Prometheus, because Debian's build has no discovery for Kubernetes."""
    jobs = []
    for cluster in clusters:
        port = free_port()
        proxy = ["kubectl", "--kubeconfig", cluster.kubeconfig, "proxy", f"--port={port}"]
        stack.enter_context(running(proxy, work / f"{cluster.name}.log"))
        pods = [pod["metadata"] for pod in cluster.get("pods", "--all-namespaces")["items"]]
        targets = [target(pod, port) for pod in pods if pod.get("annotations", {}).get("prometheus.io/scrape") == "true"]
        jobs.append({"job_name": cluster.name, "static_configs": targets})
    (work / "prometheus.yaml").write_text(json.dumps({"global": {"scrape_interval": "5s"}, "scrape_configs": jobs}))
    return work / "prometheus.yaml"


def check_pods(prometheus: Prometheus, east: Cluster, binary: Path, work: Path) -> None:
    prometheus.wait_for("orders_total == 7 and process_open_fds == 3 and isthmus_proxy_process_open_fds > 3")
    address = east.pods(SHOP, "app=echo")[0]["status"]["podIP"]
    own = east.exec(SHOP, "deploy/plain-v1", "curl", "curl", "-sS", f"http://{address}:15090/stats/prometheus")
    if "istio_requests_total" not in own or "orders_total" in own:
        raise Failed(f"port 15090 does not have the sidecar's metrics alone: {own[:500]}")
    isthmus = Isthmus(str(binary))
    isthmus(east, "log-level", f"echo@{east.name}", "--level", "warn")
    changed = [row["role"] for row in isthmus.rows(east, "log-level") if row["level"] == "warn"]
    report = isthmus.rows(east, "bug-report", "--file", work / "report.tar.gz")
    with tarfile.open(report["file"]) as archive:
        content = b"".join(file.read() for member in archive if (file := archive.extractfile(member)))
    leaked = [secret for secret in [b"hunter2", b"PRIVATE KEY", b"eyJhbGci", b"/status/404"] if secret in content]
    if changed != ["proxy"] or report["failures"] or leaked or b"control runs" not in content:
        raise Failed(f"log-level changed {changed}; the report has {leaked}: {report}")
    print("one scrape has the metrics of sidecar and application; log-level and bug-report reach the pods", flush=True)
