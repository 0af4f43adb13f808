//! The public zones, with the clusters that serve each name.

use isthmus_mesh::{name::ClusterName, public_dns::FULL_SHARE};

use crate::{
    api::{NameServer, PublicName, PublicNameCluster, PublicNameState, PublicZone},
    state::{
        State,
        zones::{Service, Zone, zones},
    },
};

pub(crate) fn public_zones(state: &State) -> Vec<PublicZone> {
    zones(state).iter().map(describe).collect()
}

fn describe(zone: &Zone<'_>) -> PublicZone {
    let settings = zone.settings;
    let name_servers = settings.clusters.iter().map(|(cluster, name)| {
        let addresses = zone.report(cluster).and_then(|report| report.settings.as_ref()?.addresses.clone());
        NameServer {
            cluster: cluster.to_string(),
            name: name.to_string(),
            addresses: addresses.map(Vec::from).unwrap_or_default(),
        }
    });
    let names = settings.names.iter().map(|(name, host)| PublicName {
        name: format!("{name}.{}", settings.zone),
        host: host.to_string(),
        clusters: settings.clusters.keys().map(|cluster| row(cluster, zone.service(cluster, name, host))).collect(),
    });
    PublicZone {
        zone: settings.zone.to_string(),
        ttl_ms: settings.ttl.as_secs() * 1000,
        name_servers: name_servers.collect(),
        names: names.collect(),
    }
}

fn row(cluster: &ClusterName, service: Service) -> PublicNameCluster {
    let (state, percent) = match service {
        Service::Serves(0) => (PublicNameState::Drained, 0),
        Service::Serves(percent) => (PublicNameState::Serving, percent),
        Service::Cannot(_) | Service::LacksName => (PublicNameState::Failing, 0),
        Service::Silent(_) => (PublicNameState::Silent, 0),
        Service::Unknown => (PublicNameState::Unknown, 0),
    };
    PublicNameCluster {
        cluster: cluster.to_string(),
        state,
        share_ratio: f64::from(percent) / f64::from(FULL_SHARE),
        reason: service.reason().to_owned(),
    }
}
