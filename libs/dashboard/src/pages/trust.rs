//! The certificates of all clusters, who accepts them, and who was refused.

use std::{cmp::Reverse, collections::BTreeMap};

use crate::{
    api::{Acceptance, OtherCertificate, RefusedConnection, Root, RootRole, Rotation, Trust, TrustDomain},
    state::State,
    summary::Catalog,
};

/// The steps of a rotation.
const STEPS: [&str; 4] = ["announced", "accepted by all", "signing", "old one retired"];

pub(crate) fn trust(state: &State) -> Trust {
    let mut trust = Trust { accepts: accepts(state), ..Trust::default() };
    for (cluster, summary) in state.last_summaries() {
        let (domain, name) = (&summary.trust.domain, format!("Admission webhook of {cluster}"));
        trust.domains.push(TrustDomain {
            cluster: cluster.to_string(),
            trust_domain: format!("{cluster}.{}", state.membership.mesh),
            rotation: rotation(state, domain),
            ..domain.clone()
        });
        trust.other.extend(summary.trust.webhook.clone().map(|webhook| OtherCertificate { name, ..webhook }));
        let refused = summary.trust.refused.iter().cloned();
        trust.refused.extend(refused.map(|one| RefusedConnection { cluster: cluster.to_string(), ..one }));
    }
    trust.refused.sort_by_key(|refused| Reverse(refused.at_ms));
    trust
}

pub(crate) fn root(domain: &TrustDomain, role: RootRole) -> Option<&Root> {
    domain.roots.iter().find(|root| root.role == role)
}

fn rotation(state: &State, domain: &TrustDomain) -> Option<Rotation> {
    let is_accepted = |root: &Root| {
        state.names().all(|name| {
            state.last_summary(name).is_some_and(|last| {
                last.trust.trusted.contains(&root.fingerprint)
                    && !last.trust.unconfirmed.contains_key(&root.fingerprint)
            })
        })
    };
    let done = match root(domain, RootRole::Announced) {
        Some(announced) => 1 + usize::from(is_accepted(announced)),
        None => root(domain, RootRole::Retiring).map(|_| 3)?,
    };
    let next_ms = domain.rotation.as_ref().and_then(|rotation| rotation.next_ms);
    Some(Rotation { stage: (*STEPS.get(done - 1)?).into(), steps: STEPS.map(String::from).into(), done, next_ms })
}

fn accepts(state: &State) -> Vec<Acceptance> {
    let imported: BTreeMap<_, _> =
        state.last_summaries().map(|(by, last)| (by, services_by_cluster(&last.catalog))).collect();
    let pairs = state.names().flat_map(|by| state.names().map(move |of| (by, of)));
    let rows = pairs.map(|(by, of)| {
        let signer = state.last_summary(of).and_then(|last| root(&last.trust.domain, RootRole::Signing));
        let accepted = state.current(by).zip(signer).map(|(by, signer)| by.trust.trusted.contains(&signer.fingerprint));
        let services = imported.get(by).and_then(|counts| counts.get(of.as_str())).copied().unwrap_or_default();
        Acceptance { by: by.to_string(), of: of.to_string(), accepted, services }
    });
    rows.collect()
}

fn services_by_cluster(catalog: &Catalog) -> BTreeMap<&str, usize> {
    let mut counts = vec![0; catalog.clusters.len()];
    for entry in &catalog.entries {
        let places = entry.places.iter().filter(|place| place.total > 0).map(|place| place.cluster as usize);
        for index in places.chain(entry.reserves.iter().copied().map(usize::from)) {
            if let Some(count) = counts.get_mut(index) {
                *count += 1;
            }
        }
    }
    catalog.clusters.iter().map(String::as_str).zip(counts).collect()
}
