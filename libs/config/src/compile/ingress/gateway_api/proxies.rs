//! The proxies that serve a Gateway: a Deployment of its own, the pods of the Service that its address names (Istio's manual
//! deployment) or, without Kubernetes, the cluster's ingress.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{
    model::ingress::{INGRESS_ACCOUNT, SHARED_NAMESPACES, ServicePorts},
    name::{SYSTEM_NAMESPACE, ServiceName},
};

use crate::{
    compile::{
        finding::Kind,
        gateway_api::{
            problem::Problem,
            status::{Deployment, GATEWAY_LABEL},
        },
        inputs::{gateway_names, hosts::resolve_host, located::Located},
        shared_sources::SharedSources,
    },
    resource::{gateway_api::gateway::GatewaySpec, kubernetes::TargetPort},
};

/// The proxies of one Gateway.
#[derive(Clone)]
pub(super) struct Proxies {
    /// Their namespace, their labels, and the ports of the Gateway at which they listen on another one.
    pub(super) pods: ServicePorts,
    /// Their service accounts, which get the certificates.
    pub(super) accounts: BTreeSet<String>,
}

impl Proxies {
    pub(super) fn deployed(namespace: &str, deployment: Deployment) -> Self {
        Self::with_label(namespace, deployment.name, (GATEWAY_LABEL, &deployment.gateway_label))
    }

    pub(super) fn of_cluster() -> Self {
        Self::with_label(SYSTEM_NAMESPACE, INGRESS_ACCOUNT.into(), ("istio", INGRESS_ACCOUNT))
    }

    /// Returns true if they are the cluster's ingress.
    pub(super) fn are_of_cluster(&self) -> bool {
        SHARED_NAMESPACES.contains(&self.pods.namespace.as_str())
            && self.pods.selector.get("istio").is_some_and(|role| role == INGRESS_ACCOUNT)
    }

    fn with_label(namespace: &str, account: String, (label, value): (&str, &str)) -> Self {
        let selector = BTreeMap::from([(label.into(), value.into())]);
        Self { pods: ServicePorts { namespace: namespace.into(), selector, ports: vec![] }, accounts: [account].into() }
    }

    /// Returns the Service that is a Gateway's only address, with its pods. `None`: it has no such address.
    pub(super) fn manual(
        sources: &SharedSources<'_>,
        gateway: &Located,
        spec: &GatewaySpec,
    ) -> Option<Result<(ServiceName, Self), Problem>> {
        let [address] = spec.addresses.as_slice() else { return None };
        if address.kind.as_deref() != Some("Hostname") {
            return None;
        }
        // The same proxies as those that a Gateway of Istio may select.
        let may_use = |namespace: &str| namespace == gateway.namespace() || SHARED_NAMESPACES.contains(&namespace);
        let name = resolve_host(&address.value, gateway.namespace()).ok().filter(|name| may_use(name.namespace()));
        let hint = name.as_ref().map(gateway_names::missing_service_hint).unwrap_or_default();
        Some(name.and_then(|name| Some((name.clone(), Self::of_service(sources, &name)?))).ok_or_else(|| {
            let message = format!(
                "{} is no Service with a selector in this namespace or in {SYSTEM_NAMESPACE}; name that of a gateway, or \
                 remove the address to have one deployed{hint}",
                address.value
            );
            Problem::new(Kind::FullyInvalid, "UnsupportedAddress", "spec.addresses", message)
        }))
    }

    fn of_service(sources: &SharedSources<'_>, name: &ServiceName) -> Option<Self> {
        let service = sources.service(name)?.draft.as_ref().filter(|draft| !draft.selector.is_empty())?;
        let ports = service.targets.iter().filter_map(|(port, target)| match target {
            TargetPort::Number(target) => Some((*port, *target)),
            TargetPort::Name(_) => None,
        });
        let namespace = name.namespace().to_owned();
        let selector = service.selector.clone();
        let pods = sources.workloads_with(name.namespace(), &service.selector);
        let accounts = pods.map(|pod| pod.identity.service_account().to_owned()).collect();
        Some(Self { pods: ServicePorts { namespace, selector, ports: ports.collect() }, accounts })
    }
}
