"""Rules for JSON Web Tokens, which may refuse the real tokens or accept others."""

from scenarios.readiness.credentials import ISSUER, KEY, bearer, key_set
from scenarios.readiness.manifests import PORT, App, Manifest, source
from scenarios.readiness.transport import Request
from scenarios.readiness.trial import Call, Kinds, Place, Trial

kinds = Kinds()


def login(call: Call, **rule: object) -> Manifest:
    keys = {} if "jwksUri" in rule else {"jwks": key_set(KEY)}
    return call.callee.policy("RequestAuthentication", "login", jwtRules=[{"issuer": ISSUER, **keys, **rule}])


def demand(call: Call) -> Manifest:
    return call.callee.allow(source(requestPrincipals=["*"]), name="logged-in")


def with_token(trial: Trial) -> Call:
    call = trial.served(protocol="http")
    call.request = Request(headers=bearer())
    call.forbidden = Request()
    return call


def with_login(trial: Trial) -> Call:
    call = with_token(trial)
    trial.apply(login(call))
    trial.apply(demand(call))
    return call


def with_key_server(trial: Trial) -> App:
    call = with_login(trial)
    server = App(trial.name, "keys")
    trial.apply(login(call, jwksUri=f"http://{trial.deploy(server, Place.LOCAL)}:{PORT}/keys"))
    for pod in trial.pods:
        if pod.app == server:
            pod.body = key_set(KEY)
    return server


@kinds.add
def old_key(trial: Trial) -> None:
    trial.change(login(with_login(trial), jwks=key_set("old")))


@kinds.add
def other_issuer(trial: Trial) -> None:
    trial.change(login(with_login(trial), issuer="https://staging.login.test"))


@kinds.add
def other_audience(trial: Trial) -> None:
    call = with_login(trial)
    trial.differ(login(call, audiences=["shop"]), login(call, audiences=["shop-staging"]))


@kinds.add
def audience_not_checked(trial: Trial) -> None:
    call = with_login(trial)
    call.forbidden = Request(headers=bearer(aud="forum"))
    trial.differ(login(call, audiences=["shop"]), login(call))


@kinds.add
def token_in_other_header(trial: Trial) -> None:
    trial.change(login(with_login(trial), fromHeaders=[{"name": "x-token"}]))


@kinds.add
def token_rule_missing(trial: Trial) -> None:
    trial.remove(login(with_login(trial)))


@kinds.add
def token_not_demanded(trial: Trial) -> None:
    trial.remove(demand(with_login(trial)))


@kinds.add
def token_optional(trial: Trial) -> None:
    call = with_token(trial)
    trial.differ(login(call, presence="REQUIRED"), login(call))


@kinds.add
def token_demanded_only_by_standby(trial: Trial) -> None:
    call = trial.served(protocol="http")
    trial.change(login(call))
    trial.change(demand(call))


@kinds.add
def key_server_missing(trial: Trial) -> None:
    trial.omit(with_key_server(trial))


@kinds.add
def key_server_in_each_cluster(trial: Trial) -> None:
    with_key_server(trial)


@kinds.add
def next_key_reaches_standby_first(trial: Trial) -> None:
    trial.change(login(with_login(trial), jwks=key_set("next", KEY)))


@kinds.add
def audiences_in_other_order(trial: Trial) -> None:
    call = with_login(trial)
    trial.differ(login(call, audiences=["shop", "app"]), login(call, audiences=["app", "shop"], forwardOriginalToken=True))
