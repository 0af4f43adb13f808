"""The list of suites, from which the nightly workflow also takes its jobs. Their recipes are in .ci/long-recipes.

They run in this order. Those that need the profile `release` are last, because its build takes longest. Each limit leaves room for
the suite's builds in a fresh clone on two cores."""

from dataclasses import replace

from long_suites import needs
from long_suites.needs import Need
from long_suites.suite import Suite

ON_DEBIAN = (needs.RUST, needs.ROOT_ON_DEBIAN)
WITH_NAMESPACES = (*ON_DEBIAN, needs.NAMESPACES)
WITH_LINKS = (*WITH_NAMESPACES, needs.TUN)


def without_mesh(name: str, description: str, recipe: str, minutes: int, build: str = "long") -> Suite:
    return Suite(name, description, recipe, minutes, (needs.RUST,), build, override=None)


def local_mesh(name: str, description: str, recipe: str, minutes: int, *further: Need) -> Suite:
    return Suite(name, description, recipe, minutes, (*WITH_NAMESPACES, *further))


def benchmark(name: str, description: str, *further: Need) -> Suite:
    return Suite(name, description, name, 240, (*WITH_LINKS, *further), build="release")


def on_test_bed(name: str, description: str, recipe: str, minutes: int, *further: Need) -> Suite:
    return Suite(name, description, recipe, minutes, (*WITH_NAMESPACES, *further), uses_test_bed=True)


def kubernetes(mode: str, description: str, minutes: int, *further: Need) -> Suite:
    return on_test_bed(f"kubernetes-{mode}", description, f"script .ci/kubernetes {mode}", minutes, *further)


def rust_tests_on_kubernetes(mode: str, description: str) -> Suite:
    return replace(kubernetes(mode, description, 120), build="debug", override=None)


def variant(combination: str, *further: Need) -> Suite:
    """Returns the suite for some variants of the nodes, which have commas between them. It has the name of the first one."""
    variants = combination.split(",")
    description = f"short stories on nodes with {' and '.join(variants)}"
    return on_test_bed(
        f"kubernetes-variant-{variants[0]}", description, f"script .ci/kubernetes variants {combination}", 120, *further
    )


def kernel(platform: str, description: str, *further: Need) -> Suite:
    return Suite(
        f"kernel-{platform}", description, f"script .ci/kernels {platform}", 300, (*WITH_NAMESPACES, needs.AMD64, *further)
    )


