"""Random objects of the second team, valid and invalid.

They often have the names, labels and ports of the first team. But they never name a host of the first team, because Istio lets any
namespace route such a host. Only their `spec` has mistakes, because an API server vouches for the rest."""

import copy
import random
from collections.abc import Iterator
from typing import Any

from scenarios import harness
from scenarios.harness import CLUSTERS, NAMESPACE, JsonObject

TEAM = "blogs"
NAMES = ("posts", "ledger", "orders", "records", "shop", "site")
PORTS = (80, 9080, 21001, 21005)
INGRESS = {"istio": "ingressgateway"}
OWN_GATEWAY = {"group": "gateway.networking.k8s.io", "kind": "Gateway", "name": "own"}
WRONG_VALUES: tuple[Any, ...] = (None, -1, 1 << 40, True, "", "no such value", "x" * 300, [], [7], {}, {"unknown": 1})
REFUSING_SCRIPT = 'function envoy_on_request(handle) handle:respond({[":status"] = "401"}, "no") end'


def manifest(kind: str, name: str, spec: JsonObject) -> JsonObject:
    return harness.manifest(kind, name, spec, TEAM)


def gateway(name: str, host: str) -> JsonObject:
    """Returns a Gateway of the Gateway API. Without Kubernetes, it shares the cluster's ingress with all other Gateways."""
    listener = {"name": "http", "port": 80, "protocol": "HTTP", "hostname": host}
    spec = {"gatewayClassName": "isthmus", "listeners": [listener]}
    return manifest("Gateway", name, spec) | {"apiVersion": "gateway.networking.k8s.io/v1"}


def own_gateway() -> JsonObject:
    return gateway(OWN_GATEWAY["name"], f"*.own.{TEAM}.test")


def istio_gateway(name: str, hosts: list[str]) -> JsonObject:
    server = {"port": {"number": 80, "name": "http", "protocol": "HTTP"}, "hosts": hosts}
    return manifest("Gateway", name, {"selector": INGRESS, "servers": [server]})


def public_route(name: str, hosts: list[str]) -> JsonObject:
    return manifest("VirtualService", name, {"hosts": hosts, "gateways": [name], "http": [{"directResponse": {"status": 200}}]})


def service(name: str, port: int) -> JsonObject:
    return manifest("Service", name, {"selector": {"app": "reviews"}, "ports": [{"name": "http", "port": port}]})


def labels(dice: random.Random) -> JsonObject:
    return dice.choice([{"app": "posts"}, {"app": "reviews"}, {"app": "curl"}, INGRESS])


def target(dice: random.Random) -> JsonObject:
    """Returns the fields that say what a policy applies to."""
    targets: list[JsonObject] = [
        {},
        {"selector": {"matchLabels": labels(dice)}},
        {"targetRefs": [{"group": "", "kind": "Service", "name": dice.choice(NAMES)}]},
        {"targetRefs": [OWN_GATEWAY]},
    ]
    return dice.choices(targets, weights=[1, 1, 1, 3])[0]


