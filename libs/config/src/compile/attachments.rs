//! The routes that are attached to each Gateway, and the resources in which proxies get them.
//!
//! A small Gateway is one resource. In a large Gateway, the routes of each object are a resource of their own, so a change
//! of that object leaves the Gateway alone. Only routes for connections without a server name stay in the Gateway.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::is_same,
    internal::fair_share,
    json_size::json_size,
    model::{
        Resource, StreamRoute,
        ingress::{Ingress, IngressRoutes, MAX_ROUTE_BYTES, ServerRoutes},
    },
    name::ServiceName,
};

use super::{
    compiled::Resources,
    finding::{Finding, Kind},
    inputs::named::{ISTIO_GATEWAY, NamedObjects, ObjectId},
};

/// The most objects at a small Gateway.
const MAX_JOINED_OBJECTS: usize = 16;
/// The most bytes of HTTP and TLS routes at a small Gateway.
const MAX_JOINED_BYTES: usize = 256 << 10;

/// What one object adds to one Gateway.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Attachment {
    pub(crate) gateway: ObjectId,
    /// Always [`Resource::IngressRoutes`], so that the feed can share it.
    resource: Arc<Resource>,
    joined_bytes: usize,
    /// The routes for connections without a server name, each with the `id` of its server.
    streams: Vec<(u64, StreamRoute)>,
    /// For the statuses of the Gateway API: the servers that accept the object, and the services that it leads to.
    pub(crate) servers: Vec<u64>,
    pub(crate) services: Vec<ServiceName>,
}

impl Attachment {
    pub(crate) fn new(gateway: ObjectId, routes: IngressRoutes, streams: Vec<(u64, StreamRoute)>) -> Self {
        let joined_bytes = routes.joined_size();
        let resource = Arc::new(Resource::IngressRoutes(Box::new(routes)));
        Self { gateway, resource, joined_bytes, streams, servers: vec![], services: vec![] }
    }

    fn routes(&self) -> Option<&IngressRoutes> {
        IngressRoutes::of(&self.resource)
    }

    fn publish(&self, is_separate: bool, resources: &mut Resources) {
        let key = self.resource.key();
        if !is_separate || self.joined_bytes == 0 {
            resources.remove(key.as_str());
        } else if resources.get(key.as_str()).is_none_or(|known| !is_same(known, &self.resource)) {
            resources.insert(key.into(), Arc::clone(&self.resource));
        }
    }
}

/// The attachments of one Gateway.
#[derive(Clone, Debug, Default)]
struct Attached {
    objects: BTreeMap<ObjectId, Box<Attachment>>,
    with_streams: BTreeSet<ObjectId>,
    joined_bytes: usize,
    /// The number of objects that each server accepts.
    counts: BTreeMap<u64, usize>,
}

impl Attached {
    fn is_large(&self) -> bool {
        self.objects.len() > MAX_JOINED_OBJECTS || self.joined_bytes > MAX_JOINED_BYTES
    }
}

/// The attachments of all Gateways.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attachments {
    by_gateway: BTreeMap<ObjectId, Attached>,
    /// The number of objects that lead from each Gateway to each service.
    callers: BTreeMap<(ServiceName, ObjectId), usize>,
    /// The Gateways whose resource or status has to be made again.
    pub(crate) outdated_gateways: BTreeSet<ObjectId>,
    /// The services that may have other callers.
    pub(crate) outdated_services: BTreeSet<ServiceName>,
}

