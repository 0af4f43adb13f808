//! A Gateway with all its routes in one resource, as proxies before wire version 3 read it.

use isthmus_mesh::{
    json_size::json_size,
    model::ingress::{Ingress, IngressRoutes},
};

/// The largest result. It leaves room for all that earlier releases served, and for the rest of a message of 16 MiB.
const MAX_BYTES: usize = 31 << 19;

/// Returns the Gateway with the routes that fit into one message. As in those releases, the oldest objects come first.
pub(super) fn joined(gateway: &Ingress, mut objects: Vec<&IngressRoutes>) -> Ingress {
    objects.sort_by_key(|&object| object.precedence());
    let count = objects.len();
    let mut room = MAX_BYTES.saturating_sub(json_size(gateway));
    objects.retain(|object| {
        let rest = room.checked_sub(object.joined_size());
        room = rest.unwrap_or(room);
        rest.is_some()
    });
    if objects.len() < count {
        tracing::error!(
            gateway = %gateway.key(),
            objects = count - objects.len(),
            "ingresses of earlier releases lack the newest routes of a Gateway, which exceed one message; upgrade them"
        );
    }
    gateway.clone().with_routes(objects)
}
