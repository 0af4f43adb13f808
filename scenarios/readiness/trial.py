"""A trial is one chain of services in namespaces of its own, and one way in which its standby differs from its home.

This module only describes trials. A kind of trial asks for a call, which gets a random chain in front of it, and then says what
is special about that call."""

import enum
import random
from collections import defaultdict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

from scenarios.harness import EAST, EUROPE, WEST, JsonObject
from scenarios.readiness import credentials
from scenarios.readiness.manifests import PORT, ROOT_NAMESPACE, App, Manifest
from scenarios.readiness.transport import Request

STANDBY = WEST
# This cluster has the clients and the central services. It is never taken away.
BYSTANDER = EUROPE
HOME_REGION = "east"
INGRESS = App(ROOT_NAMESPACE, "ingressgateway")


class Outage(enum.Enum):
    CLUSTER = "a cluster is killed"
    REGION = "a region of two clusters is killed"
    DRAIN = "a cluster is drained"

    @property
    def home(self) -> list[str]:
        return [EAST, f"{EAST}-2"] if self is Outage.REGION else [EAST]

    @property
    def clusters(self) -> list[str]:
        return [*self.home, STANDBY, BYSTANDER]


class Place(enum.Enum):
    """Where a called application runs."""

    # At home and in the standby, which both export it.
    EXPORTED = enum.auto()
    # At home and in the standby, each for its own callers.
    LOCAL = enum.auto()
    # Only in the bystander, which exports it.
    CENTRAL = enum.auto()
    # Outside the mesh, behind a ServiceEntry.
    OUTSIDE = enum.auto()


MOVING = (Place.EXPORTED, Place.LOCAL)
IN_MESH = (*MOVING, Place.CENTRAL)


@dataclass
class Pod:
    app: App
    cluster: str
    account: str
    labels: dict[str, str]
    is_broken: bool = False
    body: str = ""
    # It is known once the pod runs.
    address: str = ""


@dataclass
class Call:
    caller: App
    callee: App
    host: str
    port: int = PORT
    request: Request = field(default_factory=Request)
    # A request that the home refuses, and that the standby has to refuse too.
    forbidden: Request | None = None


