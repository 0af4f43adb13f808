//! The part of the configuration from which the questions about one service are answered.
//!
//! Other clusters keep an answer until the digest of this part changes. An answer is computed from an [`Excerpt`] alone,
//! and an excerpt is built only from values that are digested whole. So no answer can read what its digest lacks.

use std::{collections::BTreeSet, sync::Arc};

use isthmus_mesh::{
    ext_authz::Authorizer,
    model::{
        ALL_CALLERS, Endpoints, Resource, Sidecars, caller_routing_key, filter::Filters, ingress, security::Security,
    },
    name::{ClusterName, EndpointId, MeshDomain, ServiceName},
    persistent_map::internal::Slot,
};
use serde::Serialize;

use super::configuration::{Authentication, Configuration, Labels};

/// Returns endpoints that have the local ones. They are sure to have the remote ones only if none is local.
fn read_nearest(endpoints: &Slot<Arc<Resource>>) -> Arc<Resource> {
    endpoints.abridged().map_or_else(|| endpoints.to_value(), Arc::clone)
}

/// What answers know of the policies of the mesh, or of one namespace.
#[derive(Serialize)]
pub(super) struct PolicyPart {
    resources: Vec<Arc<Resource>>,
    /// These stand for the endpoints of all authorizers, which change far more often.
    missing_authorizers: Vec<String>,
    /// The objects that may be named for a required token.
    authentications: Vec<Authentication>,
}

/// What answers know of one service.
#[derive(Serialize)]
pub(super) struct ServicePart {
    /// Its endpoints lack those of other clusters. Otherwise one new pod would change the digest of every exporter.
    resources: Vec<Arc<Resource>>,
    /// A cluster without pods answers for pods with these labels, which another cluster has.
    assumed_labels: Option<Labels>,
    ambient_pods: BTreeSet<EndpointId>,
    accepted: Option<String>,
}

/// All that an answer can read.
pub(super) struct Excerpt {
    /// It has nothing but the content of the parts.
    pub(super) configuration: Configuration,
    pub(super) assumed_labels: Option<Labels>,
    pub(super) accepted: Option<String>,
    missing_authorizers: Vec<String>,
}

impl Excerpt {
    /// It must not be given the whole configuration. The two names never change while a process runs.
    fn new(cluster: ClusterName, mesh: MeshDomain, policies: [PolicyPart; 2], service: ServicePart) -> Self {
        let ServicePart { mut resources, assumed_labels, ambient_pods, accepted } = service;
        let mut missing_authorizers = vec![];
        let mut authentications = vec![];
        for part in policies {
            resources.extend(part.resources);
            missing_authorizers.extend(part.missing_authorizers);
            authentications.extend(part.authentications);
        }
        let configuration = Configuration::of_parts(cluster, mesh, resources, ambient_pods, authentications);
        Self { configuration, assumed_labels, accepted, missing_authorizers }
    }

    /// Returns true if an authorizer in the mesh has no endpoint, and requests fail without it.
    pub(super) fn is_missing(&self, authorizer: &Authorizer) -> bool {
        let (host, _) = authorizer.address();
        authorizer.status_on_error().is_some() && self.missing_authorizers.iter().any(|missing| missing == host)
    }
}

impl Configuration {
    pub(super) fn excerpt(&self, service: &ServiceName) -> Excerpt {
        let policies = [None, Some(service.namespace())].map(|namespace| self.policy_part(namespace));
        Excerpt::new(self.cluster.clone(), self.mesh.clone(), policies, self.service_part(service))
    }

    /// `None` stands for the mesh.
    pub(super) fn policy_part(&self, namespace: Option<&str>) -> PolicyPart {
        let mut keys = vec![Security::key(namespace), Filters::key(namespace)];
        if namespace.is_none() {
            keys.extend([Sidecars::key(None), ingress::Settings::KEY.into()]);
        }
        let resources = self.resources_with(&keys);
        let mut issuers = BTreeSet::new();
        for resource in &resources {
            if let Resource::Security(security) = &**resource {
                let rules = security.jwt.iter().flat_map(|targeted| &targeted.policy);
                issuers.extend(rules.filter(|rule| rule.required).map(|rule| rule.issuer.as_str()));
            }
        }
        let authentications = issuers.into_iter().flat_map(|issuer| self.authentications_for(issuer, namespace));
        PolicyPart {
            authentications: authentications.cloned().collect(),
            missing_authorizers: self.missing_authorizers(namespace).into_iter().map(str::to_owned).collect(),
            resources,
        }
    }

    pub(super) fn service_part(&self, service: &ServiceName) -> ServicePart {
        let mut keys = Vec::from(["service", "external", "unmeshed"].map(|kind| format!("{kind}/{service}")));
        keys.push(caller_routing_key(ALL_CALLERS, service));
        let mut part = ServicePart {
            resources: self.resources_with(&keys),
            assumed_labels: None,
            ambient_pods: BTreeSet::new(),
            accepted: self.accepted.of_service(service).map(str::to_owned),
        };
        if let Some(Resource::Endpoints(endpoints)) = self.view.endpoints(service).map(read_nearest).as_deref() {
            let remote = endpoints.remote.values().flatten().next();
            part.assumed_labels = remote.filter(|_| endpoints.local.is_empty()).map(|group| group.labels.clone());
            let ambient = endpoints.local.iter().filter(|endpoint| self.is_ambient(endpoint));
            part.ambient_pods = ambient.map(|endpoint| endpoint.id.clone()).collect();
            let local = Endpoints { service: service.clone(), local: endpoints.local.clone(), remote: [].into() };
            part.resources.push(Arc::new(Resource::Endpoints(local)));
        }
        part
    }

    fn resources_with(&self, keys: &[String]) -> Vec<Arc<Resource>> {
        keys.iter().filter_map(|key| self.resources.get(key.as_str())).cloned().collect()
    }
}
