"""Services, ports, exports and outside hosts that the standby may not reach."""

from scenarios.readiness.manifests import PORT, SECOND_PORT, App
from scenarios.readiness.trial import BYSTANDER, HOME_REGION, IN_MESH, STANDBY, Kinds, Place, Trial

kinds = Kinds()


@kinds.add
def not_deployed(trial: Trial) -> None:
    trial.omit(trial.served().callee)


@kinds.add
def scaled_to_zero(trial: Trial) -> None:
    trial.pods.remove(trial.standby_pod(trial.dependency(Place.LOCAL).callee))


@kinds.add
def service_selects_nothing(trial: Trial) -> None:
    trial.change(trial.served().callee.service(track="stable"))


@kinds.add
def deployed_in_other_namespace(trial: Trial) -> None:
    callee = trial.dependency(Place.LOCAL).callee
    trial.omit(callee)
    misplaced = App(trial.name, callee.name, callee.protocol)
    trial.run(misplaced, [STANDBY])
    trial.apply(misplaced.service(), [STANDBY])


@kinds.add
def export_missing(trial: Trial) -> None:
    trial.remove(trial.served(Place.EXPORTED).callee.manifest("ServiceExport"))


@kinds.add
def standby_exports_only_to_itself(trial: Trial) -> None:
    trial.change(trial.served(Place.EXPORTED).callee.manifest("ServiceExport", consumers=[STANDBY]))


@kinds.add
def standby_is_no_consumer(trial: Trial) -> None:
    trial.apply(trial.dependency(Place.CENTRAL).callee.manifest("ServiceExport", consumers=trial.outage.home), [BYSTANDER])


@kinds.add
def constraint_rules_standby_out(trial: Trial) -> None:
    constraints = trial.dice.choice([{"never": [STANDBY]}, {"regions": [HOME_REGION]}])
    trial.prefer_home(trial.served(Place.EXPORTED).callee, constraints=constraints)


@kinds.add
def local_name_of_exported_service(trial: Trial) -> None:
    call = trial.dependency(Place.EXPORTED)
    call.host = call.callee.host("cluster.local")
    trial.omit(call.callee)
    trial.deploy(call.callee, Place.CENTRAL)


@kinds.add
def port_has_other_number(trial: Trial) -> None:
    trial.change(trial.served().callee.service({8080: PORT}))


@kinds.add
def called_port_missing(trial: Trial) -> None:
    call = trial.served()
    call.port = SECOND_PORT
    trial.apply(call.callee.service({PORT: PORT, SECOND_PORT: SECOND_PORT}), trial.outage.home)


@kinds.add
def service_private_to_its_namespace(trial: Trial) -> None:
    service = trial.dependency(Place.LOCAL).callee.service()
    service.annotations["networking.istio.io/exportTo"] = "."
    trial.change(service)


@kinds.add
def sidecar_hides_namespace(trial: Trial) -> None:
    call = trial.dependency(*Place)
    trial.differ(call.caller.scope("./*", f"{call.callee.namespace}/*"), call.caller.scope("./*"))


@kinds.add
def entry_missing(trial: Trial) -> None:
    trial.remove(trial.dependency(Place.OUTSIDE).callee.manifest("ServiceEntry"))


@kinds.add
def entry_has_other_port(trial: Trial) -> None:
    call = trial.dependency(Place.OUTSIDE)
    trial.change(call.callee.entry(call.host, trial.outside_address, port=8443))


@kinds.add
def entry_private_to_its_namespace(trial: Trial) -> None:
    call = trial.dependency(Place.OUTSIDE)
    trial.change(call.callee.entry(call.host, trial.outside_address, exportTo=["."]))


@kinds.add
def no_difference(trial: Trial) -> None:
    trial.dependency(*Place)


@kinds.add
def unused_port_missing(trial: Trial) -> None:
    trial.apply(trial.served().callee.service({PORT: PORT, SECOND_PORT: SECOND_PORT}), trial.outage.home)


@kinds.add
def other_target_port(trial: Trial) -> None:
    trial.change(trial.served().callee.service({PORT: SECOND_PORT}))


@kinds.add
def sidecar_shows_what_is_called(trial: Trial) -> None:
    call = trial.dependency(*IN_MESH)
    trial.change(call.caller.scope(f"{call.callee.namespace}/*"))


@kinds.add
def entry_with_wildcard(trial: Trial) -> None:
    call = trial.dependency(Place.OUTSIDE, protocol="http")
    trial.change(call.callee.entry(f"*.{trial.name}.test", trial.outside_address))


@kinds.add
def dependency_served_by_third_cluster(trial: Trial) -> None:
    callee = trial.dependency(Place.EXPORTED).callee
    trial.omit(callee)
    trial.deploy(callee, Place.CENTRAL)
