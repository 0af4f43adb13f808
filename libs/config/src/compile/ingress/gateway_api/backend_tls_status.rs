//! Reports the findings and the status of BackendTLSPolicies.

use std::collections::BTreeMap;

use isthmus_mesh::name::ServiceName;

use crate::{
    compile::{
        attachments::Attachments,
        finding::Kind,
        gateway_api::{
            backend_tls::{client_tls, winner},
            catalog::service_ports,
            problem::{Problem, Report, accepted, resolved_refs},
            status::{Parents, Status},
        },
        inputs::{attached::targets, dependencies::Dependency, located::Located},
        shared_sources::SharedSources,
    },
    resource::gateway_api::{
        GROUP,
        backend_tls::{PolicySpec, Validation},
        reference::ParentRef,
    },
};

/// Reports the status of a policy for each Gateway that sends to one of its services.
pub(crate) fn report(
    located: &Located,
    spec: &PolicySpec,
    sources: &SharedSources<'_>,
    attachments: &Attachments,
    report: &mut Report,
) {
    for kind in ["Secret", "ConfigMap"] {
        sources.reader.note(Dependency::Kind(kind, located.namespace().into()));
    }
    let (_, unresolved) = client_tls((located, spec), sources.objects);
    let invalid = check_roots(&spec.validation, unresolved.len());
    let warnings = warnings(located, spec);
    report.add(located, unresolved.iter().chain(&invalid).chain(&warnings));
    let mut by_gateway = BTreeMap::<_, Vec<_>>::new();
    for (service, port) in targets(spec, located.namespace()) {
        let problem = check_target(located, &service, port, sources);
        report.add(located, &problem);
        sources.reader.note(Dependency::Callers(service.clone()));
        for gateway in attachments.callers(&service) {
            by_gateway
                .entry(ParentRef::new(GROUP, "Gateway", &gateway.namespace, &gateway.name))
                .or_insert_with(|| Vec::from_iter(invalid.clone()))
                .extend(problem.clone());
        }
    }
    let conditions = |problems: &[Problem]| vec![accepted(problems, &warnings), resolved_refs(&unresolved)];
    let ancestors: Parents =
        by_gateway.into_iter().map(|(gateway, problems)| (gateway, conditions(&problems))).collect();
    report.set_status(located, Status::Attached(ancestors));
}

fn check_roots(validation: &Validation, unresolved: usize) -> Option<Problem> {
    let (reason, message) = match validation.well_known.as_str() {
        "" if unresolved == validation.ca_certificate_refs.len() => ("NoValidCACertificate", "it has no valid roots"),
        "" | "System" => return None,
        _ => ("Invalid", "wellKnownCACertificates is not System"),
    };
    Some(Problem::invalid(reason, "spec.validation", format!("{message}, so requests from Gateways fail")))
}

fn check_target(
    policy: &Located,
    service: &ServiceName,
    port: Option<&str>,
    sources: &SharedSources<'_>,
) -> Option<Problem> {
    let objects = sources.objects_of(service);
    let field = "spec.targetRefs";
    if let Some(name) = port.filter(|name| service_ports(objects).all(|port| port.name != *name)) {
        let message = format!("Service {service} has no port named {name}; correct sectionName");
        return Some(Problem::new(Kind::NoPort, "TargetNotFound", field, message));
    }
    let (first, _) = winner(objects, service, port).filter(|(first, _)| *first != policy)?;
    Some(Problem::invalid(
        "Conflicted",
        field,
        format!("{} applies to {service} already; delete one", first.describe()),
    ))
}

fn warnings(located: &Located, spec: &PolicySpec) -> Vec<Problem> {
    let has_other_targets = targets(spec, located.namespace()).count() < spec.target_refs.len();
    let other_targets =
        has_other_targets.then(|| Problem::unsupported("spec.targetRefs", "only Services get the policy"));
    let options = (!spec.options.is_empty()).then(|| Problem::unsupported("spec.options", "the defaults of TLS apply"));
    other_targets.into_iter().chain(options).collect()
}
