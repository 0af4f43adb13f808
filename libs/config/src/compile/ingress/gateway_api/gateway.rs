//! Decides which Gateways are the mesh's, checks them, and describes the proxies that they need.

use std::net::IpAddr;

use isthmus_mesh::{
    hash::fnv1a,
    name::{SYSTEM_NAMESPACE, ServiceName},
};

use super::{
    listener::{Listener, programmed},
    listener_set::{self, ListenerSet},
    parameters,
    proxies::Proxies,
};
use crate::{
    compile::{
        attachments::Attachments,
        finding::Kind,
        gateway_api::{
            catalog::Catalog,
            listener_sets,
            problem::{Problem, Report, accepted},
            status::{
                ACCEPTED, CLASS, CONTROLLER, Condition, Deployment, GatewayStatus, INSECURE_FRONTEND, Patches, Status,
            },
        },
        inputs::{located::Located, named::ObjectId},
        shared_listener::{Overruled, SharedListener},
        shared_sources::SharedSources,
    },
    resource::{
        config_map::CLASS_LABEL,
        gateway_api::gateway::{ClassSpec, GatewaySpec, Infrastructure, ValidationMode},
    },
};

/// The classes that are the mesh's unless a GatewayClass gives them to another controller.
const DEFAULT_CLASSES: [&str; 2] = [CLASS, "istio"];
/// The longest name of a Service, and the longest value of a label.
const MAX_LABEL_BYTES: usize = 63;

pub(super) struct Gateway<'a> {
    pub(super) located: &'a Located,
    pub(super) spec: &'a GatewaySpec,
    /// Its own listeners.
    listeners: Vec<Listener<'a>>,
    sets: Vec<ListenerSet<'a>>,
    /// Why nothing of it is served.
    rejection: Option<Problem>,
    /// The Service that its address names, and the pods of that.
    manual: Option<(ServiceName, Proxies)>,
    /// If they are invalid, the proxies stay as they are and go on serving.
    patches: Result<Patches, Problem>,
}

pub(super) fn report_class(located: &Located, class: &ClassSpec, report: &mut Report) {
    if class.controller_name == CONTROLLER {
        let problem = class.parameters_ref.as_ref().map(|_| parameters_problem("spec.parametersRef"));
        report.add(located, &problem);
        report.set_status(located, Status::Class(vec![accepted(problem.as_slice(), &[])]));
    }
}

/// Returns false for a Gateway of another controller.
pub(super) fn is_of_mesh(spec: &GatewaySpec, catalog: &Catalog<'_>) -> bool {
    let name = spec.gateway_class_name.as_str();
    catalog.class(name).map_or(DEFAULT_CLASSES.contains(&name), |class| class.controller_name == CONTROLLER)
}

/// Returns the namespace of [`Gateway::proxies`]. It reads no certificate, so that a renewal compiles no route again.
pub(super) fn namespace_of_proxies(sources: &SharedSources<'_>, located: &Located, spec: &GatewaySpec) -> String {
    match Proxies::manual(sources, located, spec) {
        Some(Ok((_, proxies))) => proxies.pods.namespace,
        _ if located.is_from_api_server() => located.namespace().to_owned(),
        _ => Proxies::of_cluster().pods.namespace,
    }
}

fn parameters_problem(field: &str) -> Problem {
    let message =
        format!("a class cannot have a parametersRef; give a ConfigMap in {SYSTEM_NAMESPACE} the label {CLASS_LABEL}");
    Problem::invalid_parameters(field, &message)
}

impl<'a> Gateway<'a> {
    /// Returns `None` for a Gateway of another controller.
    pub(super) fn new(
        located: &'a Located,
        spec: &'a GatewaySpec,
        sources: &'a SharedSources<'_>,
        catalog: &Catalog<'_>,
        report: &mut Report,
    ) -> Option<Self> {
        let (name, field) = (spec.gateway_class_name.as_str(), "spec.gatewayClassName");
        let of_class = match catalog.class(name) {
            // The class outlives Istio, and then nobody serves its Gateways.
            Some(class) if class.controller_name.starts_with("istio.io/") => {
                let message = format!(
                    "the GatewayClass {name} belongs to Istio, so the mesh does not serve it; write {CLASS} to move it"
                );
                report.add(located, [&Problem::new(Kind::Unsupported, "Pending", field, message)]);
                return None;
            }
            Some(class) if class.controller_name != CONTROLLER => return None,
            Some(class) => class.parameters_ref.as_ref().map(|_| parameters_problem(field)),
            None if DEFAULT_CLASSES.contains(&name) => None,
            None => {
                let message = format!("there is no GatewayClass {name}, so the mesh does not serve it; write {CLASS}");
                report.add(located, [&Problem::new(Kind::Unsupported, "Pending", field, message)]);
                return None;
            }
        };
        let mut listeners = Listener::all(located, spec, located, &spec.listeners, catalog);
        Listener::reject_mutual_conflicts(&mut listeners);
        let sets = listener_sets::of_gateway(located, sources.objects.named(), &sources.reader);
        let sets = listener_set::append(located, spec, sets, &sources.reader);
        let (manual, of_addresses) = match Proxies::manual(sources, located, spec) {
            Some(Ok(manual)) => (Some(manual), None),
            Some(Err(problem)) if located.is_from_api_server() => (None, Some(problem)),
            Some(Err(_)) => (None, None),
            None => (None, check_addresses(spec)),
        };
        let rejection = of_class
            .or(of_addresses)
            .or_else(|| check_routability(located))
            .or_else(|| parameters::check_reference(spec));
        let patches =
            if manual.is_none() { parameters::patches(located, spec, catalog) } else { Ok(Patches::default()) };
        Some(Self { located, spec, listeners, sets, rejection, manual, patches })
    }

