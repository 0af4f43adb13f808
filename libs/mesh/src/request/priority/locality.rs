//! How near endpoints are to a client, by a `localityLbSetting`.

use std::collections::BTreeMap;

use crate::model::LocalityOrder;

/// The label of the network. Each cluster is a network of its own, unless a workload has this label.
pub const NETWORK_LABEL: &str = "topology.istio.io/network";
/// The label whose value is a workload's cluster.
pub const CLUSTER_LABEL: &str = "topology.istio.io/cluster";
/// The label whose value is a workload's region.
pub const REGION_LABEL: &str = "topology.kubernetes.io/region";
/// The label whose value is a workload's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// The label of a part of a zone.
pub const SUBZONE_LABEL: &str = "topology.istio.io/subzone";
/// The label whose value is a workload's node.
pub const NODE_LABEL: &str = "kubernetes.io/hostname";

/// Where a client or some endpoints are.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    /// The cluster.
    pub cluster: &'a str,
    /// The region.
    pub region: &'a str,
    /// The zone.
    pub zone: &'a str,
    /// The labels of the workloads.
    pub labels: &'a BTreeMap<String, String>,
}

/// What a setting says of a place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Preference<'a> {
    /// Lower ranks are used first.
    pub rank: (usize, usize),
    /// The locality of `distribute` that it belongs to, with its percentage.
    pub portion: Option<(&'a str, u32)>,
}

impl<'a> Place<'a> {
    /// Returns the value of a label. Those of the topology need not be written on a workload.
    fn label(&self, name: &str) -> Option<&'a str> {
        let written = self.labels.get(name).map(String::as_str);
        match name {
            CLUSTER_LABEL => Some(self.cluster),
            REGION_LABEL => Some(self.region),
            ZONE_LABEL => Some(self.zone),
            NETWORK_LABEL => written.or(Some(self.cluster)),
            _ => written,
        }
    }

    /// Returns true if it has all the labels of a subset.
    #[must_use]
    pub fn has_labels(&self, required: &BTreeMap<String, String>) -> bool {
        required.iter().all(|(name, value)| self.label(name) == Some(value))
    }

    fn locality(&self) -> [&'a str; 3] {
        [self.region, self.zone, self.label(SUBZONE_LABEL).unwrap_or_default()]
    }

    fn is_in(&self, pattern: &str) -> bool {
        pattern.split('/').zip(self.locality()).all(|(wanted, own)| wanted == "*" || wanted == own)
    }

    /// Returns what a client here thinks of endpoints at `other`. `None`: they get none of its requests.
    #[must_use]
    pub fn preference<'o>(&self, order: &'o LocalityOrder, other: &Place<'_>) -> Option<Preference<'o>> {
        match order {
            LocalityOrder::Any => Some(Preference::default()),
            LocalityOrder::Distribute(all) => {
                let Some(own) = all.iter().find(|one| self.is_in(&one.from)) else {
                    return Some(Preference::default());
                };
                let matching = own.to.iter().filter(|(pattern, _)| other.is_in(pattern));
                let (pattern, percent) =
                    matching.max_by_key(|(pattern, _)| pattern.trim_end_matches(['*', '/']).len())?;
                Some(Preference { portion: Some((pattern, *percent)), ..Preference::default() })
            }
            LocalityOrder::Failover { labels, regions } => {
                let by_locality = labels.is_empty() || !regions.is_empty();
                let distance = if by_locality { self.distance(regions, other) } else { 0 };
                Some(Preference { rank: (self.label_distance(labels, other), distance), portion: None })
            }
        }
    }

    /// 0 to 2 within the client's region, 3 in the one that follows it, and 4 elsewhere.
    fn distance(&self, regions: &BTreeMap<String, String>, other: &Place<'_>) -> usize {
        let shared = self.locality().into_iter().zip(other.locality()).take_while(|(own, other)| own == other).count();
        let is_elsewhere = shared == 0 && regions.get(self.region).is_some_and(|next| next != other.region);
        3 - shared + usize::from(is_elsewhere)
    }

    /// Returns the number of labels from the first that differs. In another network, the further labels still count.
    fn label_distance(&self, labels: &[String], other: &Place<'_>) -> usize {
        let is_shared = |label: &&String| match label.split_once('=') {
            Some((name, value)) => other.label(name) == Some(value),
            None => other.label(label) == self.label(label),
        };
        match labels.split_first() {
            Some((first, rest)) if first == NETWORK_LABEL && !is_shared(&first) => {
                labels.len() + rest.iter().skip_while(is_shared).count()
            }
            _ => labels.iter().skip_while(is_shared).count(),
        }
    }
}
