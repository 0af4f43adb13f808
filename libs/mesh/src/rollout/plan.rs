//! The order in which clusters take a release, as the annotations of a ServiceExport give it.

use std::{collections::BTreeMap, str::FromStr, time::Duration};

use crate::{
    duration,
    name::{ClusterName, InvalidName},
};

/// The annotation with the waves, such as `us-west; us-east, eu-west; *`.
pub const WAVES_ANNOTATION: &str = "isthmus.dev/rollout-waves";
/// The annotation with the time for which a revision must have succeeded in the earlier waves.
pub const SOAK_ANNOTATION: &str = "isthmus.dev/rollout-soak";

/// How the names of both annotations begin.
pub const ANNOTATION_PREFIX: &str = "isthmus.dev/rollout";
/// The most clusters that the waves may name.
const MAX_NAMED: usize = 256;
/// The longest soak time.
const MAX_SOAK: Duration = Duration::from_secs(30 * 24 * 3600);
/// Stands for all clusters that are not named.
const OTHERS: &str = "*";

/// The waves and the soak time of a service, as one cluster sees them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The waves.
    pub waves: Waves,
    /// How long a revision must have succeeded in a cluster of an earlier wave.
    pub soak: Duration,
}

/// The wave of each cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waves {
    named: BTreeMap<ClusterName, u32>,
    /// The wave of all other clusters.
    others: u32,
}

/// Why the annotations give no plan.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidPlan {
    /// The waves name nothing.
    #[error("it names no cluster; write the waves as \"us-west; us-east, eu-west; *\"")]
    Empty,
    /// A word is no name of a cluster.
    #[error("{0}; separate waves with ';' and the clusters of a wave with ','")]
    Name(InvalidName),
    /// A cluster, or `*`, is in two waves.
    #[error("{0} is in two waves; keep it in one")]
    Repeated(String),
    /// The waves name too many clusters.
    #[error("it names more than {MAX_NAMED} clusters; write * for the largest wave")]
    TooMany,
    /// The soak time is no duration, or too long.
    #[error("{0:?} is not a duration of at most 720h; write it as 90s, 10m or 1h30m")]
    Soak(String),
    /// There is a soak time, and there are no waves.
    #[error("it has no effect without waves; add the annotation {WAVES_ANNOTATION}")]
    SoakWithoutWaves,
    /// The name of an annotation is nearly that of one of the two. To ignore it would open the gate.
    #[error("there is no such annotation; write {WAVES_ANNOTATION} or {SOAK_ANNOTATION}")]
    UnknownAnnotation(String),
}

impl InvalidPlan {
    /// Returns the annotation that has the error.
    #[must_use]
    pub fn annotation(&self) -> &str {
        match self {
            Self::Soak(_) | Self::SoakWithoutWaves => SOAK_ANNOTATION,
            Self::UnknownAnnotation(name) => name,
            _ => WAVES_ANNOTATION,
        }
    }
}

impl Plan {
    /// Reads the annotations of a ServiceExport. `None`: they ask for no waves.
    ///
    /// # Errors
    /// Returns the first error in them.
    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> Result<Option<Self>, InvalidPlan> {
        let is_known = |name: &str| [WAVES_ANNOTATION, SOAK_ANNOTATION].contains(&name);
        if let Some(name) = annotations.keys().find(|name| name.starts_with(ANNOTATION_PREFIX) && !is_known(name)) {
            return Err(InvalidPlan::UnknownAnnotation(name.clone()));
        }
        let soak = annotations.get(SOAK_ANNOTATION).map(|text| parse_soak(text)).transpose()?;
        let Some(waves) = annotations.get(WAVES_ANNOTATION) else {
            return if soak.is_some() { Err(InvalidPlan::SoakWithoutWaves) } else { Ok(None) };
        };
        Ok(Some(Self { waves: waves.parse()?, soak: soak.unwrap_or_default() }))
    }
}

fn parse_soak(text: &str) -> Result<Duration, InvalidPlan> {
    let compact: String = text.split_whitespace().collect();
    // Go reads a bare 0 as a duration too.
    let soak = if compact == "0" { Some(Duration::ZERO) } else { duration::parse(&compact) };
    soak.filter(|soak| *soak <= MAX_SOAK).ok_or_else(|| InvalidPlan::Soak(text.chars().take(64).collect()))
}

