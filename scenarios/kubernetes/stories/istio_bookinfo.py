"""Bookinfo as a user of Istio runs it, the load on it, and what must hold for that load in each phase of a story."""

import collections
import contextlib
import json
import math
import re
import time
from collections.abc import Iterator

from scenarios.harness import ROOT, Failed, Json, eventually, run
from scenarios.kubernetes import packets
from scenarios.kubernetes.certificates import openssl
from scenarios.kubernetes.kube import BED
from scenarios.kubernetes.mesh import BOOKINFO, SHOP, Mesh
from scenarios.kubernetes.stories.istio_setup import (
    ISTIO,
    ISTIO_SYSTEM,
    PAUSE_BEFORE_STOP,
    Checks,
    Namespace,
    allow,
    demo_urls,
    deploy_demo,
    principal,
)
from scenarios.kubernetes.traffic import TCP_MESSAGE, Result, Traffic, judge

# A second namespace that calls Bookinfo and is called by it.
NEIGHBOURS = "neighbours"
# The senders in pods. No policy names the stranger.
STRANGER = "stranger"
SENDERS = [f"caller-in-{SHOP}", f"caller-in-{NEIGHBOURS}", STRANGER]
ISTIO_INGRESS = principal(ISTIO_SYSTEM, "istio-ingressgateway")
# The share of reviews-v1 in istio_bookinfo.yaml.
SHARE_OF_V1 = 0.75
# Each of these is in requests or responses of the applications.
WORDS = ["GET /productpage", "GET /details", "GET /reviews", "GET /ratings", "Reviewer1", "ISBN", "servedBy", TCP_MESSAGE]
# The ports of the applications, of the ingress, and of the proxies of both meshes.
PORTS = {9080, 9000, 443, 8443, 15006, 15008}


