//! The encoding of a policy in a statement, for serde's `with`.
//!
//! Federation members of the first release refuse a statement with a field that they do not know. They would lose the
//! whole policy, constraints included. So `leave.burnRate` is encoded as one more entry of `constraints.never`, with a
//! name that no cluster has. An older cluster follows the rest of the policy.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, ser::Error};

use super::{BurnRate, FailoverPolicy};

/// The name goes on with `above` and `below` in thousandths, and `over` in milliseconds.
const PREFIX: &str = "isthmus--burn-rate-";

pub(super) fn serialize<S: Serializer>(spec: &FailoverPolicy, serializer: S) -> Result<S::Ok, S::Error> {
    let mut spec = spec.clone();
    if let Some(limit) = spec.leave.burn_rate.take() {
        spec.constraints.never.push(encode(&limit).parse().map_err(S::Error::custom)?);
    }
    spec.serialize(serializer)
}

pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<FailoverPolicy, D::Error> {
    let mut spec = FailoverPolicy::deserialize(deserializer)?;
    // All members must accept the same statements.
    if spec.leave.burn_rate.is_some() {
        return Err(serde::de::Error::custom("a statement has no field leave.burnRate"));
    }
    spec.leave.burn_rate = spec.constraints.never.last().and_then(|name| decode(name.as_str()));
    if spec.leave.burn_rate.is_some() {
        spec.constraints.never.pop();
    }
    Ok(spec)
}

fn encode(limit: &BurnRate) -> String {
    let thousandths = |rate: f64| format!("{:.0}", rate.abs() * 1000.0);
    let below = limit.below.map(thousandths).unwrap_or_default();
    format!("{PREFIX}{}-{below}-{}", thousandths(limit.above), limit.over.as_millis())
}

fn decode(name: &str) -> Option<BurnRate> {
    let mut numbers = name.strip_prefix(PREFIX)?.split('-').map(|number| number.parse::<u32>().ok());
    let rate = |thousandths: u32| f64::from(thousandths) / 1000.0;
    let above = numbers.next()??;
    let below = numbers.next()?;
    let over = numbers.next()??;
    let over = Duration::from_millis(over.into());
    Some(BurnRate { above: rate(above), below: below.map(rate), over, objectives: vec![] })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_burn_rate_arrives_in_fields_that_the_first_release_knows() {
        for (limit, name) in [
            (json!({"above": 14.4}), "isthmus--burn-rate-14400--60000"),
            (json!({"above": 1e6, "below": 1e6, "over": "5m"}), "isthmus--burn-rate-1000000000-1000000000-300000"),
        ] {
            let written = json!({"leave": {"burnRate": limit}, "constraints": {"never": ["west"]}});
            let spec = FailoverPolicy::deserialize(&written).unwrap();
            let sent = serialize(&spec, serde_json::value::Serializer).unwrap();
            assert_eq!((sent["leave"].get("burnRate"), &sent["constraints"]["never"]), (None, &json!(["west", name])));
            assert_eq!(deserialize(sent).unwrap(), spec);
            assert!(deserialize(written).is_err());
        }
    }
}
