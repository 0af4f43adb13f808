"""Guards that may be open after a failover. The real calls succeed either way, so they show nothing."""

from collections.abc import Sequence

from scenarios.readiness.manifests import PORT, App, Manifest, operation, source
from scenarios.readiness.transport import Request
from scenarios.readiness.trial import Kinds, Place, Trial

kinds = Kinds()
ADMIN = operation(paths=["/admin*"])
DEBUG = operation(paths=["/debug*"])
GUARDING_SCRIPT = """function envoy_on_request(handle)
  if handle:headers():get(":path") == "/admin" then handle:respond({[":status"] = "403"}, "") end
end"""
MARKING_SCRIPT = 'function envoy_on_response(handle) handle:headers():add("x-region", "east") end'


def with_admin_page(trial: Trial) -> App:
    call = trial.served(protocol="http")
    call.forbidden = Request("/admin")
    return call.callee


def custom_policy(trial: Trial, clusters_with_provider: Sequence[str]) -> Manifest:
    """Returns a policy that asks a server outside the mesh, which refuses /admin."""
    host = trial.deploy(App(trial.name, "authorizer"), Place.OUTSIDE)
    for cluster in clusters_with_provider:
        trial.providers[cluster].append({"name": trial.name, "envoyExtAuthzHttp": {"service": host, "port": PORT, "timeout": "5s"}})
    return with_admin_page(trial).policy("AuthorizationPolicy", "ask", action="CUSTOM", provider={"name": trial.name}, rules=[{}])


@kinds.add
def deny_missing(trial: Trial) -> None:
    trial.differ(with_admin_page(trial).deny(ADMIN))


@kinds.add
def one_of_two_denies_missing(trial: Trial) -> None:
    callee = with_admin_page(trial)
    trial.apply(callee.deny(DEBUG, name="no-debug"))
    trial.differ(callee.deny(ADMIN, name="no-admin"))


@kinds.add
def deny_lacks_a_path(trial: Trial) -> None:
    callee = with_admin_page(trial)
    trial.differ(callee.deny(operation(paths=["/debug*", "/admin*"])), callee.deny(DEBUG))


@kinds.add
def deny_still_in_dry_run(trial: Trial) -> None:
    callee = with_admin_page(trial)
    dry_run = callee.deny(ADMIN)
    dry_run.annotations["istio.io/dry-run"] = "true"
    trial.differ(callee.deny(ADMIN), dry_run)


@kinds.add
def deny_selects_old_version(trial: Trial) -> None:
    callee = with_admin_page(trial)
    policy = callee.deny(ADMIN)
    policy.spec["selector"]["matchLabels"]["version"] = "v1"
    trial.apply(policy)
    trial.standby_pod(callee).labels["version"] = "v2"


@kinds.add
def deny_of_stranger_missing(trial: Trial) -> None:
    call = trial.served(Place.EXPORTED)
    rule = source(principals=[trial.add_stranger(call).principal()])
    trial.differ(call.callee.manifest("AuthorizationPolicy", action="DENY", rules=[rule]))


@kinds.add
def allow_missing(trial: Trial) -> None:
    call = trial.served(Place.EXPORTED)
    trial.add_stranger(call)
    trial.differ(call.callee.allow(source(principals=[call.caller.principal()])))


@kinds.add
def allow_all_left_from_debugging(trial: Trial) -> None:
    call = trial.served(Place.EXPORTED)
    trial.add_stranger(call)
    trial.apply(call.callee.allow(source(principals=[call.caller.principal()])))
    trial.change(call.callee.allow({}, name="debugging"))


@kinds.add
def former_caller_still_allowed(trial: Trial) -> None:
    call = trial.served(Place.EXPORTED)
    outdated = call.callee.allow(source(principals=[call.caller.principal(), trial.add_stranger(call).principal()]))
    trial.differ(call.callee.allow(source(principals=[call.caller.principal()])), outdated)


@kinds.add
def guarding_script_missing(trial: Trial) -> None:
    trial.differ(with_admin_page(trial).script(GUARDING_SCRIPT))


@kinds.add
def custom_policy_missing(trial: Trial) -> None:
    trial.differ(custom_policy(trial, trial.outage.clusters))


@kinds.add
def provider_missing(trial: Trial) -> None:
    trial.apply(custom_policy(trial, trial.outage.home))


@kinds.add
def same_authorizer(trial: Trial) -> None:
    trial.apply(custom_policy(trial, trial.outage.clusters))


@kinds.add
def deny_split_in_two(trial: Trial) -> None:
    callee = with_admin_page(trial)
    usual = trial.dice.choice([callee.deny(ADMIN, DEBUG), callee.deny(operation(paths=["/admin*", "/debug*"]))])
    trial.differ(usual, callee.deny(DEBUG, name="no-debug"), callee.deny(ADMIN, name="no-admin"))


@kinds.add
def deny_for_whole_namespace(trial: Trial) -> None:
    callee = with_admin_page(trial)
    trial.differ(callee.deny(ADMIN), callee.manifest("AuthorizationPolicy", action="DENY", rules=[ADMIN]))


@kinds.add
def new_deny_reaches_standby_first(trial: Trial) -> None:
    callee = with_admin_page(trial)
    trial.differ(callee.deny(ADMIN), callee.deny(operation(paths=["/admin*", "/debug*"])))


@kinds.add
def audit_only_at_home(trial: Trial) -> None:
    trial.differ(trial.served().callee.policy("AuthorizationPolicy", "audit", action="AUDIT", rules=[{}]))


@kinds.add
def marking_script_only_at_home(trial: Trial) -> None:
    trial.differ(trial.served(protocol="http").callee.script(MARKING_SCRIPT))