impl Waves {
    /// Returns the wave of a cluster, from 1.
    #[must_use]
    pub fn of(&self, cluster: &ClusterName) -> u32 {
        self.named.get(cluster).copied().unwrap_or(self.others)
    }

    /// Returns the clusters that it names.
    pub fn named(&self) -> impl Iterator<Item = &ClusterName> {
        self.named.keys()
    }
}

/// Waves are separated by `;` or a line break, and clusters by `,` or spaces. A line that ends with `,` goes on in the next
/// line. Without `*`, the clusters that are not named form a last wave.
impl FromStr for Waves {
    type Err = InvalidPlan;

    fn from_str(text: &str) -> Result<Self, InvalidPlan> {
        let mut joined = String::new();
        for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
            joined.push_str(line);
            if !line.ends_with(',') {
                joined.push(';');
            }
        }
        let mut named = BTreeMap::new();
        let mut others = None;
        let mut number = 0;
        for wave in joined.split(';') {
            let words = wave.split(|character: char| character == ',' || character.is_whitespace());
            let mut words = words.filter(|word| !word.is_empty()).peekable();
            number += u32::from(words.peek().is_some());
            for word in words {
                let earlier = match word {
                    OTHERS => others.replace(number),
                    name => named.insert(name.parse().map_err(InvalidPlan::Name)?, number),
                };
                if earlier.is_some_and(|earlier| earlier != number) {
                    return Err(InvalidPlan::Repeated(word.to_owned()));
                }
                if named.len() > MAX_NAMED {
                    return Err(InvalidPlan::TooMany);
                }
            }
        }
        if number == 0 {
            return Err(InvalidPlan::Empty);
        }
        Ok(Self { named, others: others.unwrap_or(number + 1) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(annotations: &[(&str, &str)]) -> Result<Option<Plan>, InvalidPlan> {
        Plan::from_annotations(&annotations.iter().map(|(key, value)| ((*key).into(), (*value).into())).collect())
    }

    #[test]
    fn waves_mean_the_same_however_they_are_typed() {
        let texts = [
            "west; east, eu; *",
            "west;east,eu",
            " west ;; east eu , ; * ; ",
            "west\neast, eu\n*\n",
            "west;\r\n  east,\r\n  eu;\r\n",
        ];
        for text in texts {
            let waves: Waves = text.parse().unwrap();
            let numbers = ["west", "east", "eu", "asia"].map(|name| waves.of(&name.parse().unwrap()));
            assert_eq!(numbers, [1, 2, 2, 3], "{text:?}");
        }
    }

    #[test]
    fn an_error_says_what_to_write() {
        let error = |text: &str| text.parse::<Waves>().unwrap_err().to_string();
        assert!(error(" ; ").starts_with("it names no cluster"));
        assert!(error("west > east").starts_with("\">\" is not a cluster name"));
        assert_eq!(error("west; east, west"), "west is in two waves; keep it in one");
        assert_eq!(error("*; west; *"), "* is in two waves; keep it in one");
        let many: Vec<_> = (0..=MAX_NAMED).map(|number| format!("c{number}")).collect();
        assert!(error(&many.join(";")).starts_with("it names more than"));
    }

    #[test]
    fn a_soak_time_needs_a_unit_and_waves() {
        let soak = |text| plan(&[(WAVES_ANNOTATION, "west"), (SOAK_ANNOTATION, text)]).map(|plan| plan.unwrap().soak);
        assert_eq!(soak(" 1h 30m\n"), Ok(Duration::from_secs(5400)));
        assert_eq!(soak("0"), Ok(Duration::ZERO));
        for invalid in ["10", "", "-1m", "721h"] {
            assert_eq!(soak(invalid).unwrap_err().annotation(), SOAK_ANNOTATION);
        }
        assert_eq!(plan(&[(SOAK_ANNOTATION, "1m")]), Err(InvalidPlan::SoakWithoutWaves));
        assert_eq!(plan(&[]), Ok(None));
    }

    #[test]
    fn a_misspelt_annotation_is_an_error() {
        assert_eq!(plan(&[("isthmus.dev/rollout-wave", "west")]).unwrap_err().annotation(), "isthmus.dev/rollout-wave");
    }
}