class Bookinfo:
    """The applications, with Istio's sidecars and Istio's ingress gateway."""

    def __init__(self, mesh: Mesh, traffic: Traffic, checks: Checks) -> None:
        self.cluster = mesh.first
        self.traffic = traffic
        self.checks = checks
        self.rate: int = mesh.options.rate
        self.rate_in_pods = math.ceil(self.rate / 5)
        self.shop = Namespace(self.cluster, SHOP, ISTIO)
        self.neighbours = Namespace(self.cluster, NEIGHBOURS, ISTIO)
        # Pods without a mesh, whose calls the capture must be able to read.
        self.plain = Namespace(self.cluster, "plain", {})
        # The name of each phase, with the times of its beginning and its end.
        self.phases: list[tuple[str, float, float]] = []
        self.capture = traffic.directory / "bridge.pcap"
        run([BED / "istio/install", "--ingress", self.cluster.name])
        self.create_secret(ISTIO_SYSTEM)
        self.apply_policies()
        self.apply_workloads(mesh.client)

    def create_secret(self, namespace: str) -> None:
        folder = self.traffic.directory
        openssl(folder, "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=page", "-keyout", "key", "-out", "cert")
        self.cluster.kubectl("-n", namespace, "delete", "secret", "page", "--ignore-not-found")
        self.cluster.kubectl("-n", namespace, "create", "secret", "tls", "page", f"--cert={folder}/cert", f"--key={folder}/key")

    def apply_policies(self) -> None:
        callers = [principal(SHOP, "caller"), principal(NEIGHBOURS, "caller")]
        page = principal(SHOP, "bookinfo-productpage")
        self.cluster.kubectl("apply", "-f", ROOT / "scenarios/kubernetes/istio_bookinfo.yaml")
        self.shop.apply(
            allow("productpage", ISTIO_INGRESS),
            allow("details", page),
            allow("reviews", page, *callers),
            allow("ratings", principal(SHOP, "bookinfo-reviews")),
            allow("echo", *callers),
        )
        self.neighbours.apply(allow("echo", *callers))

    def apply_workloads(self, client_image: str) -> None:
        printed = self.cluster.kubectl("create", "--dry-run=client", "-o", "json", "-f", BOOKINFO / "bookinfo.yaml")
        objects = [one for one in json.loads("[" + printed.replace("}\n{", "},{") + "]") if one["kind"] != "Namespace"]
        for deployment in (one for one in objects if one["kind"] == "Deployment"):
            deployment["spec"]["replicas"] = 1
            container = deployment["spec"]["template"]["spec"]["containers"][0]
            container["lifecycle"] = PAUSE_BEFORE_STOP
            container["readinessProbe"] |= {"periodSeconds": 2, "timeoutSeconds": 5}
        self.shop.apply(*objects)
        for namespace in [self.shop, self.neighbours, self.plain]:
            deploy_demo(namespace)
        self.plain.deploy("client", idle(client_image))
        for namespace in [self.shop, self.neighbours, self.plain]:
            namespace.wait_ready()

    def start_senders(self) -> None:
        reviews = f"http://reviews.{SHOP}:9080/reviews/0"
        tcp = demo_urls(SHOP)[1]
        for namespace, urls in [(self.shop, [reviews, tcp, *demo_urls(NEIGHBOURS)]), (self.neighbours, [reviews, tcp])]:
            namespace.deploy("caller", self.traffic.pod_spec(f"caller-in-{namespace.name}", self.rate_in_pods, urls))
        forbidden = [f"http://details.{SHOP}:9080/details/0", tcp]
        self.neighbours.deploy(STRANGER, self.traffic.pod_spec(STRANGER, self.rate_in_pods, forbidden))
        for namespace in [self.shop, self.neighbours]:
            namespace.wait_ready()
            namespace.check_proxies("istio-proxy")
        self.traffic.wait_settled(SENDERS, STRANGER)

    @contextlib.contextmanager
    def visitors(self, namespace: str) -> Iterator[None]:
        """Sends requests for the page to the ingress of that namespace, once it serves the page."""

        def address() -> Json:
            return self.cluster.get("-n", namespace, "service/istio-ingressgateway")["status"]["loadBalancer"]["ingress"][0]["ip"]

        url = f"https://{eventually('the ingress has an address', address)}/productpage"
        curl = [BED / "exec", "fabric", "curl", "-fsSk", "--noproxy", "*", "-m", "10", url]
        eventually(f"the ingress in {namespace} serves the page", lambda: "ISBN" in run(curl))
        with self.traffic.from_outside(f"visitor-of-{namespace}", self.rate, url):
            yield

    @contextlib.contextmanager
    def under_load(self) -> Iterator[None]:
        """Runs the senders in pods and the capture. Afterwards it judges all phases, also if one of them has failed."""
        try:
            with packets.capture(self.cluster, self.capture):
                self.call_in_plaintext()
                self.start_senders()
                yield
                self.call_in_plaintext()
                # A sender ends after its open requests, which may still fail.
                self.shop.kubectl("delete", "deployment/caller", "--cascade=foreground")
                self.neighbours.kubectl("delete", "deployment/caller", f"deployment/{STRANGER}", "--cascade=foreground")
        finally:
            self.judge_phases()
        with self.checks.that("the capture reads the pods without a mesh, and nothing of the others"):
            self.check_capture()

    @contextlib.contextmanager
    def phase(self, name: str) -> Iterator[None]:
        """A phase begins where the last one ended, and lasts for some more requests after its action."""
        print(f"   {time.strftime('%H:%M:%S', time.gmtime())} {name}", flush=True)
        began = self.phases[-1][2] if self.phases else time.time()
        try:
            yield
            self.traffic.wait_requests(SENDERS, 10)
        finally:
            self.phases.append((name, began, time.time()))

    def judge_phases(self) -> None:
        results = self.traffic.results()
        for name, began, ended in self.phases:
            within = [one for one in results if began <= one.began < ended]
            with self.checks.that(f"{name}: no request fails, the stranger is denied, and the split is kept"):
                figures = judge(within, STRANGER)
                self.check_rates(within, ended - began)
                print(f"   {name}, {ended - began:.0f} s: {figures}; {check_split(within)}")

    def check_rates(self, results: list[Result], seconds: float) -> None:
        """Fails if a sender has paused, because it would then hide failures."""
        counts = collections.Counter((one.sender, one.url) for one in results if one.sender in SENDERS)
        visits = sum(one.sender not in SENDERS for one in results)
        is_complete = {sender for sender, _ in counts} == set(SENDERS)
        if not is_complete or min(counts.values()) < 0.8 * self.rate_in_pods * seconds or visits < 0.8 * self.rate * seconds:
            raise Failed(f"too few requests were sent in {seconds:.0f} s: {visits} for the page, and {dict(counts)}")

    def call_in_plaintext(self) -> None:
        script = f"curl -fsS -m 10 echo:9080/productpage -H 'x-words: {', '.join(WORDS)}'"
        eventually("the pods without a mesh reach each other", lambda: self.plain.shell("client", script))

    def check_capture(self) -> None:
        client = self.plain.address("client")
        # The kubelet's probes of the server are plaintext too.
        without_mesh = {client, self.plain.address("echo")}

        def is_plain(flow: packets.Flow) -> bool:
            return bool(without_mesh & {flow.source, flow.destination})

        for word, flows in packets.flows_with(self.capture, WORDS).items():
            # There was one call at the beginning of the capture, and one at its end.
            if len({flow.source_port for flow in flows if flow.source == client}) < 2:
                raise Failed(f"the capture has missed {word!r} between the pods without a mesh")
            if readable := [str(flow) for flow in flows if not is_plain(flow)]:
                raise Failed(f"{word!r} can be read in {len(readable)} flows, such as {readable[:5]}")
        connections = packets.first_bytes(self.capture, PORTS)
        without_tls = [(flow, begin) for flow, begin in connections if not begin.startswith(packets.TLS_HANDSHAKE)]
        if readable := [f"{flow} {begin!r}" for flow, begin in without_tls if not is_plain(flow)]:
            raise Failed(f"{len(readable)} connections begin without TLS, such as {readable[:5]}")
        # Each TCP request is a connection of its own, so the capture must have at least as many.
        calls = sum(one.url.startswith("tcp://") and one.succeeded for one in self.traffic.results())
        with_tls = len(connections) - len(without_tls)
        if not without_tls or with_tls < calls:
            raise Failed(f"the capture has {with_tls} connections with TLS for {calls} calls, and {len(without_tls)} without")
        print(f"   {self.capture.stat().st_size / 1e6:.0f} MB captured, {with_tls} connections begin with TLS")


def idle(image: str) -> Json:
    """Returns the spec of a pod in which a story runs commands."""
    return {"containers": [{"name": "app", "image": image, "command": ["sleep", "1000000"]}], "terminationGracePeriodSeconds": 1}


def check_split(results: list[Result]) -> str:
    versions = collections.Counter(found[1] for one in results if (found := re.search(r'"podname": ?"reviews-(v\d)', one.body)))
    total = versions.total()
    # Chance alone exceeds four standard deviations once in 16,000 phases.
    tolerance = 4 * math.sqrt(total * SHARE_OF_V1 * (1 - SHARE_OF_V1))
    if set(versions) != {"v1", "v2"} or abs(versions["v1"] - SHARE_OF_V1 * total) > tolerance:
        raise Failed(f"the reviews are not split by 75 to 25 between v1 and v2: {dict(versions)}")
    return f"{versions['v1'] / total:.0%} of {total} reviews from v1"
