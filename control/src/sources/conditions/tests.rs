//! Tests of the conditions.

use isthmus_mesh::mcs::merge::ConflictKind;

use super::*;

fn diagnostic(kind: finding::Kind, field: &str, reason: &str) -> Diagnostic {
    Diagnostic { file: "f".into(), line: 0, field: field.into(), kind, reason: reason.into() }
}

fn findings<'a>(errors: &'a [Diagnostic], findings: &'a [Diagnostic]) -> ObjectFindings<'a> {
    ObjectFindings {
        is_export: false,
        has_only_events: false,
        is_remote: false,
        is_active: true,
        errors,
        findings: findings.iter().collect(),
    }
}

fn status_and_reason(condition: &DesiredCondition) -> (Option<bool>, &str) {
    (condition.status, condition.reason)
}

#[test]
fn conditions_say_what_is_invalid_and_what_is_active() {
    let invalid = finding::Kind::Invalid;
    let errors = [diagnostic(invalid, "spec.a", "it is missing"), diagnostic(invalid, "", "it is odd")];
    let with_valid_version = findings(&errors, &[]);
    let accepted = with_valid_version.accepted();
    assert_eq!(accepted.message, "spec.a: it is missing; it is odd; the last valid version stays active");
    assert_eq!(status_and_reason(&accepted), (Some(false), "Invalid"));
    assert_eq!(
        (status_and_reason(&with_valid_version.resolved()), status_and_reason(&with_valid_version.programmed())),
        ((None, "Invalid"), (Some(false), "Invalid"))
    );
    let without_valid_version = ObjectFindings { is_active: false, ..findings(&errors, &[]) };
    assert!(without_valid_version.accepted().message.ends_with("no version of it is active"));
    let partly = findings(&[], &errors[..1]);
    assert_eq!(status_and_reason(&partly.accepted()), (Some(true), "PartlyInvalid"));
    assert_eq!(
        (status_and_reason(&partly.resolved()).0, status_and_reason(&partly.programmed()).0),
        (Some(true), Some(true))
    );
    let valid = findings(&[], &[]);
    assert_eq!(valid.accepted().message, "it is active");
    let reasons =
        valid.conditions().iter().map(|condition| (condition.condition_type, condition.reason)).collect::<Vec<_>>();
    assert_eq!(reasons, [ACCEPTED, RESOLVED_REFS, PROGRAMMED].map(|name| (name, name)));
}

#[test]
fn a_missing_reference_is_named_and_the_object_is_still_accepted() {
    use finding::Kind::{NoCluster, NoService, NoSubset};
    for (kind, reason) in [(NoService, "BackendNotFound"), (NoSubset, "SubsetNotFound"), (NoCluster, "ClusterNotFound")]
    {
        let diagnostics = [diagnostic(kind, "spec.host", "no such thing")];
        let object = findings(&[], &diagnostics);
        assert_eq!(status_and_reason(&object.resolved()), (Some(false), reason));
        assert_eq!(object.resolved().message, "spec.host: no such thing");
        assert_eq!(
            (status_and_reason(&object.accepted()).0, status_and_reason(&object.programmed()).0),
            (Some(true), Some(true))
        );
    }
}

#[test]
fn a_missing_waypoint_is_in_the_condition_that_makes_an_event() {
    let diagnostics = [diagnostic(finding::Kind::NoGateway, "", "there is no Gateway shop/waypont")];
    let with_status = findings(&[], &diagnostics);
    assert_eq!(with_status.accepted().reason, ACCEPTED);
    let accepted = ObjectFindings { has_only_events: true, ..with_status }.accepted();
    assert_eq!(status_and_reason(&accepted), (Some(true), "PartlyInvalid"));
    assert!(accepted.message.contains("shop/waypont"));
}

#[test]
fn an_object_without_any_effect_is_not_accepted() {
    use finding::Kind::{Conflicted, FullyInvalid};
    for (kind, reason) in [(FullyInvalid, "Invalid"), (Conflicted, "Conflicted")] {
        let diagnostics = [diagnostic(kind, "spec.hosts", "another one has it")];
        let object = findings(&[], &diagnostics);
        assert_eq!(status_and_reason(&object.accepted()), (Some(false), reason));
        assert_eq!(object.accepted().message, "spec.hosts: another one has it; nothing of it is active");
        assert_eq!(status_and_reason(&object.resolved()), (None, reason));
        assert_eq!(
            (status_and_reason(&object.programmed()), status_and_reason(&object.valid())),
            ((Some(false), reason), (Some(false), reason))
        );
    }
}

#[test]
fn an_overridden_policy_is_accepted_and_not_programmed() {
    let diagnostics = [diagnostic(finding::Kind::Overridden, "spec.services", "another one comes first")];
    let policy = findings(&[], &diagnostics);
    assert_eq!(status_and_reason(&policy.accepted()), (Some(true), "Accepted"));
    assert_eq!(status_and_reason(&policy.programmed()), (Some(false), "Overridden"));
    assert_eq!(policy.programmed().message, "spec.services: another one comes first");
}

