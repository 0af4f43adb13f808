"""Runs the queries of a Grafana board as Grafana does, with the choices that its variables offer."""

import json
import re
from collections.abc import Iterator
from pathlib import Path

from scenarios.harness import Json
from scenarios.monitoring.servers import Prometheus

Choice = dict[str, str]
BUILT_IN: Choice = {"__rate_interval": "1m", "__interval": "15s", "__range": "5m"}


class Board:
    def __init__(self, path: Path) -> None:
        document = json.loads(path.read_text(encoding="utf-8-sig"))
        self.queries = list(expressions(document))
        self.variables = [one for one in document["templating"]["list"] if one["type"] in ("query", "custom")]

    def without_data(self, prometheus: Prometheus, queries: list[str]) -> list[str]:
        """Returns the queries that are empty whatever the user chooses."""
        for choice in choices(prometheus, self.variables, BUILT_IN):
            queries = [query for query in queries if not prometheus.query(substitute(query, choice))]
            if not queries:
                break
        return queries


def expressions(panel: Json) -> Iterator[str]:
    for target in panel.get("targets", []):
        if target.get("expr"):
            # With this default a query would pass without any metric.
            yield re.sub(r"or\s+vector\(0\)", "", target["expr"])
    for child in panel.get("panels", []):
        yield from expressions(child)


def substitute(query: str, choice: Choice) -> str:
    return re.sub(r"\$\{(\w+)\}|\$(\w+)", lambda found: choice.get(found[1] or found[2], found[0]), query)


def choices(prometheus: Prometheus, variables: list[Json], chosen: Choice) -> Iterator[Choice]:
    if not variables:
        yield chosen
        return
    variable, *later = variables
    values = options(prometheus, variable, chosen)
    for value in [f"({'|'.join(values)})"] if variable.get("includeAll") else values:
        yield from choices(prometheus, later, chosen | {variable["name"]: value})


def options(prometheus: Prometheus, variable: Json, chosen: Choice) -> list[str]:
    query = variable["query"]
    query = substitute(query if isinstance(query, str) else query["query"], chosen).strip()
    if found := re.fullmatch(r"label_values\((?:(.*),)?\s*(\w+)\)", query, re.DOTALL):
        texts = prometheus.api(f"label/{found[2]}/values", **({"match[]": found[1]} if found[1] else {}))
    elif found := re.fullmatch(r"query_result\((.*)\)", query, re.DOTALL):
        texts = [",".join(f'{name}="{value}"' for name, value in labels.items()) for labels in prometheus.query(found[1])]
    else:
        texts = [text.strip() for text in query.split(",")]
    pattern = variable.get("regex", "").strip("/") or "(.*)"
    return sorted({found[1] for text in texts if (found := re.search(pattern, text))})


def between(query: str, source: str, destination: str) -> str:
    """Narrows a query to the calls from one cluster to another."""
    return re.sub(
        r"istio_(request|response|tcp)\w+\{", rf'\g<0>source_cluster="{source}",destination_cluster="{destination}",', query
    )


def is_empty_in_istio(query: str, board: Board) -> bool:
    """The stats filter of Istio's sidecar knows the security policy only as a server, and reports `unknown` as a client.

    The board shows those calls by the opposite query, which must exist and have data."""

    def words(text: str) -> list[str]:
        return sorted(re.findall(r"[\w.]+|!=", text))

    opposite = query.replace('connection_security_policy="mutual_tls"', 'connection_security_policy!="mutual_tls"')
    return 'reporter="source"' in query and opposite != query and words(opposite) in map(words, board.queries)


def needs_plain_client(query: str) -> bool:
    """Only a client without a sidecar gives these data, and only with traffic capture."""
    return 'reporter="destination"' in query and 'connection_security_policy!="mutual_tls"' in query


def needs_plaintext(query: str) -> bool:
    """Calls between clusters never give these data."""
    return needs_plain_client(query) or 'destination_principal!~"spiffe' in query
