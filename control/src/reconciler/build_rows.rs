//! Builds the rows of `/api/*` from the configuration in force.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use isthmus_api::internal::WholeFailoverRow;
use isthmus_mesh::{
    mcs::PortProtocol,
    model::{ClusterHealth, Endpoint, Endpoints, Group, RemoteCluster, Resource, Service},
    name::ClusterName,
    persistent_map::internal::Slot,
    selector::RELEASE,
};

use super::Reconciler;
use crate::{
    api::{ClusterRow, ConfigRow, DnsRow, EndpointRow, FailoverRow, LargeTable, RequestOutcomes, Rows, ServiceRow},
    objects::{duplicates_failover_policy, is_rejected},
};

impl Reconciler {
    /// Returns the small tables, and these large ones.
    pub(super) fn rows(&self, large: &[LargeTable]) -> Rows {
        let now = Duration::from_millis(self.now_ms());
        let mut rows = Rows {
            clusters: self.cluster_rows(),
            clients: self.clients.rows(),
            config: self.config_rows(),
            operations: self.failover.operation_rows(now),
            history: self.failover.history.iter().cloned().collect(),
            publisher: self.federation.publisher.clone(),
            ..Rows::default()
        };
        for table in large {
            match table {
                LargeTable::Services => rows.services = self.of_services(|service| Some(self.service_row(service))),
                LargeTable::Endpoints(only) => rows.endpoints = self.endpoint_table(only.as_deref()),
                LargeTable::Dns => rows.dns = self.of_services(|one| one.clusterset.then(|| self.dns_row(one))),
                LargeTable::Failover => rows.failover = self.failover_rows(now),
            }
        }
        rows
    }

    /// Makes a row of each service. Like the other tables, it leaves the packed resources of imports packed.
    fn of_services<Row>(&self, row: impl Fn(&Service) -> Option<Row>) -> Vec<Row> {
        let of_resource = |resource: &Arc<Resource>| match &**resource {
            Resource::Service(service) => row(service),
            _ => None,
        };
        self.compiled.resources.slots_with_prefix("service/").filter_map(|(_, slot)| slot.read(of_resource)).collect()
    }

    /// Returns the rows of `/api/failover`.
    pub(super) fn whole_failover_rows(&self) -> Vec<WholeFailoverRow> {
        let now = Duration::from_millis(self.now_ms());
        self.failover_rows(now).into_iter().map(|row| self.failover.with_own_answers(row, now)).collect()
    }

    fn failover_rows(&self, now: Duration) -> Vec<FailoverRow> {
        let mut rows = self.with_spilled(self.failover.rows(&self.compiled.failover_by_service, &self.health, now));
        rows.iter_mut().for_each(|row| self.note_inherited_policies(row));
        rows
    }

    fn endpoint_table(&self, only: Option<&str>) -> Vec<EndpointRow> {
        const PREFIX: &str = "endpoints/";
        let regions = self.remote_clusters().map(|cluster| (&cluster.name, cluster.region.as_str())).collect();
        let all = self.compiled.resources.slots_with_prefix(PREFIX);
        let wanted = all.filter(|(key, _)| only.is_none() || key.strip_prefix(PREFIX) == only);
        let rows = |resource: &Arc<Resource>| Some(self.endpoint_rows(as_endpoints(resource)?, &regions));
        wanted.filter_map(|(_, slot)| slot.read(rows)).flatten().collect()
    }

    fn remote_clusters(&self) -> impl Iterator<Item = &RemoteCluster> {
        self.compiled.resources.with_prefix("cluster/").filter_map(|(_, resource)| match resource.as_ref() {
            Resource::Cluster(cluster) => Some(cluster),
            _ => None,
        })
    }

    pub(super) fn cluster_rows(&self) -> Vec<ClusterRow> {
        let now = self.now_ms();
        std::iter::once(self.local_cluster_row())
            .chain(
                self.remote_clusters()
                    .map(|cluster| self.health.cluster_row(cluster, self.federation.remote_clusters.as_deref(), now)),
            )
            .collect()
    }

    pub(super) fn local_cluster_row(&self) -> ClusterRow {
        let reason = match (self.federation.publisher.member_connected, self.federation.status.quorum) {
            (false, _) => "this cluster; its federation member is not connected".to_owned(),
            (true, false) => "this cluster; the federation has no quorum".to_owned(),
            (true, true) => format!("this cluster; the leader of the federation is {}", self.federation.status.leader),
        };
        ClusterRow {
            name: self.settings.cluster.to_string(),
            is_local: true,
            region: self.settings.region.clone(),
            zones: self.settings.zones.clone(),
            health: if self.federation.publisher.member_connected {
                ClusterHealth::Healthy
            } else {
                ClusterHealth::FederationDown
            },
            share: 1.0,
            rtt_us: 0,
            current_rtt_us: 0,
            loss_ppm: 0,
            transport: "local".into(),
            transport_age_ms: None,
            transport_reason: String::new(),
            via: String::new(),
            findings: vec![],
            path_error: String::new(),
            member_error: String::new(),
            tunnels: 0,
            heartbeat_age_ms: Some(0),
            heartbeat_via: "own".into(),
            paths: vec![],
            reason,
            since_seconds: self.now_ms() / 1000,
            gateways: self.settings.advertised_gateways.describe(),
            trust_domain: self.settings.cluster.trust_domain(&self.settings.mesh).to_string(),
            release: RELEASE.into(),
            commit: self.settings.commit.clone(),
            operators: self.effective_operators(),
            requests: RequestOutcomes::default(),
        }
    }