def plausible_objects(dice: random.Random) -> list[JsonObject]:
    """Returns at least one object of each kind. Most are valid. The others ask for what the mesh refuses, such as a WasmPlugin."""

    def one(kind: str, *specs: JsonObject) -> JsonObject:
        return manifest(kind, dice.choice(NAMES), dice.choice(specs))

    name = dice.choice(NAMES)
    port = dice.choice(PORTS)
    host = f"{name}.{TEAM}.svc.{dice.choice(['cluster', 'clusterset'])}.local"
    public_host = f"{name}.{TEAM}.test"
    export = manifest("ServiceExport", name, {})
    export["metadata"]["annotations"] = dice.choice([{}, {"isthmus.dev/accept-loss": "The blogs can wait."}])
    services = dice.choice([{"names": [name]}, {"names": [name]}, {"namespaces": [NAMESPACE]}])
    abort = {"fault": {"abort": {"httpStatus": 503, "percentage": {"value": 100}}}, "route": [{"destination": {"host": host}}]}
    redirect = {"filters": [{"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}]}
    rbac = {
        "name": "envoy.filters.http.rbac",
        "typed_config": {"@type": "type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC", "rules": {"action": "ALLOW"}},
    }
    lua = {
        "name": "envoy.filters.http.lua",
        "typed_config": {"@type": "type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua", "inlineCode": REFUSING_SCRIPT},
    }
    patch = {"applyTo": "HTTP_FILTER", "patch": {"operation": "INSERT_FIRST", "value": dice.choice([rbac, lua])}}
    filter_targets: list[JsonObject] = [{"workloadSelector": {"labels": labels(dice)}}, {"targetRefs": [OWN_GATEWAY]}]
    key_set = '{"keys": [{"kty": "oct", "alg": "HS256", "k": "YmxvZ3MtYmxvZ3MtYmxvZ3MtYmxvZ3MtYmxvZ3MtYmxvZ3M"}]}'
    return [
        service(name, port),
        export,
        istio_gateway(name, [public_host]),
        public_route(name, [public_host]),
        gateway(f"{name}-edge", f"edge.{public_host}"),
        one("HTTPRoute", {"parentRefs": [OWN_GATEWAY], "rules": [redirect, {"backendRefs": [{"name": name, "port": port}]}]}),
        one(
            "FailoverPolicy",
            {"services": services, "constraints": {"regions": [dice.choice(CLUSTERS)]}},
            {"services": services, "singleActive": {"initialCluster": dice.choice(CLUSTERS)}},
            {"services": services, "whenFull": "Fail"},
        ),
        one("VirtualService", {"hosts": [host], "http": [abort]}),
        one(
            "DestinationRule",
            {"host": host, "trafficPolicy": {"tls": {"mode": "SIMPLE"}}},
            {"host": host, "trafficPolicy": {"connectionPool": {"tcp": {"maxConnections": 1}}}},
        ),
        one("ServiceEntry", {"hosts": [f"api.{public_host}"], "ports": [{"number": port, "name": "http", "protocol": "HTTP"}]}),
        one("Sidecar", {"egress": [{"hosts": ["./*"]}], "outboundTrafficPolicy": {"mode": "REGISTRY_ONLY"}}),
        one("AuthorizationPolicy", target(dice) | {"action": "DENY", "rules": [{"to": [{"operation": {"methods": ["POST"]}}]}]}),
        one("AuthorizationPolicy", target(dice) | {"action": "ALLOW", "rules": [{"from": [{"source": {"namespaces": [TEAM]}}]}]}),
        one("PeerAuthentication", {"mtls": {"mode": "STRICT"}}, {"mtls": {"mode": "DISABLE"}}),
        one("RequestAuthentication", target(dice) | {"jwtRules": [{"issuer": TEAM, "jwks": key_set}]}),
        one("RateLimit", {"selector": {"matchLabels": labels(dice)}, "rules": [{"name": "all", "requests": 1, "period": "1m"}]}),
        one("EnvoyFilter", {"configPatches": [patch]} | dice.choice(filter_targets)),
        one("TrafficExtension", target(dice) | {"lua": {"inlineCode": dice.choice([REFUSING_SCRIPT, "function ("])}}),
        one("WasmPlugin", target(dice) | {"url": "file:///blogs/login.wasm"}),
        one("Telemetry", target(dice) | {"accessLogging": [{"providers": [{"name": "envoy"}]}]}),
    ]


def fields(value: Any) -> Iterator[tuple[JsonObject, str]]:
    """Yields each key at any depth, with the mapping that has it."""
    if isinstance(value, dict):
        for key, child in value.items():
            yield value, key
            yield from fields(child)
    elif isinstance(value, list):
        for child in value:
            yield from fields(child)


def with_mistake(original: JsonObject, dice: random.Random) -> JsonObject:
    """Returns a copy in which one field is missing, is misspelt, or has a wrong value. A few such copies are still valid."""
    broken = copy.deepcopy(original)
    mapping, key = dice.choice(list(fields(broken["spec"])) or [(broken, "spec")])
    value = mapping.pop(key)
    replacements: list[JsonObject] = [{}, {f"{key}z": value}, {key: dice.choice(WRONG_VALUES)}]
    mapping.update(dice.choices(replacements, weights=[1, 1, 3])[0])
    return broken


def random_objects(dice: random.Random) -> list[JsonObject]:
    """Returns objects of each kind, with and without a mistake, in random order."""
    objects = plausible_objects(dice) + [with_mistake(one, dice) for one in plausible_objects(dice)]
    return dice.sample(objects, len(objects))
