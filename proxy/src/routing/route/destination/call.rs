//! Describes a routed request or connection for the [table of calls](crate::telemetry::calls).

use std::{borrow::Cow, net::SocketAddr, sync::Arc};

use isthmus_mesh::{name::HostScope, request::route::split_authority};

use super::{Called, Destination};
use crate::{
    snapshot::{ServiceState, Snapshot},
    telemetry::{Record, calls::CallKey, head::Head},
};

/// What a client has called, and the service to which its route has led.
pub(crate) struct RoutedCall<'a> {
    host: Cow<'a, Arc<str>>,
    port: u16,
    destination: Cow<'a, Arc<ServiceState>>,
}

impl Destination<'_> {
    /// Returns the call that has led here. At an ingress no service was called, so the destination takes its place.
    pub(crate) fn call<'a>(&'a self, called: Option<Called<'a>>, port: u16) -> RoutedCall<'a> {
        let (host, port) = match (called, &self.state.whole) {
            (Some(called), _) => (&called.state.destination_service(called.scope).host, port),
            (None, Some(whole)) if self.scope == HostScope::ClusterSet => (&whole.clusterset_host, whole.port),
            (None, _) => (&self.state.destination_service(self.named).host, self.port),
        };
        RoutedCall { host: Cow::Borrowed(host), port, destination: Cow::Borrowed(&self.state) }
    }
}

impl RoutedCall<'_> {
    /// Returns the call of a connection that goes straight to an address. `None`: no name of a service resolves to it.
    pub(crate) fn to_address(snapshot: &Snapshot, to: SocketAddr) -> Option<Self> {
        let (state, scope, port) = snapshot.service_resolving_to(to)?;
        let host = Cow::Owned(Arc::clone(&state.destination_service(scope).host));
        Some(Self { host, port, destination: Cow::Owned(state) })
    }

    pub(crate) fn into_owned(self) -> RoutedCall<'static> {
        RoutedCall {
            host: Cow::Owned(self.host.into_owned()),
            port: self.port,
            destination: Cow::Owned(self.destination.into_owned()),
        }
    }

    pub(crate) fn key<'k>(&'k self, record: &'k Record) -> CallKey<'k> {
        let state = &self.destination;
        let is_wildcard = self.host.starts_with('*');
        // The parts of a service come and go with its rollouts, and other clusters are asked for the whole service.
        let service = state.whole.as_ref().map_or(&state.service.name, |whole| &whole.service);
        let is_in_mesh = HostScope::split(&state.destination_service(HostScope::Cluster).host).is_some();
        CallKey {
            host: if is_wildcard { written_host(record).unwrap_or(&self.host) } else { &self.host },
            port: self.port,
            method: record.head.as_ref().map(Head::method),
            destination: is_in_mesh.then_some(service),
            subset: record.details.subset.get().filter(|_| state.whole.is_none()).map(|subset| &**subset),
            is_unlisted: is_wildcard,
        }
    }
}

fn written_host(record: &Record) -> Option<&str> {
    match &record.head {
        Some(head) => Some(split_authority(head.authority()).0),
        None => record.details.downstream.as_deref().map(|client| &*client.server_name).filter(|name| !name.is_empty()),
    }
}
