"""The objects that the trials apply, as users write them."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from scenarios.harness import API_VERSIONS, JsonObject

ROOT_NAMESPACE = "isthmus-system"
PORT = 8000
SECOND_PORT = 9000


@dataclass
class Manifest:
    kind: str
    namespace: str
    name: str
    spec: JsonObject
    annotations: dict[str, str] = field(default_factory=dict)

    @property
    def file_name(self) -> str:
        return f"{self.namespace}-{self.kind}-{self.name}.yaml"

    def document(self) -> JsonObject:
        metadata = {"name": self.name, "namespace": self.namespace, "annotations": self.annotations}
        content = {"type": "kubernetes.io/tls", "stringData": self.spec} if self.kind == "Secret" else {"spec": self.spec}
        return {"apiVersion": API_VERSIONS[self.kind], "kind": self.kind, "metadata": metadata, **content}


@dataclass(frozen=True)
class App:
    """An application, whose name is also that of its Service, its service account and its label `app`."""

    namespace: str
    name: str
    protocol: str = "http"

    def host(self, domain: str) -> str:
        return f"{self.name}.{self.namespace}.svc.{domain}"

    def principal(self, trust_domain: str = "cluster.local") -> str:
        return f"{trust_domain}/ns/{self.namespace}/sa/{self.name}"

    def manifest(self, kind: str, **spec: object) -> Manifest:
        return Manifest(kind, self.namespace, self.name, spec)

    def service(self, target_ports: dict[int, int] | None = None, **selector: str) -> Manifest:
        targets = target_ports or {PORT: PORT}
        ports = [{"name": f"{self.protocol}-{port}", "port": port, "targetPort": target} for port, target in targets.items()]
        return self.manifest("Service", selector={"app": self.name, **selector}, ports=ports)

    def policy(self, kind: str, name: str, **spec: object) -> Manifest:
        return Manifest(kind, self.namespace, name, {"selector": {"matchLabels": {"app": self.name}}, **spec})

    def allow(self, *rules: JsonObject, name: str = "callers") -> Manifest:
        return self.policy("AuthorizationPolicy", name, rules=rules)

    def deny(self, *rules: JsonObject, name: str = "blocked") -> Manifest:
        return self.policy("AuthorizationPolicy", name, action="DENY", rules=rules)

    def limit(self, **rule: object) -> Manifest:
        return self.policy("RateLimit", "limit", rules=[{"name": "requests", **rule}])

    def script(self, code: str) -> Manifest:
        return self.policy("TrafficExtension", "script", match=[{"mode": "SERVER"}], lua={"inlineCode": code})

    def scope(self, *hosts: str) -> Manifest:
        return self.manifest("Sidecar", workloadSelector={"labels": {"app": self.name}}, egress=[{"hosts": hosts}])

    def subsets(self, *versions: str) -> Manifest:
        subsets = [{"name": version, "labels": {"version": version}} for version in versions]
        return self.manifest("DestinationRule", host=self.name, subsets=subsets)

    def split(self, **weights: int) -> Manifest:
        route = [{"destination": {"host": self.name, "subset": subset}, "weight": weight} for subset, weight in weights.items()]
        return self.route(route=route)

    def route(self, **rule: object) -> Manifest:
        rules = [{"route": [{"destination": {"host": self.name}}], **rule}]
        return self.manifest("VirtualService", hosts=[self.name], **{self.protocol: rules})

    def entry(self, host: str, address: str, port: int = PORT, **spec: object) -> Manifest:
        ports = [{"number": port, "name": self.protocol, "protocol": self.protocol.upper(), "targetPort": PORT}]
        return self.manifest(
            "ServiceEntry", hosts=[host], resolution="STATIC", ports=ports, endpoints=[{"address": address}], **spec
        )

    def gateway(self, host: str, has_tls: bool = False) -> Manifest:
        server: JsonObject = {"hosts": [host], "port": {"number": 80, "name": "http", "protocol": "HTTP"}}
        if has_tls:
            server["port"] = {"number": 443, "name": "https", "protocol": "HTTPS"}
            server["tls"] = {"mode": "SIMPLE", "credentialName": "www"}
        return Manifest("Gateway", self.namespace, "www", {"selector": {"istio": "ingressgateway"}, "servers": [server]})

    def public_route(self, host: str) -> Manifest:
        rules = [{"route": [{"destination": {"host": self.name, "port": {"number": PORT}}}]}]
        return Manifest("VirtualService", self.namespace, "www", {"hosts": [host], "gateways": ["www"], "http": rules})


def source(**fields: Sequence[str]) -> JsonObject:
    """Returns a rule of an AuthorizationPolicy about the caller."""
    return {"from": [{"source": fields}]}


def operation(**fields: Sequence[str]) -> JsonObject:
    """Returns a rule of an AuthorizationPolicy about the request."""
    return {"to": [{"operation": fields}]}
