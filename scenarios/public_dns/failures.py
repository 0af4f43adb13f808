"""What visitors get when a cluster fails or is drained. Each situation returns its result as a sentence."""

import contextlib
import time
from collections.abc import Iterator

from scenarios.harness import CLUSTERS, Failed, eventually
from scenarios.kubernetes.resolvers import RESOLVERS, delegation
from scenarios.kubernetes.visitors import Visitors
from scenarios.public_dns.shop import INGRESSES, Shop, cluster_at, dropping

# After the TTL, new visitors must be served within this time.
GRACE_SECONDS = 10
# The health check judges a host when it is asked, whereas the name server does so twice a second.
ANSWER_DELAY_SECONDS = 2


@contextlib.contextmanager
def visited(shop: Shop) -> Iterator[Visitors]:
    """Starts resolvers without any memory of earlier failures, and waits until their visitors are served."""
    with shop.resolvers.running(delegation(INGRESSES)), Visitors(shop.resolvers, shop.roots) as visitors:
        visitors.wait_until(lambda visit: not visit.failure, since=0)
        yield visitors


def await_move(shop: Shop, visitors: Visitors, address: str, since: float) -> None:
    """Waits until a whole TTL has passed, and no resolver leads to an address any more."""
    visitors.wait_until(lambda visit: not visit.failure and visit.address != address, since + shop.ttl, shop.ttl + 60)


def recovery(shop: Shop, visitors: Visitors, resolver: str, since: float) -> str:
    seconds = visitors.recovery(resolver, since)
    if seconds > shop.ttl + GRACE_SECONDS:
        raise Failed(f"through {resolver}, new visitors were served only after {seconds:.1f} s")
    return f"{resolver} {seconds:.1f} s"


def require_no_failure(visitors: Visitors, since: float) -> str:
    if failures := visitors.failures(since):
        raise Failed(f"{len(failures)} visitors have failed, such as {failures[0]}")
    return f"none of {sum(len(visitors.visits(resolver, since)) for resolver in RESOLVERS)} visitors failed"


def killed(shop: Shop, is_silent: bool, *only: str) -> str:
    results = []
    for resolver in RESOLVERS:
        with visited(shop) as visitors:
            address = visitors.fresh_address(resolver, shop.ttl)
            victim = cluster_at(address)
            since = time.monotonic()
            with dropping(f"ip daddr {address}") if is_silent else contextlib.nullcontext():
                shop.isthmus("cluster", "kill", victim, *only)
                await_move(shop, visitors, address, since)
            results.append(recovery(shop, visitors, resolver, since))
        eventually(f"the status says that {victim} is silent", lambda: shop.states()[victim] == "silent")
        shop.isthmus("cluster", "start", victim, *only)
        shop.await_all_serving()
    return f"new visitors are served after: {', '.join(results)}"


def cluster_killed(shop: Shop) -> str:
    return killed(shop, True)


def ingress_killed(shop: Shop) -> str:
    return killed(shop, False, "--only=ingress.sidecar")


def certificate_expires(shop: Shop) -> str:
    with visited(shop) as visitors:
        address = visitors.fresh_address("BIND", shop.ttl)
        victim = cluster_at(address)
        # Nothing changes at the moment of the expiry, so only the clock can tell the ingress.
        shop.certify(victim, seconds=4)
        since = time.monotonic() + 4
        await_move(shop, visitors, address, since)
        results = [recovery(shop, visitors, resolver, since) for resolver in RESOLVERS]
        if shop.states()[victim] != "failing" or victim in shop.named_by(victim):
            raise Failed(f"{victim} still counts as serving")
    shop.certify(victim)
    shop.await_all_serving()
    return f"new visitors are served after: {', '.join(results)}"