SUITES = [
    local_mesh("diagnosis", "the causes that `isthmus status` names", "diagnosis", 90, needs.TUN),
    local_mesh("manual", "the examples of the manual", "manual", 120, needs.TUN),
    local_mesh("public-dns", "a public name through Unbound and BIND during failures, and its zone", "public-dns", 90, needs.TUN),
    local_mesh("http-proxy", "a host whose only way out is Tinyproxy", "http-proxy", 60, needs.TUN),
    Suite("instructions", "the instruction counts of the data path", "instructions", 90, ON_DEBIAN, override=None),
    local_mesh("training", "the traffic that trains the compiler for a release", "training", 60),
    local_mesh("promises", "the guarantees on real processes, with 14 new seeds", "promises --seeds 14 --steps 20", 150),
    local_mesh(
        "promises-wan",
        "the same with faults of links, with 6 new seeds",
        "promises --seeds 6 --steps 20 --emulate-wan",
        120,
        needs.TUN,
    ),
    local_mesh("readiness", "the forecast of `isthmus failover simulate` against real outages", "readiness", 150),
    local_mesh("forecasts", "the grades of the forecast after random faults, with 30 new seeds", "forecasts --seeds 30", 150),
    local_mesh("databases", "real databases and brokers across three clusters", "databases", 150, needs.TUN),
    local_mesh("servers", "real web servers behind the mesh, against the same servers without it", "servers", 90, needs.TUN),
    local_mesh("spilling", "the harm of spilling, in the simulator and on real proxies", "spilling", 150, needs.TUN),
    local_mesh("applications", "the diagnosis and the pages of generated applications, also on real proxies", "applications", 150),
    local_mesh("releases", "the programs and the stored state of earlier releases", "releases", 330, needs.RELEASES),
    Suite("upstream", "the newest schemas of the Gateway API, MCS, Istio and pods", "upstream", 60, ON_DEBIAN),
    local_mesh("firefox", "the dashboard's tests in Firefox", "firefox", 90),
    local_mesh("monitoring", "the dashboards and alerts against a real Prometheus", "monitoring", 90),
    local_mesh("jaeger", "a trace over two clusters in a real Jaeger", "jaeger", 120),
    local_mesh("churn", "no leak during 30 minutes of changes", "churn", 150),
    local_mesh("soak", "the guarantees and level memory for an hour", "promises --soak --steps 450", 180),
    without_mesh("model", "the guarantees in the model checker, with one more step", "model", 120),
    without_mesh("federation-seeds", "the simulation of Raft and its disk, with 1,000 seeds", "federation-seeds", 120),
    without_mesh("administration-seeds", "the simulation of a mesh's administration, with 40 seeds", "administration-seeds", 120),
    without_mesh("proptest", "the property tests, with 5,000 new cases each", "script .ci/proptest", 180, build="debug"),
    without_mesh("fuzz", "each target of libFuzzer, for 30 s", "fuzz", 120, build="fuzz"),
    replace(on_test_bed("test-bed", "what the mesh needs of the test bed's Kubernetes", "test-bed", 90), override=None),
    on_test_bed("kubernetes", "the short stories", "script .ci/kubernetes", 150),
    on_test_bed("kubernetes-long", "the short and the long stories", "script env ISTHMUS_KUBERNETES=always .ci/kubernetes", 330),
    kubernetes("ambient", "ambient mode, on two clusters of two nodes", 240),
    kubernetes("fleet", "a mesh from Helm values and one Secret", 120),
    kubernetes("machine", "a machine behind NAT in a mesh of clusters", 120),
    kubernetes("removal", "the ways of removing the mesh", 150),
    kubernetes("istio", "the mesh beside a real Istio", 240),
    kubernetes("rollouts", "canary releases with Flagger and Argo Rollouts", 240),
    kubernetes("issuers", "certificates from cert-manager and Vault", 180, needs.MICROMAMBA),
    kubernetes("dns", "a public name while a cluster and an ingress are lost", 120),
    kubernetes("proxy", "a cluster whose only way out is Tinyproxy", 120),
    on_test_bed("kubernetes-upgrade", "an upgrade from the last release under load", "kubernetes-upgrade", 330, needs.RELEASES),
    on_test_bed("kubernetes-monitoring", "the dashboards against Prometheus, and Kiali's graph", "kubernetes-monitoring", 150),
    rust_tests_on_kubernetes("api-server", "the Rust tests that need a real API server"),
    rust_tests_on_kubernetes("install", "the Rust tests of `isthmus install` and `isthmus check`"),
    variant("dual-stack"),
    variant("iptables"),
    variant("new-nft"),
    variant("no-pause"),
    variant("no-shell"),
    variant("network-policies"),
    variant("all"),
    variant("kubernetes-1.30,coredns-1.8.4,registry", needs.MICROMAMBA),
    variant("ipv6-only,containerd-2"),
    on_test_bed("gateway-conformance", "the conformance suite of the Gateway API", "script .ci/gateway-conformance", 180),
    on_test_bed("mcs-conformance", "the conformance suite of Multi-Cluster Services", "script .ci/kubernetes mcs", 150),
    kernel("5.10", "the README's mesh, traffic capture and the systemd service on Linux 5.10"),
    kernel("6.1", "the same on Linux 6.1"),
    kernel("6.12", "the same on Linux 6.12"),
    kernel("node", "a Kubernetes node with cgroup v2, AppArmor and IPVS", needs.MICROMAMBA),
    replace(kernel("arm64", "the README's mesh on arm64"), build="arm64", override="ISTHMUS_ARM64_BIN"),
    benchmark("failover", "every row of the matrix of failures, with its bounds on latency"),
    benchmark("outages", "the goodput in outages, against the recorded results"),
    benchmark("links", "the throughput of tunnels on links that change, against plain TCP", needs.BBR),
    benchmark("loss", "the latency of small requests with 1 % packet loss"),
]
