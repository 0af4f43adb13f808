//! BackendTLSPolicies. They are for Gateways: a client in the mesh that calls a TLS port speaks TLS itself. So the service
//! gets a subset of all its endpoints with the TLS settings, and only the routes of Gateways lead to it.

use std::collections::BTreeMap;

use isthmus_mesh::{
    model::{ClientTls, ClientTlsMode, Subset, TrafficPolicy},
    name::ServiceName,
};

use super::{
    catalog::{self, precedence, service_ports, spec_of},
    problem::Problem,
};
use crate::{
    compile::inputs::{attached::targets, local_objects::LocalObjects, located::Located, named::ObjectId},
    resource::gateway_api::{
        Spec,
        backend_tls::{PolicySpec, SubjectAltName, Validation},
    },
};

/// The name of the subset. Those of DestinationRules have no dot.
const SUBSET: &str = "gateway.backend-tls";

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
pub(crate) fn subset(objects: &[Located]) -> Option<String> {
    objects.iter().find_map(as_policy).map(|_| SUBSET.into())
}

/// Returns the policy that applies of those with exactly this target.
pub(crate) fn winner<'a>(objects: &'a [Located], service: &ServiceName, port: Option<&str>) -> Option<Policy<'a>> {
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
pub(crate) fn client_tls((located, spec): Policy<'_>, all: &LocalObjects) -> (ClientTls, Vec<Problem>) {
    let Validation { ca_certificate_refs, well_known, hostname, subject_alt_names } = &spec.validation;
    let (mut roots, mut unresolved) = (String::new(), vec![]);
    for (index, to) in ca_certificate_refs.iter().enumerate() {
        let kind = to.kind.as_deref().and_then(catalog::certificate_kind);
        let found = kind.and_then(|kind| all.named().get(&ObjectId::new(kind, located.namespace(), &to.name)));
        let found = found.map(|one| &one.object.body);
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