#[test]
fn an_export_has_the_valid_condition_of_mcs() {
    let export = |diagnostics| ObjectFindings { is_export: true, ..findings(&[], diagnostics) };
    assert_eq!(status_and_reason(&export(&[]).valid()), (Some(true), "Valid"));
    assert_eq!(export(&[]).conditions().len(), 6);
    let missing = [diagnostic(finding::Kind::NoService, "metadata.name", "no Service")];
    assert_eq!(status_and_reason(&export(&missing).valid()), (Some(false), "NoService"));
    assert_eq!(status_and_reason(&export(&missing).programmed()), (Some(false), "Pending"));
    let external = [diagnostic(finding::Kind::ExternalService, "metadata.name", "an ExternalName")];
    assert_eq!(status_and_reason(&export(&external).valid()), (Some(false), "InvalidServiceType"));
    assert_eq!(status_and_reason(&export(&external).accepted()), (Some(false), "InvalidServiceType"));
    let consumer = [diagnostic(finding::Kind::NoCluster, "spec.consumers", "no cluster mars")];
    assert_eq!(
        status_and_reason(&export(&consumer).valid()),
        (Some(true), "Valid"),
        "unknown consumers do not make the export invalid"
    );
}

fn export(diagnostics: &[Diagnostic]) -> ObjectFindings<'_> {
    ObjectFindings { is_export: true, ..findings(&[], diagnostics) }
}

#[test]
fn an_export_is_ready_unless_it_waits_for_its_service_or_cannot_work() {
    assert_eq!(status_and_reason(&export(&[]).ready()), (Some(true), "Exported"));
    for (kind, reason) in [(finding::Kind::NoService, "Pending"), (finding::Kind::ExternalService, "Failed")] {
        let ready = export(&[diagnostic(kind, "", "the cause")]).ready();
        assert_eq!(status_and_reason(&ready), (Some(false), reason));
        assert_eq!(ready.message, "the cause");
    }
}

#[test]
fn a_port_that_is_not_carried_is_named_and_the_export_stays_valid() {
    let sctp = [diagnostic(finding::Kind::NotExported, "", "port 142 is SCTP")];
    assert_eq!(status_and_reason(&export(&sctp).valid()), (Some(true), "Valid"));
    assert_eq!(status_and_reason(&export(&sctp).accepted()), (Some(true), "PartlyExported"));
    assert_eq!(status_and_reason(&export(&sctp).ready()), (Some(true), "Exported"));
    assert_eq!(export(&sctp).ready().message, "its Service is exported in part; port 142 is SCTP");
}

#[test]
fn a_conflict_has_a_reason_for_each_property_and_changes_no_other_condition() {
    assert_eq!(status_and_reason(&export(&[]).conflict()), (Some(false), "NoConflicts"));
    let conflicts = [
        diagnostic(finding::Kind::ExportConflict(ConflictKind::Port), "metadata.name", "the ports differ"),
        diagnostic(finding::Kind::ExportConflict(ConflictKind::Type), "metadata.name", "one is headless"),
    ];
    let conflict = export(&conflicts).conflict();
    assert_eq!(status_and_reason(&conflict), (Some(true), "TypeConflict"));
    assert_eq!(conflict.further_reasons, ["PortConflict"]);
    assert_eq!(conflict.message, "one is headless; the ports differ");
    assert_eq!(export(&conflicts).conditions()[..5], export(&[]).conditions()[..5]);
}

#[test]
fn an_object_about_another_cluster_is_accepted_and_not_programmed() {
    let other = ObjectFindings { is_remote: true, ..findings(&[], &[]) };
    assert_eq!(status_and_reason(&other.accepted()), (Some(true), "Accepted"));
    assert_eq!(status_and_reason(&other.programmed()), (Some(false), "OtherCluster"));
}

#[test]
fn a_security_policy_says_that_it_denies_everything_or_is_not_enforced() {
    let errors = [diagnostic(finding::Kind::Invalid, "spec.action", "it is unknown")];
    let denial = [diagnostic(finding::Kind::DeniesAll, "spec", "it denies all requests")];
    let never_valid = ObjectFindings { is_active: false, ..findings(&errors, &denial) };
    assert_eq!(never_valid.accepted().message, "spec: it denies all requests; spec.action: it is unknown");
    assert_eq!(status_and_reason(&never_valid.programmed()), (Some(false), "DeniesAll"));
    let older = [diagnostic(finding::Kind::NotEnforced, "spec.selector", "a sidecar is older")];
    assert_eq!(status_and_reason(&findings(&[], &older).accepted()), (Some(true), "Accepted"));
    assert_eq!(status_and_reason(&findings(&[], &older).programmed()), (Some(false), "NotEnforced"));
}
