//! An entry of the `consumers` of a ServiceExport.
//!
//! Regions share the list with clusters. In a field of their own, an older CRD would drop them, and the rest would be an
//! export to all clusters. In this list, older CRDs and releases refuse them.

use isthmus_mesh::name::ClusterName;
use serde::Deserialize;

/// The limit of a label value, which the name of a region is.
const MAX_REGION_LENGTH: usize = 63;

/// Who may use an exported service.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub enum Consumer {
    /// One cluster.
    Cluster(ClusterName),
    /// `region:NAME`: the clusters that the exporter's MeshCluster lists for this region.
    Region(String),
}

impl TryFrom<String> for Consumer {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let Some(region) = text.strip_prefix("region:") else {
            return text
                .parse()
                .map(Self::Cluster)
                .map_err(|error| format!("{error}; a region is written region:NAME"));
        };
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        if (1..=MAX_REGION_LENGTH).contains(&region.len()) && region.chars().all(is_allowed) {
            return Ok(Self::Region(region.to_owned()));
        }
        Err(format!("{region:?} is not a region: use 1 to {MAX_REGION_LENGTH} letters, digits, '-', '_' and '.'"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_region_is_never_read_as_a_cluster() {
        let parse = |text: &str| Consumer::try_from(text.to_owned());
        assert_eq!(parse("region:eu"), Ok(Consumer::Region("eu".into())));
        assert_eq!(parse("eu"), Ok(Consumer::Cluster("eu".parse().unwrap())));
        assert!("region:eu".parse::<ClusterName>().is_err(), "older releases parse every entry like this");
        for invalid in ["region:", "region:*", "region: eu", "zone:a", "*", ""] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