impl Attachments {
    /// Sets or removes what an object adds to a Gateway.
    pub(crate) fn set(
        &mut self,
        gateway: &ObjectId,
        object: &ObjectId,
        new: Option<Attachment>,
        resources: &mut Resources,
    ) {
        let known = self.by_gateway.get(gateway).and_then(|attached| attached.objects.get(object));
        if known.map(|known| &**known) == new.as_ref() {
            return;
        }
        let attached = self.by_gateway.entry(gateway.clone()).or_default();
        let was_large = attached.is_large();
        let had_streams = attached.with_streams.remove(object);
        if let Some(old) = attached.objects.remove(object) {
            old.publish(false, resources);
            attached.joined_bytes -= old.joined_bytes;
            old.servers.iter().for_each(|server| count_down(&mut attached.counts, *server));
            old.services.iter().for_each(|service| count_down(&mut self.callers, (service.clone(), gateway.clone())));
            self.outdated_services.extend(old.services);
        }
        if let Some(new) = new {
            new.publish(was_large, resources);
            attached.joined_bytes += new.joined_bytes;
            new.servers.iter().for_each(|server| *attached.counts.entry(*server).or_default() += 1);
            for service in &new.services {
                *self.callers.entry((service.clone(), gateway.clone())).or_default() += 1;
                self.outdated_services.insert(service.clone());
            }
            attached.with_streams.extend((!new.streams.is_empty()).then(|| object.clone()));
            attached.objects.insert(object.clone(), Box::new(new));
        }
        let is_large = attached.is_large();
        if is_large != was_large {
            attached.objects.values().for_each(|attachment| attachment.publish(is_large, resources));
        }
        let is_in_gateway = !was_large || !is_large || had_streams || attached.with_streams.contains(object);
        // In the Gateway API, the status of a Gateway counts its routes.
        if is_in_gateway || gateway.kind != ISTIO_GATEWAY {
            self.outdated_gateways.insert(gateway.clone());
        }
        if attached.objects.is_empty() {
            self.by_gateway.remove(gateway);
        }
    }

    /// Returns the number of objects that a server accepts.
    pub(crate) fn count(&self, gateway: &ObjectId, server: u64) -> usize {
        self.by_gateway.get(gateway).and_then(|attached| attached.counts.get(&server)).copied().unwrap_or_default()
    }

    /// Returns the Gateways of the Gateway API whose routes lead to a service.
    pub(crate) fn callers(&self, service: &ServiceName) -> Vec<&ObjectId> {
        let from = self.callers.range((service.clone(), ObjectId::new("", "", ""))..);
        from.take_while(|((to, _), _)| to == service).map(|((_, gateway), _)| gateway).collect()
    }

    /// Gives a Gateway the routes that belong into its own resource.
    pub(crate) fn complete(
        &self,
        gateway: &ObjectId,
        mut ingress: Ingress,
        objects: &NamedObjects,
        findings: &mut Vec<Finding>,
    ) -> Ingress {
        let Some(attached) = self.by_gateway.get(gateway) else { return ingress.with_routes(vec![]) };
        let mut with_streams: Vec<_> =
            attached.with_streams.iter().filter_map(|object| attached.objects.get_key_value(object)).collect();
        with_streams.sort_by_key(|&(_, attachment)| attachment.routes().map(IngressRoutes::precedence));
        let mut by_server = BTreeMap::<u64, Vec<StreamRoute>>::new();
        let sizes =
            with_streams.iter().map(|(object, attachment)| (&*object.namespace, json_size(&attachment.streams)));
        let admitted = fair_share::admit(sizes, MAX_ROUTE_BYTES);
        for ((object, attachment), fits) in with_streams.into_iter().zip(admitted) {
            if !fits {
                let reason = format!(
                    "Gateway {}/{} has reached the limit of 14 MiB of routes for TCP; divide its hosts among several Gateways",
                    gateway.namespace, gateway.name
                );
                findings.extend(objects.get(object).map(|located| located.finding(Kind::Invalid, "spec", reason)));
                continue;
            }
            attachment.streams.iter().for_each(|(id, route)| by_server.entry(*id).or_default().push(route.clone()));
        }
        for server in &mut ingress.servers {
            if let ServerRoutes::Stream(routes) = &mut server.routes {
                routes.extend(by_server.remove(&server.id).unwrap_or_default());
            }
        }
        if attached.is_large() {
            return ingress;
        }
        ingress.with_routes(attached.objects.values().filter_map(|attachment| attachment.routes()).collect())
    }
}

/// Takes one from a count, and forgets the key with the last.
pub(super) fn count_down<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K) {
    if let Some(count @ 2..) = counts.remove(&key) {
        counts.insert(key, count - 1);
    }
}
