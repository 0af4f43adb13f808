//! Applications behind one service, which are called at the same time.

use std::net::SocketAddr;

use isthmus_mesh::statement::Protocol;

use super::application::{Application, NEXT};
use crate::support::{
    PORT, eventually, http,
    ways::{Way, Ways, application_address},
};

/// Applications that are called at the same time.
const LANES: u16 = 16;

/// An application, and the addresses at which clients find it through the mesh.
pub struct Lane {
    pub application: Application,
    pub ways: [(Way, SocketAddr); 2],
}

/// Starts two clusters and the applications, whose ports are declared as this protocol. `number` is that of the first
/// cluster.
pub async fn start(number: u8, protocol: Protocol) -> (Ways, Vec<Lane>) {
    let ports: Vec<_> = (PORT..).take(usize::from(LANES)).collect();
    let mut applications = vec![];
    for _ in &ports {
        applications.push(Application::start(SocketAddr::new(application_address(number, 0), 0)).await);
    }
    let targets = ports.iter().zip(&applications).map(|(port, application)| (*port, application.address.port()));
    let offered: Vec<_> = ports.iter().map(|port| (*port, protocol)).collect();
    let ways = Ways::start(number, &offered, &[(0, targets.collect())]).await;
    let lane = |(application, port)| Lane { application, ways: ways.addresses(port) };
    let lanes: Vec<_> = applications.into_iter().zip(ports).map(lane).collect();
    for (way, to) in lanes.iter().flat_map(|lane| lane.ways) {
        eventually(&format!("{way:?}"), || http::ok(to, NEXT)).await;
    }
    (ways, lanes)
}
