"""Policies and limits that may refuse the real callers after a failover."""

from scenarios.readiness.manifests import PORT, SECOND_PORT, operation, source
from scenarios.readiness.transport import Request
from scenarios.readiness.trial import BYSTANDER, IN_MESH, STANDBY, Kinds, Place, Trial

kinds = Kinds()
OTHER_CALLER = "cluster.local/ns/office/sa/reports"
SMALL_LIMIT = {"requests": 6, "period": "1m", "burst": 2}


@kinds.add
def caller_not_listed(trial: Trial) -> None:
    call = trial.served()
    usual = call.callee.allow(source(principals=[OTHER_CALLER, call.caller.principal()]))
    trial.differ(usual, call.callee.allow(source(principals=[OTHER_CALLER])))


@kinds.add
def namespace_not_listed(trial: Trial) -> None:
    call = trial.served()
    usual = call.callee.allow(source(namespaces=[call.callee.namespace, call.caller.namespace]))
    trial.differ(usual, call.callee.allow(source(namespaces=[call.callee.namespace])))


@kinds.add
def default_deny_without_exception(trial: Trial) -> None:
    call = trial.served()
    trial.apply(call.callee.manifest("AuthorizationPolicy"))
    trial.differ(call.callee.allow(source(principals=[call.caller.principal()])))


@kinds.add
def block_left_from_incident(trial: Trial) -> None:
    call = trial.served()
    rule = trial.dice.choice([{}, source(notNamespaces=[call.callee.namespace]), operation(ports=[str(PORT)])])
    trial.change(call.callee.deny(rule))


@kinds.add
def policy_names_home(trial: Trial) -> None:
    call = trial.dependency(*IN_MESH)
    principals = [call.caller.principal(f"{cluster}.mesh.local") for cluster in trial.outage.home]
    trial.apply(call.callee.allow(trial.dice.choice([source(principals=principals), source(clusters=["us-east*"])])))


@kinds.add
def other_service_account(trial: Trial) -> None:
    call = trial.dependency(*IN_MESH)
    trial.apply(call.callee.allow(source(serviceAccounts=[f"{call.caller.namespace}/{call.caller.name}"])))
    trial.standby_pod(call.caller).account = "default"


@kinds.add
def policy_names_other_target_port(trial: Trial) -> None:
    callee = trial.served().callee
    trial.apply(callee.allow(operation(ports=[str(PORT)])))
    trial.change(callee.service({PORT: SECOND_PORT}))


@kinds.add
def http_rule_on_tcp_port(trial: Trial) -> None:
    trial.change(trial.served(protocol="tcp").callee.deny(operation(paths=["/admin*"])))


@kinds.add
def blocked_addresses(trial: Trial) -> None:
    """The rule also denies callers of other clusters, whose addresses are not known."""
    trial.change(trial.served().callee.deny(source(ipBlocks=["203.0.113.0/24"])))


@kinds.add
def read_only_standby(trial: Trial) -> None:
    call = trial.served(protocol="http")
    call.request = Request(method="POST")
    trial.differ(call.callee.allow(operation(methods=["GET", "POST"])), call.callee.allow(operation(methods=["GET"])))


@kinds.add
def used_path_still_blocked(trial: Trial) -> None:
    call = trial.served(protocol="http")
    call.request = Request("/v2/orders")
    trial.change(call.callee.deny(operation(paths=["/v2/*"])))


@kinds.add
def small_limit(trial: Trial) -> None:
    callee = trial.served(protocol="http").callee
    trial.is_rare = False
    limit = callee.limit(**SMALL_LIMIT)
    limit.spec["scope"] = trial.dice.choice(["Proxy", "Cluster"])
    trial.differ(callee.limit(requests=500), limit)


@kinds.add
def small_limit_for_caller(trial: Trial) -> None:
    call = trial.served(protocol="http")
    trial.is_rare = False
    by_name = call.callee.limit(match={"callers": [f"{call.caller.namespace}/*"]}, **SMALL_LIMIT)
    trial.change(trial.dice.choice([by_name, call.callee.limit(per=["Caller"], **SMALL_LIMIT)]))


@kinds.add
def small_outbound_limit(trial: Trial) -> None:
    limit = trial.dependency(*IN_MESH, protocol="http").caller.limit(**SMALL_LIMIT)
    limit.spec["direction"] = "Outbound"
    trial.is_rare = False
    trial.change(limit)


@kinds.add
def lower_but_ample_limit(trial: Trial) -> None:
    callee = trial.served(protocol="http").callee
    trial.differ(callee.limit(requests=5000), callee.limit(requests=100))


@kinds.add
def limit_on_other_requests(trial: Trial) -> None:
    callee = trial.served().callee
    # No limit applies to a TCP port.
    rule = {} if callee.protocol == "tcp" else {"match": {"path": {"prefix": "/login"}}}
    trial.change(callee.limit(**rule, **SMALL_LIMIT))


@kinds.add
def retired_caller_not_listed(trial: Trial) -> None:
    call = trial.served()
    usual = call.callee.allow(source(principals=[OTHER_CALLER, call.caller.principal()]))
    trial.differ(usual, call.callee.allow(source(principals=[call.caller.principal()])))


@kinds.add
def caller_spelled_differently(trial: Trial) -> None:
    call = trial.served()
    by_account = source(serviceAccounts=[f"{call.caller.namespace}/{call.caller.name}"])
    trial.differ(call.callee.allow(source(principals=[call.caller.principal()])), call.callee.allow(by_account, name="accounts"))


@kinds.add
def each_cluster_admits_itself(trial: Trial) -> None:
    callee = trial.dependency(Place.LOCAL).callee
    for cluster in trial.clusters_of(callee):
        trial.apply(callee.allow(source(clusters=[cluster])), [cluster])


@kinds.add
def other_service_account_is_admitted(trial: Trial) -> None:
    call = trial.dependency(*IN_MESH)
    trial.apply(call.callee.allow(source(namespaces=[call.caller.namespace])))
    trial.standby_pod(call.caller).account = f"{call.caller.name}-{STANDBY}"


@kinds.add
def policy_on_trial(trial: Trial) -> None:
    policy = trial.served().callee.deny({})
    policy.annotations["istio.io/dry-run"] = "true"
    trial.change(policy)


@kinds.add
def third_choice_denies(trial: Trial) -> None:
    callee = trial.served(Place.EXPORTED).callee
    trial.deploy(callee, Place.CENTRAL)
    trial.apply(callee.deny({}), [BYSTANDER])