class Trial:
    def __init__(self, number: int, kind: "Kind", outage: Outage, dice: random.Random) -> None:
        self.kind = kind.__name__
        # No name of a trial is a part of another, so a finding belongs to the trial whose name it contains.
        self.name = f"trial{number:03}"
        self.outage = outage
        self.dice = dice
        self.outside_address = f"127.250.{number}.1"
        self.chain: list[Call] = []
        self.pods: list[Pod] = []
        # The files of each cluster at the start, and the later changes of the standby's files. None deletes a file.
        self.files: dict[str, dict[str, Manifest]] = defaultdict(dict)
        self.changes: dict[str, Manifest | None] = {}
        self.providers: dict[str, list[JsonObject]] = defaultdict(list)
        # A call of a workload that the home refuses.
        self.stranger: Call | None = None
        self.visitors_roots = ""
        # The calls of a rare trial have ended when the forecast is made.
        self.is_rare = dice.random() < 0.2
        kind(self)

    def describe(self) -> str:
        hops = [f"{call.host}:{call.port}/{call.callee.protocol}" for call in self.chain]
        return " > ".join([self.chain[0].caller.name, *hops]) + (", rarely" if self.is_rare else "")

    def apply(self, manifest: Manifest, clusters: Sequence[str] = ()) -> None:
        for cluster in clusters or self.outage.clusters:
            self.files[cluster][manifest.file_name] = manifest

    def change(self, manifest: Manifest) -> None:
        """Adds or replaces an object in the standby, once the mesh runs."""
        self.changes[manifest.file_name] = manifest

    def remove(self, manifest: Manifest) -> None:
        self.changes[manifest.file_name] = None

    def differ(self, usual: Manifest, *in_standby: Manifest) -> None:
        """Gives all clusters an object. The standby later has the other objects in its place, or nothing."""
        self.apply(usual)
        self.remove(usual)
        for manifest in in_standby:
            self.change(manifest)

    def run(self, app: App, clusters: Sequence[str], version: str = "v1") -> list[Pod]:
        pods = [Pod(app, cluster, app.name, {"version": version}) for cluster in clusters]
        self.pods += pods
        return pods

    def clusters_of(self, app: App) -> list[str]:
        return sorted({pod.cluster for pod in self.pods if pod.app == app})

    def standby_pod(self, app: App) -> Pod:
        return next(pod for pod in self.pods if pod.app == app and pod.cluster == STANDBY)

    def omit(self, app: App) -> None:
        """Leaves an application out of the standby."""
        self.pods.remove(self.standby_pod(app))
        for kind in ("Service", "ServiceExport"):
            self.files[STANDBY].pop(app.manifest(kind).file_name, None)

    def deploy(self, app: App, place: Place) -> str:
        """Returns the host by which the application is called."""
        if place is Place.OUTSIDE:
            host = f"{app.name}.{self.name}.test"
            self.apply(app.entry(host, self.outside_address))
            return host
        clusters = [BYSTANDER] if place is Place.CENTRAL else [*self.outage.home, STANDBY]
        self.run(app, clusters)
        self.apply(app.service(), clusters)
        if place is Place.LOCAL:
            return app.host("cluster.local")
        self.apply(app.manifest("ServiceExport"), clusters)
        if place is Place.EXPORTED:
            self.prefer_home(app)
        return app.host("clusterset.local")

    def prefer_home(self, app: App, **spec: object) -> None:
        tiers = [{"clusters": self.outage.home}, {"clusters": [STANDBY]}]
        self.apply(app.manifest("FailoverPolicy", services={"names": [app.name]}, tiers=tiers, **spec))

    def extend(self, callee: App, place: Place) -> Call:
        """Lets the last application of the chain call another. The first caller is a client."""
        if self.chain:
            caller = self.chain[-1].callee
        else:
            caller = App(self.name, "client")
            # The clients of a drained cluster keep running.
            self.run(caller, [self.dice.choice([EAST, BYSTANDER]) if self.outage is Outage.DRAIN else BYSTANDER])
        self.chain.append(Call(caller, callee, self.deploy(callee, place)))
        return self.chain[-1]

    def visit(self, has_tls: bool = False) -> Call:
        """Begins the chain with visitors of the ingress."""
        front = App(self.name, "front")
        host = f"www.{self.name}.test"
        self.deploy(front, Place.EXPORTED)
        clusters = self.clusters_of(front)
        self.apply(front.gateway(host, has_tls), clusters)
        self.apply(front.public_route(host), clusters)
        if has_tls:
            self.apply(self.secret(host, "home"), self.outage.home)
        self.chain.append(Call(INGRESS, front, host))
        return self.chain[-1]

    def secret(self, host: str, organization: str = "standby", days: int = 90) -> Manifest:
        """Returns a Secret with a new certificate, which the visitors trust."""
        entries = credentials.certificate(host, organization, days)
        self.visitors_roots += entries["tls.crt"]
        return Manifest("Secret", self.name, "www", entries)

    def subject(self, protocol: str | None) -> App:
        # It has its own namespace, so that policies for a whole namespace affect only the last call.
        return App(f"{self.name}-data", "store", protocol or self.dice.choice(["http", "http", "tcp"]))

    def dependency(self, *places: Place, protocol: str | None = None) -> Call:
        """Returns a call whose caller moves to the standby. It is the second or third call of its chain."""
        if self.dice.random() < 0.2:
            self.visit()
        else:
            self.extend(App(self.name, "front"), Place.EXPORTED)
        if self.dice.random() < 0.35:
            self.extend(App(self.name, "middle"), self.dice.choice(MOVING))
        return self.extend(self.subject(protocol), self.dice.choice(places))

    def served(self, *places: Place, protocol: str | None = None) -> Call:
        """Returns a call whose callee moves to the standby."""
        if self.dice.random() < 0.6:
            return self.extend(self.subject(protocol), Place.EXPORTED)
        return self.dependency(*(places or MOVING), protocol=protocol)

    def add_stranger(self, call: Call) -> App:
        stranger = App(self.name, "stranger")
        self.run(stranger, [BYSTANDER])
        self.stranger = Call(stranger, call.callee, call.host)
        return stranger


Kind = Callable[[Trial], None]


class Kinds(list[Kind]):
    """The kinds of trials of one module. No kind says whether it does harm: only the outage decides that."""

    def add(self, kind: Kind) -> Kind:
        self.append(kind)
        return kind
