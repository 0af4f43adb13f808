//! The namespaces that know a Service, by its annotation `networking.istio.io/exportTo`. To proxies in other namespaces
//! the Service is an unknown destination, as if their Sidecar object left it out, and their routes cannot lead to it.

use std::collections::BTreeSet;

use isthmus_mesh::{
    model::ingress::{OwnGateways, SHARED_NAMESPACES},
    name::{SYSTEM_NAMESPACE, ServiceName},
};

use super::located::Located;
use crate::{
    compile::finding::{Finding, Kind},
    resource::{Body, kubernetes::EXPORT_TO_ANNOTATION},
};

/// The most namespaces of one annotation. Every proxy gets the list.
const MAX_NAMESPACES: usize = 1024;

/// Some namespaces. The default is all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Visibility(pub(crate) Option<BTreeSet<String>>);

impl Visibility {
    pub(crate) fn only(namespace: &str) -> Self {
        Self(Some([namespace.to_owned()].into()))
    }

    /// Returns the visibility of a service without the annotation, by the default of the mesh configuration.
    pub(crate) fn by_default(service: &ServiceName, export_to: &[String], gateways: &OwnGateways) -> Self {
        // The mesh's own egress gateway exists for callers in other namespaces, and the chart cannot annotate its Service.
        let is_egress_gateway =
            service.namespace() == gateways.egress.namespace && service.name() == gateways.egress.service;
        if export_to.is_empty() || is_egress_gateway {
            return Self::default();
        }
        let entries = export_to.iter().map(String::as_str).filter(|entry| *entry != "~");
        Self::of_names(entries.map(|entry| if entry == "." { service.namespace() } else { entry }), gateways)
    }

    /// Reads the annotation of the Service among the objects for a service. `None`: there is no annotation.
    pub(crate) fn of_service(objects: &[Located], gateways: &OwnGateways, findings: &mut Vec<Finding>) -> Option<Self> {
        let service = objects.iter().find(|located| matches!(located.object.body, Body::Service(_)))?;
        let written = service.object.metadata.annotations.get(EXPORT_TO_ANNOTATION).map_or("", String::as_str);
        let entries: BTreeSet<_> = written.split(',').map(str::trim).filter(|entry| !entry.is_empty()).collect();
        if entries.is_empty() {
            return None;
        }
        // As in Istio, `*` overrides all other entries, and `~` overrides the names.
        if entries.contains("*") {
            return Some(Self::default());
        }
        let mut report = |kind, reason: String, is_advice| {
            let field = format!("metadata.annotations[{EXPORT_TO_ANNOTATION}]");
            findings.push(service.finding(kind, field, reason).advice_if(is_advice));
        };
        if objects.iter().any(|located| matches!(located.object.body, Body::ServiceExport(_))) {
            let reason = "it hides the Service only in this cluster, and a ServiceExport offers it to others; annotate \
                          the Service there too, or restrict its callers with an AuthorizationPolicy";
            report(Kind::Unsupported, reason.into(), false);
        }
        if entries.contains("~") {
            return Some(Self(Some(BTreeSet::new())));
        }
        let names = entries.into_iter().map(|entry| if entry == "." { service.namespace() } else { entry });
        let (valid, invalid): (Vec<_>, Vec<_>) = names.partition(|name| ServiceName::new(name, "a").is_ok());
        if let Some(entry) = invalid.first() {
            let reason =
                format!("\"{entry:.80}\" is left out; write namespaces, \".\", \"*\" or \"~\", separated by commas");
            report(Kind::Invalid, reason, true);
        }
        if valid.len() > MAX_NAMESPACES {
            let reason =
                format!("only its first {MAX_NAMESPACES} namespaces by name know the Service; write \"*\" for all");
            report(Kind::Invalid, reason, false);
        }
        Some(Self::of_names(valid.into_iter().take(MAX_NAMESPACES), gateways))
    }

    fn of_names<'a>(names: impl Iterator<Item = &'a str>, gateways: &OwnGateways) -> Self {
        let mut namespaces: BTreeSet<_> = names.map(String::from).collect();
        // Whoever names a namespace for gateways means the mesh's own gateways too. After a change to Istio's names,
        // their earlier pods still drain in `isthmus-system`.
        if SHARED_NAMESPACES.iter().any(|shared| namespaces.contains(*shared)) {
            namespaces
                .extend([SYSTEM_NAMESPACE, gateways.ingress.namespace, gateways.egress.namespace].map(String::from));
        }
        Self(Some(namespaces))
    }

    pub(crate) fn includes(&self, namespace: &str) -> bool {
        self.0.as_ref().is_none_or(|namespaces| namespaces.contains(namespace))
    }

    /// Says which of the callers cannot follow a route to a service with this visibility. `None`: all can.
    pub(crate) fn why_hidden(&self, service: &ServiceName, callers: &Self) -> Option<String> {
        self.0.as_ref()?;
        let hidden_from = match &callers.0 {
            Some(namespaces) => namespaces.iter().find(|namespace| !self.includes(namespace))?.as_str(),
            None => "other namespaces",
        };
        Some(format!(
            "Service {service} is hidden from proxies in {hidden_from}, so their requests fail; extend its annotation \
             {EXPORT_TO_ANNOTATION}"
        ))
    }
}
