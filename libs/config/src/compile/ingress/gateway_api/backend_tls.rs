//! BackendTLSPolicies. They are for Gateways: a client in the mesh that calls a TLS port speaks TLS itself. So the service
//! gets a subset of all its endpoints with the TLS settings, and only the routes of Gateways lead to it.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_core::{
    model::{ClientTls, ClientTlsMode, Subset, TrafficPolicy},
    name::ServiceName,
};

use super::{
    catalog::{self, precedence, service_ports, spec_of},
    problem::{Problem, Report, accepted, resolved_refs},
    status::{Parents, Status},
};
use crate::{
    compile::{
        finding::Kind,
        inputs::{
            attached::targets,
            local_objects::{LocalObjects, Located},
        },
        shared_sources::SharedSources,
    },
    resource::gateway_api::{
        Spec,
        backend_tls::{PolicySpec, SubjectAltName, Validation},
        reference::ParentRef,
    },
};

/// The name of the subset. Those of DestinationRules have no dot.
const SUBSET: &str = "gateway.backend-tls";

/// The Gateways whose routes lead to each service.
pub(super) type Callers = BTreeMap<ServiceName, BTreeSet<ParentRef>>;

type Policy<'a> = (&'a Located, &'a PolicySpec);

fn as_policy(located: &Located) -> Option<Policy<'_>> {
    let Spec::BackendTls(spec) = spec_of(&located.object)? else { return None };
    Some((located, spec))
}

/// Returns the services that have policies. They depend on ConfigMaps and Secrets.
pub(crate) fn services_with_tls(all: &LocalObjects) -> impl Iterator<Item = ServiceName> {
    let policies = all.shared().filter_map(as_policy);
    policies.flat_map(|(located, spec)| targets(spec, located.namespace())).map(|(service, _)| service)
}

/// Returns the subset that Gateways use of a service with these objects.
pub(super) fn subset(objects: &[Located]) -> Option<String> {
    objects.iter().find_map(as_policy).map(|_| SUBSET.into())
}

/// Returns the policy that applies of those with exactly this target.
fn winner<'a>(objects: &'a [Located], service: &ServiceName, port: Option<&str>) -> Option<Policy<'a>> {
    let has_target =
        |(_, spec): &Policy<'_>| targets(spec, service.namespace()).any(|to| (&to.0, to.1) == (service, port));
    objects.iter().filter_map(as_policy).filter(has_target).min_by_key(|(located, _)| precedence(located))
}

/// Adds the subset for Gateways, if the service has a policy. Apart from TLS it has the settings of `policy`.
pub(crate) fn add_tls_subset(
    service: &ServiceName,
    all: &LocalObjects,
    subsets: &mut BTreeMap<String, Subset>,
    policy: &mut TrafficPolicy,
) {
    let objects = all.of_service(service);
    let Some(name) = subset(objects) else { return };
    policy.workloads.iter_mut().for_each(|own| add_tls_subset(service, all, &mut own.subsets, &mut own.policy));
    let tls = |port: Option<&str>| winner(objects, service, port).map(|winner| Box::new(client_tls(winner, all).0));
    let general = tls(None);
    let with = |base: &TrafficPolicy, own: Option<Box<ClientTls>>| {
        let tls = own.or(general.clone()).or(base.tls.clone());
        TrafficPolicy { tls, ports: vec![], workloads: vec![], ..base.clone() }
    };
    let ports = service_ports(objects).map(|port| (port.port, with(policy.for_port(port.port), tls(Some(&port.name)))));
    let policy = TrafficPolicy { ports: ports.collect(), ..with(policy, None) };
    subsets.insert(name, Subset { policy: Some(policy.into()), ..Subset::default() });
}

/// Returns the settings and the invalid references. With one of these, nothing is trusted and every connection fails.
fn client_tls((located, spec): Policy<'_>, all: &LocalObjects) -> (ClientTls, Vec<Problem>) {
    let Validation { ca_certificate_refs, well_known, hostname, subject_alt_names } = &spec.validation;
    let (mut roots, mut unresolved) = (String::new(), vec![]);
    for (index, to) in ca_certificate_refs.iter().enumerate() {
        let named =
            all.shared().filter(|one| one.object.metadata.name == to.name && one.namespace() == located.namespace());
        let found = named.map(|one| &one.object.body).find(|body| Some(body.kind()) == to.kind.as_deref());
        match catalog::roots(to, found, "InvalidKind", &format!("spec.validation.caCertificateRefs[{index}]")) {
            Ok(pem) => roots.push_str(&pem),
            Err(problem) => unresolved.push(problem),
        }
    }
    let names = subject_alt_names.iter().map(|name| match name {
        SubjectAltName::Hostname { hostname } => hostname.as_str().to_owned(),
        SubjectAltName::Uri { uri } => uri.clone(),
    });
    let tls = ClientTls {
        mode: ClientTlsMode::Simple,
        sni: Some(hostname.as_str().into()),
        subject_alt_names: names.collect(),
        ca_pem: (well_known != "System").then_some(if unresolved.is_empty() { roots } else { String::new() }),
        ..ClientTls::default()
    };
    (tls, unresolved)
}

/// Reports the status of a policy for each Gateway that sends to one of its services.
pub(super) fn report(
    located: &Located,
    spec: &PolicySpec,
    sources: &SharedSources<'_>,
    callers: &Callers,
    report: &mut Report,
) {
    let (_, unresolved) = client_tls((located, spec), sources.objects);
    let (invalid, warnings) = (check_roots(&spec.validation, unresolved.len()), warnings(located, spec));
    report.add(located, unresolved.iter().chain(&invalid).chain(&warnings));
    let mut by_gateway = BTreeMap::<_, Vec<_>>::new();
    for (service, port) in targets(spec, located.namespace()) {
        let problem = check_target(located, &service, port, sources);
        report.add(located, &problem);
        for gateway in callers.get(&service).into_iter().flatten() {
            by_gateway
                .entry(gateway.clone())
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
    let (objects, field) = (sources.objects_of(service), "spec.targetRefs");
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
