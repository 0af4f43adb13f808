//! What a cluster publishes about itself beyond its [`ClusterInfo`](super::ClusterInfo).
//!
//! The types of statements cannot gain members without breaking the programs that build them, whereas the annex can. It
//! travels in the [`extension`](super::extension) of the card, where releases before 0.5.0 skip it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{
    extension::{Encoded, VERSION},
    single_active::Report,
};
use crate::{
    failover_policy::PublishedPolicy,
    name::{ClusterName, ServiceName},
};

/// The annex of one cluster's card.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct Annex {
    /// The group of each of its drills, by the [start](super::operation::Operation::created_ms) of the drill. The drills
    /// of one group stop together. Releases up to 0.5 neither send nor read it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub drill_groups: BTreeMap<u64, u64>,
    /// What it knows of each single-active service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub single_active: BTreeMap<ServiceName, Arc<Report>>,
    /// The challenges of the [requests](super::single_active::Request) to which it consents.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub consents: BTreeMap<ServiceName, BTreeSet<u64>>,
    /// Its policies which say that the database's manager fences an old primary, as `namespace/name`.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub fencing_policies: BTreeSet<String>,
    /// The policies that it has inherited, for the clusters that it administers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub inherited: Vec<InheritedPolicy>,
}

/// A policy that stays in force after its cluster has ceased to administer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct InheritedPolicy {
    /// The cluster that had the policy.
    pub cluster: ClusterName,
    /// The policy as that cluster published it last.
    pub policy: PublishedPolicy,
    /// True if it says that the database's manager fences an old primary.
    #[serde(default)]
    pub manager_fences: bool,
}

impl InheritedPolicy {
    /// Copies a policy of `cluster`, whose card has this annex.
    #[must_use]
    pub fn new(cluster: &ClusterName, policy: &PublishedPolicy, annex: Option<&Annex>) -> Self {
        let manager_fences = annex.is_some_and(|annex| annex.fencing_policies.contains(&policy.full_name()));
        Self { cluster: cluster.clone(), policy: policy.clone(), manager_fences }
    }
}

#[derive(Deserialize)]
struct Carrier {
    version: u32,
    annex: Option<Annex>,
}

impl Annex {
    /// Reads the annex in the extension of a card. `None`: there is none that this release understands.
    #[must_use]
    pub fn from_extension(extension: &[u8]) -> Option<Self> {
        let carrier: Carrier = serde_json::from_slice(extension).ok()?;
        carrier.annex.filter(|_| carrier.version <= VERSION)
    }

    /// Adds the annex to an encoded card.
    ///
    /// # Errors
    /// Fails if the card's extension is no JSON object.
    pub fn add_to(&self, card: &mut Encoded) -> serde_json::Result<()> {
        let mut fields: serde_json::Map<_, _> = if card.extension.is_empty() {
            [("version".to_owned(), VERSION.into())].into_iter().collect()
        } else {
            serde_json::from_slice(&card.extension)?
        };
        fields.insert("annex".to_owned(), serde_json::to_value(self)?);
        card.extension = serde_json::to_vec(&fields)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::statement::{ClusterInfo, Content};

    #[test]
    fn the_annex_travels_beside_the_rest_of_the_extension() {
        let consents = [("shop/db".parse().unwrap(), [u64::MAX].into())].into();
        let annex = Annex { consents, ..Annex::default() };
        for zone_drains in [None, Some(vec![])] {
            let card = Content::ClusterInfo(ClusterInfo { zone_drains, ..ClusterInfo::default() });
            let mut encoded = card.encode().unwrap();
            assert_eq!(Annex::from_extension(&encoded.extension), None);
            annex.add_to(&mut encoded).unwrap();
            assert_eq!(Annex::from_extension(&encoded.extension).as_ref(), Some(&annex));
            let mut received = Content::decode(&encoded.content).unwrap();
            received.extend(&encoded.extension).unwrap();
            assert_eq!(received, card);
        }
    }

    #[test]
    fn the_annex_of_a_later_version_is_not_read() {
        assert_eq!(Annex::from_extension(br#"{"version":2,"annex":{}}"#), None);
    }
}
