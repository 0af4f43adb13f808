"""Routes, subsets and releases that have not reached all clusters."""

from scenarios.readiness.manifests import PORT, App
from scenarios.readiness.trial import BYSTANDER, IN_MESH, STANDBY, Kinds, Place, Trial

kinds = Kinds()


def keep_on_first_version(trial: Trial, app: App) -> None:
    trial.apply(app.subsets("v1", "v2"))
    trial.apply(app.split(v1=100))


def with_unfinished_version(trial: Trial) -> App:
    callee = trial.dependency(Place.CENTRAL).callee
    keep_on_first_version(trial, callee)
    for pod in trial.run(callee, [BYSTANDER], "v2"):
        pod.is_broken = True
    return callee


@kinds.add
def subset_without_pods(trial: Trial) -> None:
    callee = trial.served().callee
    keep_on_first_version(trial, callee)
    trial.standby_pod(callee).labels["version"] = "v0"


@kinds.add
def subset_not_defined(trial: Trial) -> None:
    callee = trial.dependency(*IN_MESH).callee
    keep_on_first_version(trial, callee)
    trial.differ(callee.subsets("v1"), *trial.dice.choice([[], [callee.subsets("v0")]]))


@kinds.add
def route_to_retired_version(trial: Trial) -> None:
    callee = trial.dependency(*IN_MESH).callee
    trial.apply(callee.subsets("v0", "v1"))
    trial.differ(callee.split(v1=100), callee.split(v0=100))


@kinds.add
def route_missing(trial: Trial) -> None:
    trial.remove(with_unfinished_version(trial).route())


@kinds.add
def route_to_retired_service(trial: Trial) -> None:
    trial.change(trial.dependency(*IN_MESH).callee.route(route=[{"destination": {"host": "legacy"}}]))


@kinds.add
def http_route_to_retired_service(trial: Trial) -> None:
    callee = trial.dependency(Place.LOCAL, protocol="http").callee
    parent = {"group": "", "kind": "Service", "name": callee.name}
    trial.change(callee.manifest("HTTPRoute", parentRefs=[parent], rules=[{"backendRefs": [{"name": "legacy", "port": PORT}]}]))


@kinds.add
def fault_left_from_experiment(trial: Trial) -> None:
    callee = trial.dependency(*IN_MESH, protocol="http").callee
    trial.change(callee.route(fault={"abort": {"httpStatus": 503, "percentage": {"value": 100}}}))


@kinds.add
def maintenance_page_left(trial: Trial) -> None:
    callee = trial.dependency(*IN_MESH, protocol="http").callee
    trial.change(callee.manifest("VirtualService", hosts=[callee.name], http=[{"directResponse": {"status": 503}}]))


@kinds.add
def newer_release_in_standby(trial: Trial) -> None:
    trial.standby_pod(trial.served().callee).labels["version"] = "v2"


@kinds.add
def canary_with_other_weights(trial: Trial) -> None:
    callee = trial.dependency(Place.CENTRAL).callee
    trial.run(callee, [BYSTANDER], "v2")
    trial.apply(callee.subsets("v1", "v2"))
    trial.differ(callee.split(v1=50, v2=50), callee.split(v1=90, v2=10))


@kinds.add
def canary_only_at_home(trial: Trial) -> None:
    callee = trial.dependency(Place.LOCAL).callee
    trial.run(callee, trial.outage.home, "v2")
    trial.apply(callee.subsets("v1", "v2"))
    trial.differ(callee.split(v1=50, v2=50), *trial.dice.choice([[], [callee.split(v1=100)], [callee.split(v1=100, v2=0)]]))


@kinds.add
def rollout_finished_in_standby(trial: Trial) -> None:
    callee = trial.dependency(Place.LOCAL).callee
    keep_on_first_version(trial, callee)
    trial.standby_pod(callee).labels["version"] = "v2"
    trial.apply(callee.split(v2=100), [STANDBY])


@kinds.add
def timeout_only_at_home(trial: Trial) -> None:
    trial.differ(trial.dependency(*IN_MESH, protocol="http").callee.route(timeout="20s", retries={"attempts": 1}))


@kinds.add
def other_load_balancer(trial: Trial) -> None:
    callee = trial.dependency(*IN_MESH).callee
    trial.change(callee.manifest("DestinationRule", host=callee.name, trafficPolicy={"loadBalancer": {"simple": "RANDOM"}}))
