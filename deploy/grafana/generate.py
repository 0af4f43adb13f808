#!/usr/bin/env python3
"""Writes the Grafana dashboards beside this file. With --check, fails if one of them is not up to date."""

import json
import sys
from dataclasses import dataclass
from pathlib import Path

DATASOURCE = {"type": "prometheus", "uid": "${datasource}"}


@dataclass(frozen=True)
class Query:
    expression: str
    # The labels that name a line.
    labels: tuple[str, ...]

    def within(self, template: str) -> Query:
        return Query(template.format(self.expression), self.labels)

    def legend(self) -> str:
        """Returns the labels in order, with an arrow before the cluster at the other end."""
        parts = [("→ " if label in ("cluster", "destination_cluster") else "") + "{{" + label + "}}" for label in self.labels]
        return " ".join(parts)


@dataclass(frozen=True)
class Panel:
    title: str
    description: str
    query: Query
    unit: str = "short"


def by(function: str, series: str, *labels: str) -> Query:
    """Aggregates by the cluster of the reporting process, and by further labels."""
    labels = ("local_cluster", *labels)
    join = '* on (job, instance) group_left (local_cluster) isthmus_component_info{local_cluster=~"$cluster"}'
    expression = f"{function} by ({', '.join(labels)}) ({series} {join})"
    return Query(expression, tuple(label for label in labels if label != "le"))


def rate(counter: str, *labels: str) -> Query:
    return by("sum", f"rate({counter}[$__rate_interval])", *labels)


def faults(counter: str, *labels: str) -> Query:
    """A counter of faults exists only after the first one. Until then each cluster has a line at 0."""
    return rate(counter, *labels).within("{} or on (local_cluster) " + ZERO)


def requests(matchers: str = "") -> Query:
    series = f'istio_requests_total{{reporter="source",source_cluster=~"$cluster"{matchers}}}'
    labels = ("source_cluster", "destination_cluster")
    return Query(f"sum by ({', '.join(labels)}) (rate({series}[$__rate_interval]))", labels)


def time_left(series: str, *labels: str) -> Query:
    return by("min", series, *labels).within("{} - time()")


ZERO = '0 * count by (local_cluster) (isthmus_component_info{{local_cluster=~"$cluster"}})'

LINKS = [
    Panel(
        "Tunnels",
        "Tunnels between east-west gateways. At 0 the other cluster is unreachable.",
        by("sum", "isthmus_gateway_tunnels", "cluster"),
    ),
    Panel(
        "Network path state",
        "The number of east-west gateways in each state.",
        by("sum", "isthmus_gateway_path_state", "cluster", "state").within("{} > 0"),
    ),
    Panel(
        "Round-trip time",
        "The highest value of any east-west gateway.",
        by("max", "isthmus_gateway_path_rtt_seconds", "cluster"),
        "s",
    ),
    Panel(
        "Packet loss",
        "The highest value of any east-west gateway.",
        by("max", "isthmus_gateway_path_loss_ratio", "cluster"),
        "percentunit",
    ),
    Panel(
        "Throughput", "Bytes that connections carry between clusters.", rate("isthmus_gateway_bytes_total", "cluster", "way"), "Bps"
    ),
    Panel(
        "Open connections",
        "Connections between the sidecars of two clusters. Each is a stream in a tunnel.",
        by("sum", "isthmus_gateway_streams_open", "cluster", "direction"),
    ),
    Panel(
        "New connections",
        "Connections to other clusters, by whether they were accepted or why they failed.",
        rate('isthmus_gateway_streams_total{direction="out"}', "cluster", "outcome"),
        "ops",
    ),
    Panel(
        "Connection setup time",
        "The 99th percentile of the time until the other east-west gateway accepts a connection.",
        rate("isthmus_gateway_answer_seconds_bucket", "cluster", "le").within("histogram_quantile(0.99, {})"),
        "s",
    ),
]

FAILOVER = [
    Panel(
        "Problems",
        "The problems that `isthmus status` reports, as each cluster sees the mesh.",
        by("max", "isthmus_control_problems", "kind", "cluster", "service").within("{} or on (local_cluster) " + ZERO),
    ),
    Panel(
        "Cluster health",
        "How each cluster sees the others. `Blind` means that the control plane is down.",
        by("max", "isthmus_control_cluster_health", "cluster", "standing").within("{} > 0"),
    ),
    Panel(
        "Traffic weight",
        "The percentage of its normal traffic that a cluster may get.",
        by("min", "isthmus_control_cluster_share_ratio", "cluster"),
        "percentunit",
    ),
    Panel("Requests", "Requests by client cluster and serving cluster, as the clients' sidecars count them.", requests(), "reqps"),
    Panel(
        "Success rate",
        "The percentage of responses that are not 5xx.",
        Query(requests(',response_code!~"5.."').expression + " / " + requests().expression, requests().labels),
        "percentunit",
    ),
    Panel(
        "Services by failover state",
        "The number of services, by where their requests go.",
        by("max", "isthmus_control_services", "state"),
    ),
    Panel(
        "Services that have failed over",
        "The percentage of each service's requests that leaves the first tier, by failover or spillover.",
        by("max", "isthmus_control_failover_ratio", "service").within("{} or on (local_cluster) " + ZERO),
        "percentunit",
    ),
    Panel(
        "Manual overrides",
        "The drains, evacuations, pins and drills (failover tests) that are in force.",
        by("max", "isthmus_control_operations", "operation"),
    ),
    Panel(
        "Failed attempts",
        "Failed attempts of requests, by response flag. Most are retried.",
        faults("isthmus_proxy_retries_total", "why"),
        "ops",
    ),
]

