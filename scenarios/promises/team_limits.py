"""Valid objects of the second team, in numbers that exceed a limit which all namespaces could share."""

from scenarios.harness import EAST, JsonObject
from scenarios.promises.team_objects import OWN_GATEWAY, TEAM, istio_gateway, manifest, public_route, service


def hosts() -> list[JsonObject]:
    """A cluster tells the other clusters of 500 hosts of its ingress."""
    objects = []
    for group in range(7):
        names = [f"blog-{group}-{number}.{TEAM}.test" for number in range(100)]
        objects += [istio_gateway(f"many-{group}", names), public_route(f"many-{group}", names)]
    return objects


def services(count: int = 300) -> list[JsonObject]:
    """A sidecar on a host has few addresses for services."""
    names = [f"many-{number}" for number in range(count)]
    return [one for name in names for one in (service(name, 8000), manifest("ServiceExport", name, {}))]


def databases() -> list[JsonObject]:
    """The decisions of all single-active services share one statement, as do the constraints of all namespaces."""
    count = 100
    promises = {"singleActive": {"initialCluster": EAST}, "constraints": {"regions": ["@SameAsImporter@"]}}
    # Most policies are for services that do not exist yet.
    names = [f"many-{number}" for number in range(10 * count)]
    return services(count) + [manifest("FailoverPolicy", name, {"services": {"names": [name]}, **promises}) for name in names]


def external_hosts() -> list[JsonObject]:
    """Every sidecar gets the ServiceEntries of all namespaces, and needs addresses for their hosts."""
    ports = [{"number": 443, "name": "tls", "protocol": "TLS"}]
    groups = [[f"api-{group}-{number}.{TEAM}.test" for number in range(200)] for group in range(6)]
    return [manifest("ServiceEntry", f"many-{number}", {"hosts": names, "ports": ports}) for number, names in enumerate(groups)]


def gateway_policies() -> list[JsonObject]:
    """The ingress takes 3 MiB of policies for Gateways."""
    objects = []
    for group in range(40):
        paths = [f"/{group}/{number}/{'x' * 1000}" for number in range(100)]
        spec = {"targetRefs": [OWN_GATEWAY], "action": "DENY", "rules": [{"to": [{"operation": {"paths": paths}}]}]}
        objects.append(manifest("AuthorizationPolicy", f"many-{group}", spec))
    return objects


def gateway_filters() -> list[JsonObject]:
    """A proxy takes 512 KiB of filters, and 100 Telemetry objects."""
    target = {"targetRefs": [OWN_GATEWAY]}
    script = f'function envoy_on_request(handle) handle:headers():replace("x-blog", "1") end -- {"x" * 8000}'
    objects = []
    for name in (f"many-{number}" for number in range(120)):
        objects += [
            manifest("TrafficExtension", name, target | {"lua": {"inlineCode": script}}),
            manifest("Telemetry", name, target | {"accessLogging": [{"providers": [{"name": "envoy"}]}]}),
        ]
    return objects
