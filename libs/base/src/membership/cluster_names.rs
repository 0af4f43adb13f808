//! The names of the clusters that a join token admits.

use std::{collections::BTreeSet, fmt, str::FromStr};

use isthmus_types::name::ClusterName;

use super::Refusal;

/// The number of clusters in the largest supported mesh.
pub const MAX_CLUSTERS: u32 = 250;

/// Names and patterns, such as `eu-west,shop-*`. In a pattern, `*` stands for any number of characters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterNames(BTreeSet<String>);

impl ClusterNames {
    /// Returns true if `cluster` is a valid name, and is listed or matches a pattern.
    #[must_use]
    pub fn contains(&self, cluster: &str) -> bool {
        cluster.parse::<ClusterName>().is_ok() && self.0.iter().any(|pattern| matches(pattern, cluster))
    }

    /// Returns the largest number of clusters that can have these names in one mesh.
    #[must_use]
    pub fn capacity(&self) -> u32 {
        let has_pattern = self.0.iter().any(|name| name.contains('*'));
        u32::try_from(self.0.len()).ok().filter(|_| !has_pattern).unwrap_or(MAX_CLUSTERS)
    }
}

fn matches(pattern: &str, name: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return pattern == name };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let Some(inner) = name.strip_prefix(prefix).and_then(|name| name.strip_suffix(suffix)) else { return false };
    middle.split('*').try_fold(inner, |text, part| text.split_once(part).map(|(_, after)| after)).is_some()
}

impl FromStr for ClusterNames {
    type Err = Refusal;

    fn from_str(text: &str) -> Result<Self, Refusal> {
        let names: BTreeSet<String> = text.split(',').map(|name| name.trim().to_owned()).collect();
        if let Some(invalid) = names.iter().find(|name| name.replace('*', "x").parse::<ClusterName>().is_err()) {
            let remedy = "use at most 63 characters of a-z, 0-9 and '-', and '*' for any part of a name";
            return Err(Refusal::new(format!("{invalid:?} is not a cluster name or pattern"), remedy));
        }
        if names.len() > MAX_CLUSTERS as usize {
            let error = format!("{} clusters are named, and a mesh may have {MAX_CLUSTERS}", names.len());
            return Err(Refusal::new(error, "name fewer clusters"));
        }
        Ok(Self(names))
    }
}

impl fmt::Display for ClusterNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(String::as_str).collect::<Vec<_>>().join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_valid_names() {
        let names: ClusterNames = "eu-west, shop-*,a*-x-*a,ab*ba".parse().unwrap();
        for name in ["eu-west", "shop-1", "shop-a-b", "a-x-a", "a1-x-2a", "abba"] {
            assert!(names.contains(name), "{name}");
        }
        for name in ["eu-west-2", "my-shop-1", "shop", "shop-*", "shop-a.b", "a-y-a", "aba", ""] {
            assert!(!names.contains(name), "{name}");
        }
        assert_eq!(names.capacity(), MAX_CLUSTERS);
        assert_eq!("b,a,b".parse::<ClusterNames>().unwrap().capacity(), 2);
        for invalid in ["", "a,", "Shop-*", "shop-.*", "shop-?"] {
            assert!(invalid.parse::<ClusterNames>().is_err(), "{invalid}");
        }
    }
}