    /// Returns its own listeners, and then those of its ListenerSets.
    fn all_listeners(&self) -> impl Iterator<Item = &Listener<'a>> {
        self.listeners.iter().chain(self.sets.iter().flat_map(|set| &set.listeners))
    }

    pub(super) fn served_listeners(&self) -> impl Iterator<Item = &Listener<'a>> {
        self.all_listeners().filter(|listener| self.rejection.is_none() && listener.is_served())
    }

    pub(super) fn proxies(&self) -> Proxies {
        match &self.manual {
            Some((_, proxies)) => proxies.clone(),
            None if self.is_deployed() => Proxies::deployed(self.located.namespace(), self.deployment()),
            None => Proxies::of_cluster(),
        }
    }

    /// Returns its valid listeners if the cluster's ingress serves it.
    pub(super) fn shared_listeners(&self) -> Vec<SharedListener> {
        let is_shared = self.manual.as_ref().map_or(!self.is_deployed(), |(_, proxies)| proxies.are_of_cluster());
        if !is_shared || self.rejection.is_some() {
            return vec![];
        }
        // A listener keeps its claim while its certificate is missing, or a later set would get its clients.
        let valid = self.all_listeners().enumerate().filter(|(_, listener)| listener.rejections.is_empty());
        let shared = valid.map(|(index, Listener { owner, spec, .. })| SharedListener {
            index,
            set: (*owner != self.located).then(|| Located::clone(owner)),
            port: spec.port,
            protocol: match spec.protocol.as_str() {
                "HTTP" => "HTTP",
                "HTTPS" | "TLS" => "TLS",
                _ => "TCP",
            },
            host: spec.hostname.as_str().into(),
        });
        shared.collect()
    }

    /// Rejects the listeners of its sets that have lost to other Gateways.
    pub(super) fn give_way(&mut self, overruled: &[Overruled]) {
        let of_sets = self.sets.iter_mut().flat_map(|set| &mut set.listeners);
        let mut listeners: Vec<_> = self.listeners.iter_mut().chain(of_sets).collect();
        for Overruled { index, reason, message } in overruled {
            if let Some(listener) = listeners.get_mut(*index) {
                listener.set_conflict(Problem::invalid(reason, &listener.path, message.clone()));
            }
        }
    }

    /// Returns why it is not accepted.
    fn error(&self) -> Option<&Problem> {
        self.rejection.as_ref().or(self.patches.as_ref().err())
    }

    /// Returns true if the mesh runs proxies for it alone.
    fn is_deployed(&self) -> bool {
        self.located.is_from_api_server() && self.manual.is_none()
    }

    fn deployment(&self) -> Deployment {
        let (metadata, Infrastructure { labels, annotations, .. }) =
            (&self.located.object.metadata, &self.spec.infrastructure);
        let addresses = self.spec.addresses.iter().filter(|address| !address.value.is_empty() && self.manual.is_none());
        Deployment {
            name: service_name(&format!("{}-{}", metadata.name, self.spec.gateway_class_name)),
            gateway_label: if metadata.name.len() > MAX_LABEL_BYTES {
                service_name(&metadata.name)
            } else {
                metadata.name.clone()
            },
            labels: labels.clone(),
            // As in Istio, whose users configure load balancers by annotations of the Gateway.
            annotations: if annotations.is_empty() { &metadata.annotations } else { annotations }.clone(),
            // A port stays while its certificate is missing, so that the load balancer does not change.
            ports: self
                .all_listeners()
                .filter(|_| self.error().is_none() && self.manual.is_none())
                .filter_map(Listener::usable_port)
                .collect(),
            addresses: addresses.map(|address| address.value.clone()).collect(),
            manual: self.manual.as_ref().map(|(service, _)| service.clone()),
            patches: self.patches.clone().unwrap_or_default(),
        }
    }

    pub(super) fn report(&self, attachments: &Attachments, report: &mut Report) {
        let warnings = self.warnings();
        let of_listeners = self.listeners.iter().flat_map(Listener::problems);
        report.add(self.located, of_listeners.chain(self.error()).chain(&warnings));
        let mut conditions = vec![self.accepted(&warnings), programmed(self.served_listeners().next().is_some())];
        let mut validations = self.all_listeners().filter_map(|listener| self.spec.client_validation(listener.spec));
        if validations.any(|validation| validation.mode == ValidationMode::AllowInsecureFallback) {
            let message = "clients without a valid certificate are served";
            conditions.push(Condition::new(INSECURE_FRONTEND, true, "ConfigurationChanged", message));
        }
        let id = ObjectId::of(self.located);
        let status_of =
            |listener: &Listener<'_>| listener.status(self.rejection.is_none(), attachments.count(&id, listener.id()));
        let listeners = self.listeners.iter().map(status_of).collect();
        let status = GatewayStatus { conditions, listeners, deployment: self.deployment() };
        let service = ServiceName::new(self.located.namespace(), &status.deployment.name).ok();
        let parent = listener_set::Parent { id: &id, is_accepted: self.rejection.is_none(), service };
        self.sets.iter().for_each(|set| set.report(&parent, attachments, report));
        report.set_status(self.located, Status::Gateway(status.into()));
    }

    fn accepted(&self, warnings: &[Problem]) -> Condition {
        let invalid: Vec<_> = self.listeners.iter().filter(|one| !one.is_served()).map(|one| &*one.spec.name).collect();
        if self.error().is_some() || invalid.is_empty() {
            return accepted(self.error().cloned().as_slice(), warnings);
        }
        let holds = self.listeners.iter().any(|listener| listener.rejections.is_empty());
        Condition::new(
            ACCEPTED,
            holds,
            "ListenersNotValid",
            format!("these listeners are not served: {}", invalid.join(", ")),
        )
    }

    fn warnings(&self) -> Vec<Problem> {
        let GatewaySpec { default_scope, tls, addresses, infrastructure, .. } = self.spec;
        let has_certificate = tls.backend.client_certificate_ref.is_some();
        let shared =
            "the mesh deploys no proxies for this Gateway; without Kubernetes, the cluster's ingress gateway serves it";
        let fields = [
            (default_scope.as_deref() == Some("All"), "spec.defaultScope", "only routes that name the Gateway attach"),
            (
                has_certificate,
                "spec.tls.backend",
                "backends get no certificate; a DestinationRule with MUTUAL sends one",
            ),
            (!self.is_deployed() && self.manual.is_none() && !addresses.is_empty(), "spec.addresses", shared),
            (!self.is_deployed() && *infrastructure != Infrastructure::default(), "spec.infrastructure", shared),
        ];
        fields.iter().filter(|(is_set, ..)| *is_set).map(|(_, field, then)| Problem::unsupported(field, then)).collect()
    }
}

