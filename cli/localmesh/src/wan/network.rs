//! The emulated network of a mesh: the namespaces of its clusters, the links between them, and the router.

use std::sync::Arc;

use crate::address_plan::NetworkMode;
use anyhow::{Context, Result, bail};
use isthmus_mesh::ports;

use super::{
    links::{LinkEnd, Links},
    namespace::{self, Namespace},
    packet::PublicPorts,
    regions,
    router::{ClusterDevice, Router},
    settings::LinkSettings,
};
use crate::plan::Plan;

/// Default seed of the random decisions; it is fixed, so that a run can be repeated.
pub const DEFAULT_SEED: u64 = 0x15_7411;

/// A running network; stopped and removed when dropped.
pub struct EmulatedNetwork {
    /// Its links, which can be read and changed.
    pub links: Arc<Links>,
    /// The reason why all users of the machine can use its sidecars. The emulation itself needs no nftables.
    pub firewall_error: Option<anyhow::Error>,
    // Dropped before the namespaces, whose devices it reads.
    _router: Router,
    namespaces: Vec<Namespace>,
}

impl EmulatedNetwork {
    /// Starts the network of a plan, with realistic round trip times between its regions. `None` if the clusters run on
    /// loopback.
    ///
    /// # Errors
    /// Fails if the user is not root, another run uses the same addresses, or a namespace cannot be created.
    pub fn for_plan(plan: &Plan) -> Result<Option<Self>> {
        if !plan.uses_namespaces() {
            return Ok(None);
        }
        let clusters = plan.clusters.iter().filter(|cluster| cluster.network_mode == NetworkMode::Namespaces);
        let ends = clusters.map(|cluster| LinkEnd { name: cluster.name.clone(), number: cluster.number }).collect();
        let region = |end: &LinkEnd| plan.cluster(end.name.as_str()).map_or("", |cluster| cluster.region.as_str());
        let initial_settings =
            |from: &LinkEnd, to: &LinkEnd| LinkSettings::with_round_trip(regions::round_trip(region(from), region(to)));
        // Clusters expose their gateways; a witness has none and exposes its federation member.
        Self::start(
            plan.tuning.wan_seed.unwrap_or(DEFAULT_SEED),
            ends,
            PublicPorts(vec![ports::GATEWAY, ports::FEDERATION]),
            initial_settings,
        )
        .map(Some)
    }

    /// Starts a network between these clusters.
    ///
    /// # Errors
    /// See [`EmulatedNetwork::for_plan`].
    pub fn start(
        seed: u64,
        ends: Vec<LinkEnd>,
        public_ports: PublicPorts,
        initial_settings: impl Fn(&LinkEnd, &LinkEnd) -> LinkSettings,
    ) -> Result<Self> {
        if !rustix::process::geteuid().is_root() {
            bail!("only root can create network namespaces; run this as root (sudo), or without --emulate-wan");
        }
        namespace::remove_stale();
        let namespaces = ends.iter().map(Namespace::create).collect::<Result<Vec<_>>>()?;
        let firewall_error = namespaces.iter().try_for_each(Namespace::refuse_other_users).err();
        let open_device = |(end, namespace): (&LinkEnd, &Namespace)| {
            Ok(ClusterDevice { cluster_number: end.number, tun: namespace.open_tun()? })
        };
        let devices = ends.iter().zip(&namespaces).map(open_device).collect::<Result<Vec<_>>>()?;
        let links = Arc::new(Links::new(seed, ends, initial_settings));
        let router = Router::start(devices, Arc::clone(&links), public_ports).context("the router does not start")?;
        Ok(Self { links, firewall_error, _router: router, namespaces })
    }

    /// Names of its namespaces, in the order of the clusters.
    pub fn namespaces(&self) -> impl Iterator<Item = &str> {
        self.namespaces.iter().map(Namespace::name)
    }
}
