//! Finds the failover policy of each service, its tiers of clusters, and the clusters that must not give it transit.

mod sources;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use isthmus_mesh::{
    changed_keys::is_same,
    failover::{
        precedence::{self, Candidate},
        tiers::{self, Exporter, TierList},
    },
    failover_policy::{BurnRate, Constraints, FailoverPolicy, PublishedPolicy},
    internal::fair_share,
    model::{Endpoints, Group, TransitExclusion},
    name::{ClusterName, SYSTEM_NAMESPACE, ServiceName},
    objective::Objective,
    persistent_map::PersistentMap,
    statement::annex::InheritedPolicy,
};

use self::sources::{Sources, Written};
use super::{
    Inputs,
    draft::Draft,
    inputs::{local_objects::LocalObjects, remote::Exported},
    routing::locality::ServiceLocality,
};
use crate::resource::Object;

/// The most bytes of names in [`Policies::fencing_policies`]. They share one statement with the reports of the cluster.
const MAX_FENCING_BYTES: usize = 64 << 10;

/// The tiers of a service, and the policies that apply to it.
#[derive(Clone, Debug, Default)]
pub struct ServiceFailover {
    /// The tiers.
    pub tier_list: Arc<TierList>,
    /// The policy that applies, with the promises of the other policies; the default if there is none.
    pub policy: Arc<FailoverPolicy>,
    /// All policies for the service as `namespace/name of cluster`. The first applies. Empty: the default.
    pub policies: Vec<String>,
    /// The limit on requests from other clusters to the local one, in requests a second.
    pub local_limit: Option<f64>,
    /// The objectives of the local Service, or else of the first export that has any.
    pub objectives: Vec<Objective>,
    /// Its locality setting, if it has one.
    pub locality: Option<Arc<ServiceLocality>>,
}

/// Compares shared parts by pointer first. After a change of one service, its neighbours in the map are compared too.
impl PartialEq for ServiceFailover {
    fn eq(&self, other: &Self) -> bool {
        let Self { tier_list, policy, policies, local_limit, objectives, locality } = self;
        is_same(tier_list, &other.tier_list)
            && is_same(policy, &other.policy)
            && *policies == other.policies
            && *local_limit == other.local_limit
            && *objectives == other.objectives
            && *locality == other.locality
    }
}

impl ServiceFailover {
    pub(super) fn with_locality(mut self, locality: Option<ServiceLocality>) -> Self {
        locality.iter().for_each(|locality| locality.order(Arc::make_mut(&mut self.tier_list)));
        Self { locality: locality.map(Arc::new), ..self }
    }
}

/// The tiers and policies of each service.
pub type FailoverByService = PersistentMap<ServiceName, ServiceFailover>;

/// All policies that may apply to the local cluster.
#[derive(Clone, Debug)]
pub(crate) struct Policies {
    local_cluster: ClusterName,
    sources: Sources,
    written: Vec<Written>,
    /// Positions in `written` of the policies that select a service by name.
    by_service: BTreeMap<ServiceName, Vec<usize>>,
    /// Positions of the other ones, by their namespace.
    by_namespace: BTreeMap<String, Vec<usize>>,
    default: Arc<FailoverPolicy>,
}

impl Policies {
    /// Reads all policies. Returns the previous ones if nothing differs.
    pub(super) fn new(
        inputs: &Inputs<'_>,
        objects: &LocalObjects,
        inherited: &Arc<[InheritedPolicy]>,
        previous: Option<&Arc<Self>>,
    ) -> Arc<Self> {
        let local_cluster = inputs.local_cluster.cluster.clone();
        let sources = Sources::new(inputs, objects, inherited);
        if let Some(previous) =
            previous.filter(|previous| previous.local_cluster == local_cluster && previous.sources == sources)
        {
            return Arc::clone(previous);
        }
        let written = sources.read(&local_cluster);
        let (mut by_service, mut by_namespace) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
        for (index, Written { policy, .. }) in written.iter().enumerate() {
            match policy.spec.services.named_services(&policy.namespace) {
                Some(services) => services.into_iter().for_each(|name| by_service.entry(name).or_default().push(index)),
                None => by_namespace.entry(policy.namespace.clone()).or_default().push(index),
            }
        }
        Arc::new(Self { local_cluster, sources, written, by_service, by_namespace, default: Arc::default() })
    }