TRUST = [
    Panel(
        "Expiry of workload certificates",
        "Time until the first workload certificate expires. Certificates are renewed at 50 % of their lifetime.",
        time_left('isthmus_certificate_expiry_timestamp_seconds{certificate="leaf"}'),
        "s",
    ),
    Panel(
        "Expiry of CA, webhook and ingress certificates",
        "Time until the certificates of the CA, the webhook and the ingress gateways expire.",
        time_left('isthmus_certificate_expiry_timestamp_seconds{certificate!="leaf"}', "certificate"),
        "s",
    ),
    Panel(
        "Trusted root certificates",
        "A trust domain has two root certificates during a CA rotation.",
        by("max", "isthmus_trust_roots", "trust_domain"),
    ),
    Panel(
        "Expiry of root certificates",
        "Time until the last root certificate of a trust domain expires.",
        time_left("isthmus_trust_root_expiry_timestamp_seconds", "trust_domain"),
        "s",
    ),
    Panel(
        "mTLS",
        "Requests with and without mTLS, as the servers' sidecars see them.",
        rate('istio_requests_total{reporter="destination"}', "connection_security_policy"),
        "reqps",
    ),
    Panel(
        "Connections refused by sidecars", "Refused connections, by reason.", faults("isthmus_proxy_refused_total", "reason"), "ops"
    ),
    Panel(
        "Tunnels refused by east-west gateways",
        "Refused tunnels, by reason.",
        faults('isthmus_gateway_incoming_tunnels_total{outcome!="up"}', "outcome"),
        "ops",
    ),
    Panel(
        "Rejected updates from other clusters",
        "Signed updates (statements) that other clusters published, and that were not valid.",
        faults('isthmus_control_statements_heard_total{outcome!~"applied|old"}', "outcome"),
        "ops",
    ),
]

FEDERATION = [
    Panel(
        "Quorum",
        "1 while a federation member reaches a leader and a majority of the voters.",
        by("max", "isthmus_federation_quorum"),
    ),
    Panel("Raft leader", "1 for the federation member that is the leader.", by("max", "isthmus_federation_leader")),
    Panel("Federation members", "The number of Raft voters and learners.", by("max", "isthmus_federation_members", "raft_role")),
    Panel(
        "Connections between federation members",
        "1 while two federation members are connected.",
        by("max", "isthmus_federation_peer_up", "cluster"),
    ),
    Panel(
        "Replication lag",
        "Raft log entries by which a federation member is behind the most advanced one in this Prometheus.",
        by("max", "isthmus_federation_applied_index").within("scalar(max(isthmus_federation_applied_index)) - {}"),
    ),
    Panel("Raft term", "The term rises with each leader election.", by("max", "isthmus_federation_term")),
    Panel(
        "Heartbeat age",
        "Time since the last heartbeat of a control plane. A heartbeat counts as lost after 4 s.",
        by("min", "isthmus_control_heartbeat_age_seconds", "cluster"),
        "s",
    ),
    Panel(
        "Published updates",
        "Signed updates (statements) of this cluster, by the answer of its federation member.",
        rate("isthmus_control_statements_said_total", "outcome"),
        "ops",
    ),
]

BOARDS = {"links": LINKS, "failover": FAILOVER, "trust": TRUST, "federation": FEDERATION}


def panel_json(index: int, panel: Panel) -> dict[str, object]:
    return {
        "id": index + 1,
        "type": "timeseries",
        "title": panel.title,
        "description": panel.description,
        "datasource": DATASOURCE,
        "gridPos": {"x": index % 2 * 12, "y": index // 2 * 8, "w": 12, "h": 8},
        "fieldConfig": {"defaults": {"unit": panel.unit, "min": 0, "custom": {"showPoints": "never"}}, "overrides": []},
        "options": {"legend": {"showLegend": True, "displayMode": "table", "placement": "right", "calcs": ["last"]}},
        "targets": [{"refId": "A", "expr": panel.query.expression, "legendFormat": panel.query.legend()}],
    }


def board_json(name: str, panels: list[Panel]) -> dict[str, object]:
    cluster = {
        "name": "cluster",
        "label": "Seen from",
        "type": "query",
        "datasource": DATASOURCE,
        "query": "label_values(isthmus_component_info, local_cluster)",
        "refresh": 2,
        "multi": True,
        "includeAll": True,
        "current": {"text": "All", "value": "$__all"},
    }
    return {
        "uid": f"isthmus-{name}",
        "title": f"Isthmus / {name.capitalize()}",
        "tags": ["isthmus"],
        "schemaVersion": 39,
        "graphTooltip": 1,
        "refresh": "30s",
        "time": {"from": "now-1h", "to": "now"},
        "links": [{"type": "dashboards", "tags": ["isthmus"], "includeVars": True, "keepTime": True}],
        "templating": {"list": [{"name": "datasource", "type": "datasource", "query": "prometheus"}, cluster]},
        "panels": [panel_json(index, panel) for index, panel in enumerate(panels)],
    }


def main() -> None:
    for name, panels in BOARDS.items():
        path, text = Path(__file__).with_name(f"{name}.json"), json.dumps(board_json(name, panels), indent=2) + "\n"
        if sys.argv[1:] != ["--check"]:
            path.write_text(text)
        elif not path.exists() or path.read_text() != text:
            sys.exit(f"{path} is not up to date; run {sys.argv[0]}")


if __name__ == "__main__":
    main()
