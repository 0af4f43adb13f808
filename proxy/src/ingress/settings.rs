//! The settings of a connection at an ingress: those of `gatewayTopology`, unless an EnvoyFilter replaces them.

use isthmus_mesh::{
    model::filter::{ConnectionSettings, ProxyHeader},
    request::{filter::Chain, ingress::Address},
};

use crate::tls::servers::Table;

/// Returns the settings of a connection to a listener. `server_name` is empty without TLS.
pub(super) fn of(table: &Table, chain: Option<&Chain>, address: Address, server_name: &str) -> ConnectionSettings {
    let topology = &table.settings.topology;
    let own = ConnectionSettings {
        proxy_header: topology.proxy_protocol.map(|_| ProxyHeader::Required),
        trusted_proxies: Some(topology.num_trusted_proxies),
        client_certificate: Some(topology.forward_client_cert_details),
        ..ConnectionSettings::default()
    };
    let Some(chain) = chain else { return own };
    own.merge(&chain.connection_settings(&ports(table, address), server_name))
}

/// Returns the ports by which a patch may name a listener: its own, and that of its Gateway.
pub(super) fn ports(table: &Table, address: Address) -> [u16; 2] {
    let (_, port) = address;
    let of_gateway = table.ports.get(&address).map(|port| port.listener.port);
    [port, of_gateway.unwrap_or(port)]
}
