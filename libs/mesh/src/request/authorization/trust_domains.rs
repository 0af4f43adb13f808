//! The names by which policies may refer to the trust domain of a caller.

use smallvec::{SmallVec, smallvec};

use crate::{
    model::istio::DEFAULT_TRUST_DOMAIN,
    name::{ClusterName, MeshDomain},
};

/// Istio's default trust domain. In a policy it stands for all trust domains of the mesh.
const CLUSTER_LOCAL: &str = DEFAULT_TRUST_DOMAIN;
/// The cluster of a caller that could be in any. Each list of clusters that counts against a caller also has this value.
pub(super) const ANY_CLUSTER: &str = "any cluster";

/// The trust domains of the mesh, `<cluster>.<mesh>`, as one cluster sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrustDomains {
    /// The domain of the mesh.
    pub mesh: MeshDomain,
    /// The local cluster.
    pub cluster: ClusterName,
    /// `trustDomain` and `trustDomainAliases` of the mesh configuration.
    pub aliases: Vec<String>,
}

impl TrustDomains {
    /// Returns the cluster that has this trust domain.
    pub(super) fn cluster_of<'a>(&self, domain: &'a str) -> Option<&'a str> {
        domain.split_once('.').filter(|(_, mesh)| *mesh == self.mesh.as_str()).map(|(cluster, _)| cluster)
    }

    /// Returns the trust domain and its aliases.
    ///
    /// An alias outside of the mesh's domain stands for every cluster. An alias that is the trust domain of a cluster
    /// makes that cluster and the local one stand for each other, and for no third.
    pub(super) fn names_of(&self, domain: &str) -> SmallVec<[String; 2]> {
        let cluster = self.cluster_of(domain);
        let is_alias = self.aliases.iter().any(|alias| alias == domain);
        let mut names = smallvec![domain.to_owned()];
        if cluster.is_none() && !is_alias {
            return names;
        }
        names.push(CLUSTER_LOCAL.into());
        names.extend(is_alias.then(|| self.cluster.trust_domain(&self.mesh).to_string()));
        let is_local = is_alias || cluster == Some(self.cluster.as_str());
        names.extend(self.aliases.iter().filter(|alias| is_local || self.cluster_of(alias).is_none()).cloned());
        names
    }

    /// Returns the names for a trust domain of Istio's: the domain itself, and all names of the local one.
    pub(super) fn names_in_istio(&self, domain: &str) -> SmallVec<[String; 2]> {
        let mut names = self.names_of(self.cluster.trust_domain(&self.mesh).as_str());
        names.push(domain.to_owned());
        names
    }
}
