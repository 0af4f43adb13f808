"""A move in one of two clusters that Istio joins over two networks."""

from scenarios.harness import Failed
from scenarios.kubernetes.mesh import Mesh
from scenarios.kubernetes.stories.istio_setup import (
    ISTIO,
    WATCH,
    Namespace,
    allow,
    beside_istio,
    demo_urls,
    deploy_demo,
    install_isthmus,
    migrate,
    principal,
    service,
)

SERVERS, CALLERS = "servers", "callers"


def istio_two_clusters(mesh: Mesh) -> None:
    """a service moves in one cluster and goes back: every call of Istio's sidecars in the other cluster still arrives"""
    staying = mesh.first
    moving = mesh.second
    with beside_istio(mesh, [staying, moving]) as traffic:
        servers = Namespace(moving, SERVERS, ISTIO)
        servers.apply(allow("echo", principal(CALLERS, "caller")))
        deploy_demo(servers)
        # The callers' cluster has the Service for its name and address, and none of its pods.
        Namespace(staying, SERVERS, ISTIO).apply(service("echo", {"http": 9080, "tcp": 9000}))
        callers = Namespace(staying, CALLERS, ISTIO)
        callers.deploy("caller", traffic.pod_spec("caller", mesh.options.rate, demo_urls(SERVERS)))
        servers.wait_ready()
        since = traffic.wait_settled(["caller"])
        install_isthmus(mesh, moving)
        migrate(mesh, moving, "move", SERVERS, WATCH)
        servers.check_proxies("isthmus-proxy")
        traffic.check(since, ["caller"])
        servers.check_connections("mtls", "inbound")
        pod = servers.pods("echo")[0]["metadata"]["name"]
        if {one.url for one in traffic.results(since) if pod in one.body} != set(demo_urls(SERVERS)):
            raise Failed(f"the moved pod {pod} has not answered over both HTTP and TCP")
        migrate(mesh, moving, "back", SERVERS)
        servers.check_proxies("istio-proxy")
        traffic.wait_requests(["caller"], 10 * mesh.options.rate)
        traffic.check(since, ["caller"])
