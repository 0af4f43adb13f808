//! What is known of the proxies that a Gateway selects: whether they may be the mesh's own, and their Services. Each proxy
//! makes the selection itself, so it has its configuration before its pod is known.

use std::collections::BTreeMap;

use isthmus_core::{
    model::ingress::{EGRESS_ACCOUNT, INGRESS_ACCOUNT, SHARED_NAMESPACES, ServicePorts, own_labels},
    name::SYSTEM_NAMESPACE,
};

use super::super::{finding::Kind, shared_sources::SharedSources};
use crate::resource::{
    Body,
    istio::gateway::GatewaySpec,
    kubernetes::{ServiceSpec, TargetPort},
};

const OWN_ACCOUNTS: [&str; 2] = [INGRESS_ACCOUNT, EGRESS_ACCOUNT];

type Labels = BTreeMap<String, String>;

/// Returns true if a pod can match both selectors.
pub(super) fn may_overlap(one: &Labels, other: &Labels) -> bool {
    one.iter().all(|(label, value)| other.get(label).is_none_or(|other| other == value))
}

/// Returns the service accounts of the mesh's own gateways that a Gateway may select.
pub(super) fn own_accounts(gateway: &GatewaySpec) -> Vec<&'static str> {
    OWN_ACCOUNTS.into_iter().filter(|account| may_overlap(&gateway.selector, &own_labels(account))).collect()
}

/// Returns the likely namespace of the proxies.
pub(super) fn namespace<'a>(gateway: &GatewaySpec, own: &'a str) -> &'a str {
    if own_accounts(gateway).is_empty() { own } else { SYSTEM_NAMESPACE }
}

/// The Services of the namespaces that were read so far.
#[derive(Default)]
pub(crate) struct ServicesByNamespace<'a>(BTreeMap<&'a str, Vec<&'a ServiceSpec>>);

impl<'a> ServicesByNamespace<'a> {
    /// Returns the Services that may lead the ports of a Gateway in a namespace to other ones. `report` gets the faults of
    /// its selector.
    pub(crate) fn target_ports(
        &mut self,
        sources: &SharedSources<'a>,
        (namespace, selector): (&'a str, &Labels),
        served: &[u16],
        mut report: impl FnMut(Kind, String),
    ) -> Vec<ServicePorts> {
        let mut all = vec![];
        let mut has_proxies = OWN_ACCOUNTS.iter().any(|account| may_overlap(selector, &own_labels(account)));
        let own = Some(namespace).filter(|own| !SHARED_NAMESPACES.contains(own));
        for namespace in SHARED_NAMESPACES.into_iter().chain(own) {
            let services = self.0.entry(namespace).or_insert_with(|| services_in(sources, namespace));
            for service in services.iter().filter(|service| may_overlap(&service.selector, selector)) {
                let shares_label = service.selector.keys().any(|label| selector.contains_key(label));
                has_proxies |= shares_label;
                let mut ports = vec![];
                for port in service.ports.iter().filter(|it| served.contains(&it.port)) {
                    match &port.target_port {
                        Some(TargetPort::Number(target)) if *target != port.port => ports.push((port.port, *target)),
                        Some(TargetPort::Name(name)) if shares_label => {
                            report(Kind::Unsupported, named(port.port, name))
                        }
                        _ => {}
                    }
                }
                all.push(ServicePorts { namespace: namespace.into(), selector: service.selector.clone(), ports });
            }
        }
        if !has_proxies {
            let reason = "no Service of a gateway has these labels; the mesh's own ingress has istio: ingressgateway";
            report(Kind::NoEndpoints, reason.into());
        }
        all.retain(|service| !service.ports.is_empty());
        all
    }
}

fn named(port: u16, name: &str) -> String {
    format!(
        "a Service of the gateway has the name {name} as the target of port {port}, so the proxies listen on {port}; write a number there"
    )
}

fn services_in<'a>(sources: &SharedSources<'a>, namespace: &str) -> Vec<&'a ServiceSpec> {
    let objects = sources.services_in(namespace).flat_map(|compiled| sources.objects_of(&compiled.service.name));
    let selecting = objects.filter_map(|located| match &located.object.body {
        Body::Service(spec) if !spec.selector.is_empty() => Some(spec),
        _ => None,
    });
    selecting.collect()
}
