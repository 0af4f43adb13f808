"""Public hosts, whose visitors move to the ingress of the standby."""

from scenarios.readiness.manifests import ROOT_NAMESPACE, App, Manifest, operation, source
from scenarios.readiness.transport import Request
from scenarios.readiness.trial import Kinds, Trial

kinds = Kinds()


@kinds.add
def gateway_missing(trial: Trial) -> None:
    call = trial.visit()
    trial.remove(call.callee.gateway(call.host))


@kinds.add
def public_route_missing(trial: Trial) -> None:
    call = trial.visit()
    trial.remove(call.callee.public_route(call.host))


@kinds.add
def public_route_to_retired_service(trial: Trial) -> None:
    trial.change(App(trial.name, "legacy").public_route(trial.visit().host))


@kinds.add
def gateway_without_tls(trial: Trial) -> None:
    call = trial.visit(has_tls=True)
    trial.change(call.callee.gateway(call.host))


@kinds.add
def secret_missing(trial: Trial) -> None:
    trial.visit(has_tls=True)


@kinds.add
def certificate_expired(trial: Trial) -> None:
    trial.change(trial.secret(trial.visit(has_tls=True).host, days=0))


@kinds.add
def certificate_of_other_host(trial: Trial) -> None:
    trial.visit(has_tls=True)
    trial.change(trial.secret(f"staging.{trial.name}.test"))


@kinds.add
def only_ingress_of_home_is_admitted(trial: Trial) -> None:
    call = trial.visit()
    principals = [call.caller.principal(f"{cluster}.mesh.local") for cluster in trial.outage.home]
    trial.apply(call.callee.allow(source(principals=principals)))


@kinds.add
def deny_at_ingress_missing(trial: Trial) -> None:
    call = trial.visit()
    call.forbidden = Request("/admin")
    rule = operation(hosts=[call.host], paths=["/admin*"])
    spec = {"selector": {"matchLabels": {"istio": "ingressgateway"}}, "action": "DENY", "rules": [rule]}
    trial.differ(Manifest("AuthorizationPolicy", ROOT_NAMESPACE, trial.name, spec))


@kinds.add
def wildcard_certificate(trial: Trial) -> None:
    trial.visit(has_tls=True)
    trial.change(trial.secret(f"*.{trial.name}.test", days=30))


@kinds.add
def wildcard_gateway(trial: Trial) -> None:
    trial.change(trial.visit().callee.gateway(f"*.{trial.name}.test"))
