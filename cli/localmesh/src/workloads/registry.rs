//! Gives added workloads their names and addresses.

use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use isthmus_mesh::name::ClusterName;

use crate::plan::{
    ClusterPlan, Plan,
    workload_spec::{AddedWorkload, WorkloadKind, WorkloadSpec},
};

/// The positions of added workloads in the address plan: x.C.101.1 to x.C.250.1.
const INDEXES: RangeInclusive<u8> = 91..=240;

/// The added workloads of all clusters.
#[derive(Clone, Default)]
pub(super) struct Registry {
    active: Vec<AddedWorkload>,
    /// Removed workloads keep their names and addresses while their sidecars drain.
    draining: Vec<AddedWorkload>,
    last_index: u8,
}

/// The workloads before and after a replacement.
pub(super) struct Exchange {
    pub(super) earlier: Vec<AddedWorkload>,
    pub(super) new: Vec<AddedWorkload>,
}

impl Registry {
    pub(super) fn list(&self) -> Vec<AddedWorkload> {
        self.active.clone()
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &AddedWorkload> {
        self.active.iter()
    }

    /// Returns the workloads that the next start of the mesh does not bring back.
    pub(super) fn ending_with_mesh(&self) -> impl Iterator<Item = &AddedWorkload> {
        self.active().filter(|workload| workload.kind == WorkloadKind::Program).chain(&self.draining)
    }

    pub(super) fn insert(&mut self, workload: AddedWorkload) {
        self.active.push(workload);
    }

    /// Checks a new workload and inserts it.
    pub(super) fn allocate(&mut self, plan: &Plan, spec: WorkloadSpec, kind: WorkloadKind) -> Result<AddedWorkload> {
        spec.check()?;
        let cluster = plan.find_cluster(spec.cluster.as_str())?;
        ensure!(!cluster.is_witness(), "{} only votes and runs no workloads; name another cluster", cluster.name);
        if let Some(zone) = &spec.zone {
            let zones = cluster.zones.join(", ");
            ensure!(cluster.zones.contains(zone), "no zone {zone:?} in {}; its zones are {zones}", cluster.name);
        }
        spec.check_beside(self.active().map(|other| &other.spec))?;
        let index = self.free_index(cluster)?;
        self.last_index = index;
        let name = self.free_name(cluster, &spec.name);
        let workload = AddedWorkload { spec, kind, name, index, address: cluster.addresses().workload(index) };
        self.insert(workload.clone());
        Ok(workload)
    }

    fn take(&mut self, cluster: &ClusterName, name: &str) -> Result<AddedWorkload> {
        let position = self.active().position(|workload| workload.spec.cluster == *cluster && workload.name == name);
        Ok(self.active.remove(position.with_context(|| format!("no workload {name} was added to {cluster}"))?))
    }

    pub(super) fn begin_removal(&mut self, cluster: &ClusterName, name: &str) -> Result<AddedWorkload> {
        let workload = self.take(cluster, name)?;
        self.draining.push(workload.clone());
        Ok(workload)
    }

    /// Begins the removal of stored workloads, and inserts new ones, which may take their names over.
    pub(super) fn exchange(
        &mut self,
        plan: &Plan,
        cluster: &ClusterName,
        names: &[String],
        specs: Vec<WorkloadSpec>,
    ) -> Result<Exchange> {
        let earlier = names.iter().map(|name| self.take(cluster, name)).collect::<Result<Vec<_>>>()?;
        ensure!(
            earlier.iter().all(|one| one.kind == WorkloadKind::Stored),
            "the workload of a program cannot be replaced"
        );
        let new =
            specs.into_iter().map(|spec| self.allocate(plan, spec, WorkloadKind::Stored)).collect::<Result<_>>()?;
        self.draining.extend_from_slice(&earlier);
        Ok(Exchange { earlier, new })
    }

    pub(super) fn take_back(&mut self, exchange: &Exchange) {
        self.active.retain(|workload| !exchange.new.contains(workload));
        self.active.extend(self.draining.extract_if(.., |workload| exchange.earlier.contains(workload)));
    }

    pub(super) fn finish_removal(&mut self, workload: &AddedWorkload) {
        self.draining.retain(|other| other != workload);
    }

    fn of_cluster(&self, cluster: &ClusterPlan) -> impl Iterator<Item = &AddedWorkload> {
        self.active().chain(&self.draining).filter(|workload| workload.spec.cluster == cluster.name)
    }

    /// Addresses are used in turn, because proxies remember the failures of an address for a while.
    fn free_index(&self, cluster: &ClusterPlan) -> Result<u8> {
        let mut in_turn = INDEXES.filter(|index| *index > self.last_index).chain(INDEXES);
        in_turn.find(|index| self.of_cluster(cluster).all(|workload| workload.index != *index)).with_context(|| {
            format!("{} has no address for more than {} added workloads; end one", cluster.name, INDEXES.len())
        })
    }

    fn free_name(&self, cluster: &ClusterPlan, wanted: &str) -> String {
        let mut taken: Vec<_> = cluster.processes().into_iter().map(|process| process.name).collect();
        taken.extend(cluster.workloads.iter().map(|workload| workload.name.clone()));
        taken.extend(self.of_cluster(cluster).map(|workload| workload.name.clone()));
        let mut name = wanted.to_owned();
        let mut copy = 1;
        while taken.contains(&name) {
            copy += 1;
            name = format!("{wanted}-{copy}");
        }
        name
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::bookinfo;

    fn add(registry: &mut Registry, name: &str, port: &str) -> Result<AddedWorkload> {
        let spec = WorkloadSpec { ports: vec![port.parse()?], ..WorkloadSpec::new("us-east".parse()?, name) };
        registry.allocate(&bookinfo::plan(1, 1)?, spec, WorkloadKind::Program)
    }

    #[test]
    fn no_workload_gets_the_name_of_another_workload_or_of_a_component() {
        let mut registry = Registry::default();
        let names = ["shop", "shop", "curl", "control"].map(|name| add(&mut registry, name, "80").unwrap().name);
        assert_eq!(names, ["shop", "shop-2", "curl-2", "control-2"]);
    }

    #[test]
    fn copies_agree_on_their_service_unless_the_earlier_copy_drains() {
        let mut registry = Registry::default();
        let first = add(&mut registry, "shop", "80").unwrap();
        assert!(add(&mut registry, "shop", "81").unwrap_err().to_string().contains("with port 80"));
        registry.begin_removal(&first.spec.cluster, "shop").unwrap();
        assert_ne!(add(&mut registry, "shop", "81").unwrap().address, first.address);
    }

    #[test]
    fn a_full_cluster_has_room_again_when_a_sidecar_has_drained() {
        let mut registry = Registry::default();
        let all: Vec<_> = INDEXES.map(|_| add(&mut registry, "shop", "80").unwrap()).collect();
        let removed = registry.begin_removal(&all[7].spec.cluster, &all[7].name).unwrap();
        assert!(add(&mut registry, "shop", "80").unwrap_err().to_string().contains("more than 150"));
        registry.finish_removal(&removed);
        assert_eq!(add(&mut registry, "shop", "80").unwrap(), removed);
    }
}