    /// Returns the policies that may select a service.
    fn candidates(&self, service: &ServiceName) -> impl Iterator<Item = &Written> {
        let of_namespaces = [service.namespace(), SYSTEM_NAMESPACE].map(|namespace| self.by_namespace.get(namespace));
        let positions = self.by_service.get(service).into_iter().chain(of_namespaces.into_iter().flatten());
        let positions: BTreeSet<usize> = positions.flatten().copied().collect();
        positions.into_iter().filter_map(|index| self.written.get(index))
    }

    pub(super) fn local_region(&self) -> Option<&str> {
        tiers::region_of(&self.sources.properties)
    }

    /// Returns the local policies, to be published to other clusters.
    pub(super) fn local_policies(&self) -> impl Iterator<Item = &PublishedPolicy> {
        self.local().map(|written| &*written.policy)
    }

    /// Returns `namespace/name` of the local policies which say that the database's manager fences an old primary.
    pub(super) fn fencing_policies(&self) -> BTreeSet<String> {
        let names: Vec<_> = self.local().filter(|one| one.manager_fences).map(|one| one.policy.full_name()).collect();
        // Without the name, other clusters take the safer view that no manager fences.
        let sizes = names.iter().map(|name| (fair_share::namespace_in(name), name.len() + 3));
        let admitted = fair_share::admit(sizes, MAX_FENCING_BYTES);
        names.into_iter().zip(admitted).filter_map(|(name, fits)| fits.then_some(name)).collect()
    }

    fn local(&self) -> impl Iterator<Item = &Written> {
        // A cluster can inherit from its predecessor of the same name.
        self.written.iter().filter(|written| written.cluster == self.local_cluster && !written.is_inherited)
    }

    /// Returns true if the policy that makes a service single-active says that its manager fences an old primary.
    pub(super) fn manager_fences(&self, service: &ServiceName) -> bool {
        let all: Vec<_> = self.candidates(service).filter(|written| written.spec.single_active.is_some()).collect();
        // Such policies select by name, so labels do not matter.
        let candidates = all.iter().map(|written| written.candidate());
        let ranked = precedence::by_precedence(&self.local_cluster, service, &BTreeMap::new(), candidates);
        first_of(&ranked, &all).is_some_and(|written| written.manager_fences)
    }

    /// Returns the policies with promises, by their names in [`ServiceFailover::policies`].
    pub(super) fn with_promises(&self) -> BTreeMap<String, &FailoverPolicy> {
        let promising = self.written.iter().filter(|written| written.spec.has_promises());
        promising.map(|written| (written.candidate().to_string(), &*written.spec)).collect()
    }

