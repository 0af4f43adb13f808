//! Describes how rollouts divide the requests for a destination.

use isthmus_mesh::{
    model::{Resource, Splits, WeightedDestination},
    split::Part,
};

use super::{describe, view::ProxyView};

/// Returns a sentence if the destination is a part of a service that other clusters may serve, and one for each of these
/// clusters that has a split for the port.
pub(super) fn describe(view: &ProxyView, to: &WeightedDestination, port: u16) -> Vec<String> {
    let whole = to.part_of.as_deref().unwrap_or(&to.service);
    let mut sentences = vec![];
    if to.part_of.is_some() && view.service(whole).is_some_and(|known| known.service.clusterset) {
        sentences.push(format!("a rollout manages it; it serves the requests that the failover of {whole} keeps here"));
    }
    let Some(Resource::Splits(splits)) = view.resource(&Splits::key(whole)) else { return sentences };
    for (cluster, all) in &splits.remote {
        let Some(split) = all.iter().find(|split| split.ports.contains(&port)) else { continue };
        let parts: Vec<_> = split.parts.iter().map(describe_part).collect();
        sentences.push(format!("in {cluster}: {}", parts.join(", ")));
    }
    sentences
}

fn describe_part(part: &Part) -> String {
    let weighted = format!("weight {} to {}", part.weight, part.service);
    if part.labels.is_empty() { weighted } else { format!("{weighted} with {}", describe::labels(&part.labels)) }
}