    fn service_row(&self, service: &Service) -> ServiceRow {
        let endpoints = self.snapshot_cache.snapshot().slot(&format!("endpoints/{}", service.name)).map(Slot::to_value);
        let endpoints = endpoints.as_deref().and_then(as_endpoints);
        let local = endpoints.map_or(0, |endpoints| endpoints.local.iter().filter(|one| one.state.is_usable()).count());
        let remote = endpoints.map(|endpoints| {
            let usable = |groups: &Vec<Group>| groups.iter().map(|group| group.usable).sum();
            endpoints.remote.iter().map(|(cluster, groups)| (cluster.to_string(), usable(groups))).collect()
        });
        let tcp_ports = service.ports.iter().map(|port| format!("{}/{}", port.port, json_name(&port.protocol)));
        let import = self.compiled.imports.slot(&service.name).map(Slot::to_value);
        let imported = import.iter().flat_map(|import| import.carried_ports());
        let udp_ports = imported.filter(|port| port.protocol == PortProtocol::Udp);
        ServiceRow {
            service: service.name.to_string(),
            clusterset: service.clusterset,
            global: service.global,
            exported: service.exported.clone(),
            ports: tcp_ports.chain(udp_ports.map(|port| format!("{}/udp", port.port))).collect(),
            local_usable: u32::try_from(local).unwrap_or(u32::MAX),
            remote_usable: remote.unwrap_or_default(),
            address_index: service.address_index,
        }
    }

    fn endpoint_rows(&self, endpoints: &Endpoints, regions: &BTreeMap<&ClusterName, &str>) -> Vec<EndpointRow> {
        let service = endpoints.service.to_string();
        let local = endpoints
            .local
            .iter()
            .map(|endpoint| local_endpoint_row(&service, self.settings.cluster.as_str(), endpoint));
        let groups =
            endpoints.remote.iter().flat_map(|(cluster, groups)| groups.iter().map(move |group| (cluster, group)));
        let remote = groups.map(|(cluster, group)| EndpointRow {
            service: service.clone(),
            cluster: cluster.to_string(),
            endpoint: format!("{} of {}", group.usable, group.total),
            address: String::new(),
            locality: format!("{}/{}", regions.get(cluster).copied().unwrap_or_default(), group.zone),
            state: if group.usable > 0 { "usable" } else { "none" }.into(),
            labels: group.labels.clone(),
            identities: group.identities.iter().map(ToString::to_string).collect(),
            weight: group.weight,
        });
        local.chain(remote).collect()
    }

    fn config_rows(&self) -> Vec<ConfigRow> {
        let row = |file: &String, active, uses_last_valid, errors| {
            (
                file.clone(),
                ConfigRow {
                    file: file.clone(),
                    active,
                    uses_last_valid,
                    errors,
                    skipped: None,
                    rejects_failover_policy: false,
                },
            )
        };
        let sources = self.sources.clone().unwrap_or_default();
        let mut rows: BTreeMap<_, _> = sources.objects.keys().map(|file| row(file, true, false, vec![])).collect();
        for (file, is_active, errors) in sources.invalid.iter() {
            let (name, mut invalid) = row(file, *is_active, *is_active && is_rejected(errors), errors.clone());
            // The text may not even be YAML. An object of the API server has no text, and has its kind in its name.
            let text = sources.texts.get(file).map_or(file.as_str(), |text| &**text);
            invalid.rejects_failover_policy = text.contains("FailoverPolic")
                && (is_rejected(errors) || duplicates_failover_policy(file, text, errors));
            rows.insert(name, invalid);
        }
        for diagnostic in &self.compiled.diagnostics {
            let file = &diagnostic.file;
            let row = rows.entry(file.clone()).or_insert_with(|| row(file, true, false, vec![]).1);
            row.errors.push(diagnostic.clone());
        }
        for (file, reason) in sources.skipped.iter() {
            rows.entry(file.clone()).or_insert_with(|| row(file, false, false, vec![]).1).skipped =
                Some(reason.clone());
        }
        rows.into_values().collect()
    }

    fn dns_row(&self, service: &Service) -> DnsRow {
        DnsRow {
            name: service.name.clusterset_host(),
            addresses: self.settings.service_address(service).into_iter().map(|address| address.to_string()).collect(),
            ports: service.ports.iter().map(|port| port.port).collect(),
        }
    }
}

fn as_endpoints(resource: &Resource) -> Option<&Endpoints> {
    match resource {
        Resource::Endpoints(endpoints) => Some(endpoints),
        _ => None,
    }
}

fn local_endpoint_row(service: &str, cluster: &str, endpoint: &Endpoint) -> EndpointRow {
    EndpointRow {
        service: service.to_owned(),
        cluster: cluster.to_owned(),
        endpoint: endpoint.id.to_string(),
        address: endpoint.address.to_string(),
        locality: endpoint.locality.to_string(),
        state: json_name(&endpoint.state),
        labels: endpoint.labels.clone(),
        identities: vec![endpoint.identity.to_string()],
        weight: endpoint.weight,
    }
}

/// Returns the name that a value without fields has in JSON.
pub(super) fn json_name(value: &impl serde::Serialize) -> String {
    serde_json::to_value(value).ok().and_then(|value| value.as_str().map(ToOwned::to_owned)).unwrap_or_default()
}
