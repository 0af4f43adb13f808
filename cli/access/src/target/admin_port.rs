//! The way to the admin routes of one process, or of one ambient pod in the proxy of its node.

use std::net::SocketAddr;

use anyhow::Result;
use isthmus_client::admin;
use isthmus_kubernetes::{Client, kubectl::port_forward::PortForward};
use serde_json::Value;

/// An admin port. If it is that of a pod, it works until this value is dropped.
#[derive(Debug)]
pub struct AdminPort {
    /// Its local address.
    pub address: SocketAddr,
    /// What stands before each route.
    prefix: String,
    _forward: Option<PortForward>,
}

impl AdminPort {
    /// Returns the port at an address that this machine reaches.
    pub fn at(address: SocketAddr) -> Self {
        Self { address, prefix: String::new(), _forward: None }
    }

    /// Forwards a local port to a port of a pod.
    ///
    /// # Errors
    /// Fails if no local port can be opened. If the pod does not listen, the requests fail.
    pub async fn forward(client: &Client, pod: &Value, port: u16) -> Result<Self> {
        let forward = PortForward::open(client, &serde_json::from_value(pod.clone())?, port).await?;
        Ok(Self { address: forward.address(), prefix: String::new(), _forward: Some(forward) })
    }

    /// Narrows the port of a node proxy to one of its pods, for which it has the routes of a sidecar.
    pub fn of_served_pod(self, namespace: &str, name: &str) -> Self {
        Self { prefix: format!("/pods/{namespace}/{name}"), ..self }
    }

    /// Returns the path of a route, such as `/trace`.
    pub fn path(&self, route: &str) -> String {
        format!("{}{route}", self.prefix)
    }

    /// Reads JSON from a route.
    ///
    /// # Errors
    /// See [`admin::get_json`].
    pub async fn get_json(&self, route: &str) -> Result<Value> {
        admin::get_json(self.address, &self.path(route)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_routes_of_an_ambient_pod_lie_below_its_name() {
        let port = AdminPort::at("127.0.0.1:0".parse().unwrap());
        assert_eq!(port.path("/tap"), "/tap");
        assert_eq!(port.of_served_pod("shop", "cart-0").path("/trace?port=80"), "/pods/shop/cart-0/trace?port=80");
    }
}