/// Without the field, a Gateway that is meant for the cluster alone would get a public load balancer.
fn check_routability(gateway: &Located) -> Option<Problem> {
    let field = gateway.object.source.unsupported.iter().find(|field| field.ends_with(".routability"))?;
    let message = "it is not supported, so the Gateway is not served; for an address inside the cluster, remove the field \
                   and add the annotation networking.istio.io/service-type: ClusterIP";
    Some(Problem::new(Kind::FullyInvalid, "UnsupportedAddress", field, message))
}

fn check_addresses(spec: &GatewaySpec) -> Option<Problem> {
    let are_ips = spec.addresses.iter().all(|address| {
        address.kind.as_deref().is_none_or(|kind| kind == "IPAddress")
            && (address.value.is_empty() || address.value.parse::<IpAddr>().is_ok())
    });
    let message = "write IP addresses, or one Hostname of a Service; without the field, the load balancer chooses one";
    (!are_ips).then(|| Problem::new(Kind::FullyInvalid, "UnsupportedAddress", "spec.addresses", message))
}

/// Returns the name of an object if a Service can have it (RFC 1035), and otherwise its beginning with a hash.
fn service_name(name: &str) -> String {
    if name.len() <= MAX_LABEL_BYTES && name.starts_with(char::is_alphabetic) && !name.contains('.') {
        return name.to_owned();
    }
    format!("gw-{:.43}-{:016x}", name.replace('.', "-"), fnv1a(name.bytes()))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn every_gateway_gets_a_valid_service_name_of_its_own(name in "[a1][a.-]{0,90}a") {
            let own = service_name(&name);
            prop_assert!(ServiceName::new("n", &own).is_ok() && own.starts_with(char::is_alphabetic));
            prop_assert_ne!(own, service_name(&format!("{name}a")));
        }
    }
}
