//! Checks the first message of a stream.

use isthmus_core::{
    model::node_pod,
    name::{EndpointId, SpiffeId},
};
use isthmus_wire::feed::{Hello, Role as WireRole};
use tonic::Status;

use crate::clients::Role;

/// Returns the role of the caller.
///
/// # Errors
/// Fails if the caller supports no common version, has an invalid name, or is not what it says.
pub(super) fn role_of(hello: &Hello, identity: &SpiffeId) -> Result<Role, Status> {
    let supported = isthmus_wire::WIRE_VERSIONS;
    if hello.wire_max < *supported.start() || hello.wire_min > *supported.end() {
        let reason = format!(
            "the caller supports wire versions {} to {}, this control {} to {}",
            hello.wire_min,
            hello.wire_max,
            supported.start(),
            supported.end()
        );
        return Err(Status::failed_precondition(reason));
    }
    hello.name.parse::<EndpointId>().map_err(|error| Status::invalid_argument(error.to_string()))?;
    match hello.role() {
        WireRole::Proxy | WireRole::Ingress => Ok(Role::Proxy),
        WireRole::Gateway if identity.is_system("gateway") => Ok(Role::Gateway),
        WireRole::Gateway => Err(Status::permission_denied(format!("{identity} is not the identity of a gateway"))),
        WireRole::NodeAgent if !identity.is_system(node_pod::SERVICE_ACCOUNT) => {
            Err(Status::permission_denied(format!("{identity} is not the identity of a node agent")))
        }
        WireRole::NodeAgent if hello.node.is_empty() => {
            Err(Status::invalid_argument("a node agent must name its node"))
        }
        WireRole::NodeAgent => Ok(Role::NodeAgent),
        WireRole::Unspecified => Err(Status::invalid_argument("a hello must name the caller's role")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_agent_needs_its_identity_and_a_node() {
        let role = |account: &str, node: &str| {
            let identity = format!("spiffe://east.mesh.test/ns/{account}").parse().unwrap();
            let role = WireRole::NodeAgent.into();
            let hello =
                Hello { wire_min: 1, wire_max: 2, role, name: "a".into(), node: node.into(), ..Hello::default() };
            role_of(&hello, &identity).map_err(|status| status.code())
        };
        assert_eq!(role("isthmus-system/sa/node", "n1"), Ok(Role::NodeAgent));
        assert_eq!(role("isthmus-system/sa/node", ""), Err(tonic::Code::InvalidArgument));
        assert_eq!(role("shop/sa/node", "n1"), Err(tonic::Code::PermissionDenied));
    }
}
