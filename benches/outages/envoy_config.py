"""The configuration of Envoy, flat and tuned.

Each caller has an upstream cluster of its own for each service. So it balances, ejects and retries by itself, as a sidecar does.
"""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from benches.outages import http2
from benches.outages.pods import Pod, Service
from benches.outages.topology import Workload, distance
from benches.outages.traffic import ORDINARY
from scenarios.harness import JsonObject

LOOPBACK = "127.0.0.1"
# Four times the usual latency. It leaves time for a second retry before the caller gives up.
PER_TRY_SECONDS = 0.8
RETRIES = 2
# Envoy's default of three is too few for a caller whose cluster hangs, and no limit makes every overload a storm of retries.
MAX_CONCURRENT_RETRIES = 20
ERRORS_IN_A_ROW = 5
# No broken pod recovers during a trial, so Envoy does best if it does not try one again.
EJECTION_SECONDS = 60
OUTLIER_DETECTION = {
    "consecutive_5xx": ERRORS_IN_A_ROW,
    "interval": "1s",
    "base_ejection_time": f"{EJECTION_SECONDS}s",
    "max_ejection_percent": 100,
}


def typed(name: str, **fields: Any) -> JsonObject:
    return {"@type": f"type.googleapis.com/envoy.{name}", **fields}


def address(port: int) -> JsonObject:
    return {"socket_address": {"address": LOOPBACK, "port_value": port}}


def cluster_name(service: Service, caller: Workload) -> str:
    """The caller also sends this name as its host."""
    return f"{service.name}.{caller.name}.{caller.cluster}"


def endpoints(service: Service, caller: Workload, ports: Mapping[Pod, int], is_tuned: bool) -> JsonObject:
    """The file from which a cluster reads its endpoints. A tuned cluster has a priority for each distance."""
    distances = sorted({distance(caller, pod.workload) for pod in service.pods})
    priorities: dict[int, list[JsonObject]] = {}
    for pod in service.pods:
        priority = distances.index(distance(caller, pod.workload)) if is_tuned else 0
        priorities.setdefault(priority, []).append({"endpoint": {"address": address(ports[pod])}})
    groups = [{"priority": priority, "lb_endpoints": members} for priority, members in sorted(priorities.items())]
    assignment = typed("config.endpoint.v3.ClusterLoadAssignment", cluster_name=cluster_name(service, caller), endpoints=groups)
    return {"resources": [assignment]}


def cluster(service: Service, caller: Workload, endpoints_file: Path, is_tuned: bool) -> JsonObject:
    config: JsonObject = {
        "name": cluster_name(service, caller),
        "type": "EDS",
        "eds_cluster_config": {"eds_config": {"path_config_source": {"path": str(endpoints_file)}}},
        "lb_policy": "LEAST_REQUEST",
    }
    if service.protocol == "grpc":
        name = "extensions.upstreams.http.v3.HttpProtocolOptions"
        options = typed(name, explicit_http_config={"http2_protocol_options": {}})
        config["typed_extension_protocol_options"] = {f"envoy.{name}": options}
    if is_tuned:
        config["outlier_detection"] = OUTLIER_DETECTION
        # By default an ejection may take a second to reach the balancer.
        config["common_lb_config"] = {"update_merge_window": "0s"}
        config["circuit_breakers"] = {"thresholds": [{"max_retries": MAX_CONCURRENT_RETRIES}]}
    return config


def retry_policy() -> JsonObject:
    other_priorities = typed("extensions.retry.priority.previous_priorities.v3.PreviousPrioritiesConfig", update_frequency=1)
    return {
        # A 500 is left to outlier detection. Retrying it would halve the goodput when all clusters fail the same requests.
        "retry_on": "gateway-error,retriable-status-codes,unavailable,resource-exhausted",
        "retriable_status_codes": [429],
        "num_retries": RETRIES,
        "retry_priority": {"name": "envoy.retry_priorities.previous_priorities", "typed_config": other_priorities},
    }


def virtual_host(name: str, is_tuned: bool) -> JsonObject:
    action: JsonObject = {"cluster": name, "timeout": "0s"}
    routes = []
    if is_tuned:
        action["retry_policy"] = retry_policy()
        # Whoever tunes a service knows its slow routes, and gives them no timeout.
        with_timeout = action | {"retry_policy": retry_policy() | {"per_try_timeout": f"{PER_TRY_SECONDS}s"}}
        routes = [{"match": {"path": path}, "route": with_timeout} for path in (ORDINARY.path, http2.METHOD)]
    return {"name": name, "domains": [name], "routes": [*routes, {"match": {"prefix": "/"}, "route": action}]}


def bootstrap(socket_file: Path, virtual_hosts: list[JsonObject], clusters: list[JsonObject]) -> JsonObject:
    router = {"name": "envoy.filters.http.router", "typed_config": typed("extensions.filters.http.router.v3.Router")}
    manager = typed(
        "extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
        stat_prefix="callers",
        route_config={"virtual_hosts": virtual_hosts},
        http_filters=[router],
    )
    filters = [{"name": "envoy.filters.network.http_connection_manager", "typed_config": manager}]
    listener = {"name": "callers", "address": {"pipe": {"path": str(socket_file)}}, "filter_chains": [{"filters": filters}]}
    return {"node": {"id": "outages", "cluster": "outages"}, "static_resources": {"listeners": [listener], "clusters": clusters}}