    pub(super) fn resolve(
        &self,
        service: &ServiceName,
        draft: Option<&Draft>,
        endpoints: &Endpoints,
        exports: &[Exported<'_>],
        pins: &[ClusterName],
    ) -> ServiceFailover {
        let none = BTreeMap::new();
        let defined = draft.filter(|draft| draft.defined);
        let labels = defined.map(|draft| &draft.labels).or(exports.first().map(|exported| &exported.export.labels));
        let all: Vec<_> = self.candidates(service).collect();
        let labels = labels.unwrap_or(&none);
        let candidates = all.iter().map(|written| written.candidate());
        let mut bound = precedence::by_precedence(&self.local_cluster, service, labels, candidates);
        let objectives = objectives_of(defined, exports);
        let mut policy =
            with_objectives(first_of(&bound, &all).map_or(&self.default, |first| &first.spec), &objectives);
        let promises = precedence::promises(&self.local_cluster, service, labels, &bound);
        // Services go on sharing a policy to which nothing is added.
        if promises.constraints != policy.constraints || promises.single_active != policy.single_active {
            let own = Arc::make_mut(&mut policy);
            own.constraints = promises.constraints;
            own.single_active = promises.single_active;
        }
        // Invalid policies come last, and are listed only if there is no other policy.
        bound.truncate(bound.partition_point(|candidate| !candidate.policy.partial).max(1));
        let local = self.local_exporter(defined, endpoints);
        let local_limit = local.as_ref().and_then(|local| tiers::limit(&policy, local));
        let exporters: Vec<_> =
            local.into_iter().chain(exports.iter().map(|exported| remote_exporter(endpoints, exported))).collect();
        let tier_list = tiers::build(&tiers::Inputs {
            policy: &policy,
            importer: &self.local_cluster,
            properties: &self.sources.properties,
            exporters: &exporters,
            pins,
        });
        let policies = bound.iter().map(ToString::to_string).collect();
        ServiceFailover { tier_list: Arc::new(tier_list), policies, policy, local_limit, objectives, locality: None }
    }

    /// Returns the remote clusters that the constraints of a service's policy rule out. `None` if it has no constraints.
    pub(super) fn transit_exclusion(
        &self,
        service: &ServiceName,
        policy: &FailoverPolicy,
        remote_regions: &BTreeMap<ClusterName, Option<String>>,
    ) -> Option<TransitExclusion> {
        if policy.constraints == Constraints::default() {
            return None;
        }
        let local_region = self.local_region();
        let excluded = remote_regions.iter().filter(|(cluster, region)| {
            tiers::exclusion_reason(&policy.constraints, local_region, cluster, region.as_deref()).is_some()
        });
        let clusters = excluded.map(|(cluster, _)| cluster.clone()).collect();
        Some(TransitExclusion { service: service.clone(), clusters })
    }

    fn local_exporter(&self, defined: Option<&Draft>, endpoints: &Endpoints) -> Option<Exporter> {
        let draft = defined.filter(|draft| !draft.selector.is_empty() || !endpoints.local.is_empty())?;
        let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
        Some(Exporter {
            name: self.local_cluster.clone(),
            properties: Arc::clone(&self.sources.properties),
            rtt_us: 0,
            healthy: count(endpoints.local.iter().filter(|endpoint| endpoint.state.is_usable()).count()),
            total: count(endpoints.local.len()),
            capacity: draft.capacity,
        })
    }
}

/// Returns the policy among `all` that is ranked first.
fn first_of<'a>(ranked: &[Candidate<'_>], all: &[&'a Written]) -> Option<&'a Written> {
    let first = ranked.first()?;
    all.iter().copied().find(|written| std::ptr::eq(&*written.policy, first.policy))
}

fn objectives_of(defined: Option<&Draft>, exports: &[Exported<'_>]) -> Vec<Objective> {
    let remote = exports.iter().map(|exported| &exported.export.labels);
    let labels = defined.map(|draft| &draft.labels).into_iter().chain(remote);
    labels.map(Objective::all_in).find(|objectives| !objectives.is_empty()).unwrap_or_default()
}

/// Binds a policy's limit on burn rates to the objectives of a service. Services share every other policy.
fn with_objectives(policy: &Arc<FailoverPolicy>, objectives: &[Objective]) -> Arc<FailoverPolicy> {
    let mut bound = Arc::clone(policy);
    if let Some(limit) = policy.leave.burn_rate.as_ref().filter(|_| !objectives.is_empty()) {
        Arc::make_mut(&mut bound).leave.burn_rate = Some(BurnRate { objectives: objectives.to_vec(), ..*limit });
    }
    bound
}

/// Returns a local policy's name in the form of [`ServiceFailover::policies`].
pub(super) fn describe_policy(policy: &Object, local_cluster: &ClusterName) -> String {
    format!("{}/{} of {local_cluster}", policy.metadata.namespace, policy.metadata.name)
}

fn remote_exporter(endpoints: &Endpoints, exported: &Exported<'_>) -> Exporter {
    let groups = endpoints.remote.get(exported.cluster).map_or(&[][..], Vec::as_slice);
    let sum = |count: fn(&Group) -> u32| groups.iter().map(count).fold(0, u32::saturating_add);
    Exporter {
        name: exported.cluster.clone(),
        properties: Arc::clone(&exported.remote.properties),
        rtt_us: exported.remote.rtt_us,
        healthy: sum(|group| group.usable),
        total: sum(|group| group.total),
        capacity: exported.export.capacity,
    }
}