def application_fails(shop: Shop) -> str:
    """The service is not exported, so the ingress cannot pass its requests on to another cluster."""
    with visited(shop) as visitors:
        address = visitors.fresh_address("BIND", shop.ttl)
        victim = cluster_at(address)
        others = [cluster for cluster in CLUSTERS if cluster != victim]
        since = time.monotonic()
        shop.publish(victim, "broken.default.svc.cluster.local")
        eventually("the health check fails", lambda: not shop.health_check(victim)["serving"])
        seconds = time.monotonic() - since
        eventually(f"{victim} no longer names itself", lambda: victim not in shop.named_by(victim), ANSWER_DELAY_SECONDS)
        await_move(shop, visitors, address, time.monotonic())
        for cluster in others:
            shop.isthmus("cluster", "kill", cluster, "--only=ingress.sidecar")
        # The visitors must be back first, or else the check would pass only because the errors have ended.
        visitors.wait_until(lambda visit: bool(visit.failure) and visit.address == address, time.monotonic(), shop.ttl + 60)
        eventually("the last ingress passes its health check", lambda: shop.health_check(victim)["serving"])
        if shop.states()[victim] != "failing":
            raise Failed(f"the status does not show the errors of {victim}")
        shop.publish(victim)
    for cluster in others:
        shop.isthmus("cluster", "start", cluster, "--only=ingress.sidecar")
    shop.await_all_serving()
    return f"the ingress is withdrawn after {seconds:.1f} s"


def drained(shop: Shop) -> str:
    with visited(shop) as visitors:
        address = visitors.fresh_address("BIND", shop.ttl)
        victim = cluster_at(address)
        since = time.monotonic()
        shop.isthmus("cluster", "drain", victim, "--over", "20s")
        eventually("the status shows the share of the drain", lambda: shop.states()[victim] == "moving")
        eventually("the answers are mixed", lambda: {shop.named_by(victim) == [victim] for _ in range(10)} == {True, False})
        eventually("the drain is complete", lambda: shop.states()[victim] == "drained")
        await_move(shop, visitors, address, time.monotonic())
        # The maintenance for which it was drained.
        shop.isthmus("cluster", "kill", victim, "--only=ingress.sidecar")
        await_move(shop, visitors, address, time.monotonic())
        shop.isthmus("cluster", "start", victim, "--only=ingress.sidecar")
        shop.isthmus("cluster", "undrain", victim)
        shop.await_all_serving()
        return require_no_failure(visitors, since)


def require_own_addresses(shop: Shop, visitors: Visitors, since: float) -> str:
    """Each ingress must name itself, for longer than the resolvers may remember."""
    for cluster in CLUSTERS:
        eventually(f"{cluster} names itself", lambda: all(shop.named_by(cluster) == [cluster] for _ in range(10)))
    visitors.wait_until(lambda visit: not visit.failure, time.monotonic() + shop.ttl)
    return require_no_failure(visitors, since)


def all_drained(shop: Shop) -> str:
    with visited(shop) as visitors:
        since = time.monotonic()
        for cluster in CLUSTERS:
            shop.isthmus("cluster", "drain", cluster, "--over", "0s")
        result = require_own_addresses(shop, visitors, since)
    shop.isthmus("cluster", "undrain", *CLUSTERS)
    shop.await_all_serving()
    return result


def links_cut(shop: Shop) -> str:
    """The first cluster is drained, so it has to stop naming the clusters that it no longer hears."""
    with visited(shop) as visitors:
        since = time.monotonic()
        shop.isthmus("cluster", "drain", CLUSTERS[0], "--over", "0s")
        eventually("the drain is complete", lambda: shop.states()[CLUSTERS[0]] == "drained")
        with dropping("meta l4proto { tcp, udp } th dport 15443"):
            result = require_own_addresses(shop, visitors, since)
    shop.isthmus("cluster", "undrain", CLUSTERS[0])
    shop.await_all_serving()
    return result


def control_stopped(shop: Shop) -> str:
    """One ingress also restarts, and so answers from its disk."""
    for cluster in CLUSTERS:
        shop.isthmus("cluster", "kill", cluster, "--only=control")
    shop.isthmus("cluster", "kill", CLUSTERS[0], "--only=ingress.sidecar")
    shop.isthmus("cluster", "start", CLUSTERS[0], "--only=ingress.sidecar")
    eventually("the ingress answers after its restart", lambda: shop.named_by(CLUSTERS[0]))
    with visited(shop) as visitors:
        result = require_own_addresses(shop, visitors, time.monotonic())
    for cluster in CLUSTERS:
        shop.isthmus("cluster", "start", cluster, "--only=control")
    shop.await_all_serving()
    return result
