//! A cluster or a whole region, as `simulate`, `drill`, `drain` and `undrain` take them.

use std::str::FromStr;

use anyhow::{Result, ensure};
use isthmus_mesh::name::ClusterName;

/// No cluster has a colon in its name.
const REGION_PREFIX: &str = "region:";
const MAX_REGION_LENGTH: usize = 253;

#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterSelector {
    Cluster(ClusterName),
    /// All clusters that say that they are in this region.
    Region(String),
}

impl FromStr for ClusterSelector {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        let Some(region) = text.strip_prefix(REGION_PREFIX) else {
            ensure!(!text.contains(':'), "write the name of a cluster, or {REGION_PREFIX}NAME");
            return Ok(Self::Cluster(text.parse()?));
        };
        ensure!(
            (1..=MAX_REGION_LENGTH).contains(&region.len()) && !region.contains(char::is_control),
            "a region has 1 to {MAX_REGION_LENGTH} printable characters; `isthmus clusters` lists the regions"
        );
        Ok(Self::Region(region.to_owned()))
    }
}
