//! Keeps the single-active services of one namespace from using up what all namespaces share: the store of the decisions,
//! and the statement that has the reports. A decision outlives its service, so deleted services count too.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::{internal::fair_share, json_size::json_size, name::ServiceName, statement::annex::Annex};

/// The most services of one namespace that have an active cluster. They take about a tenth of a ConfigMap.
pub(super) const MAX_DECISIONS: usize = 250;
/// The most bytes of reports and consents. The rest of the extension's 1 MiB is for policies and the drains of zones.
const MAX_PUBLISHED_BYTES: usize = 640 << 10;

/// Counts the decisions of each namespace.
#[derive(Default)]
pub(super) struct Decisions(BTreeMap<String, usize>);

impl Decisions {
    pub(super) fn add(&mut self, service: &ServiceName) {
        *self.0.entry(service.namespace().to_owned()).or_default() += 1;
    }

    pub(super) fn has_room_for(&self, service: &ServiceName) -> bool {
        self.0.get(service.namespace()).is_none_or(|count| *count < MAX_DECISIONS)
    }
}

/// Removes the reports and consents that exceed the limit, because other clusters would drop the whole annex. To them such
/// a service looks as if this cluster had not answered, so they open nothing on its word.
pub(super) fn truncate(annex: &mut Annex) {
    let all: BTreeSet<_> = annex.single_active.keys().chain(annex.consents.keys()).collect();
    let mut all = Vec::from_iter(all);
    // Services that were deleted have no policy, and are given up first.
    all.sort_by_key(|service| annex.single_active.get(*service).is_some_and(|report| !report.has_policy));
    let size = |service| {
        json_size(&annex.single_active.get_key_value(service)) + json_size(&annex.consents.get_key_value(service))
    };
    let admitted =
        fair_share::admit(all.iter().map(|service| (service.namespace(), size(*service))), MAX_PUBLISHED_BYTES);
    let refused: Vec<_> =
        all.into_iter().zip(admitted).filter(|(_, fits)| !fits).map(|(name, _)| name.clone()).collect();
    for service in refused {
        annex.single_active.remove(&service);
        annex.consents.remove(&service);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use isthmus_mesh::statement::single_active::{Record, Report};

    use super::*;

    #[test]
    fn the_decisions_of_deleted_services_do_not_push_out_the_reports_of_others() {
        let report = |has_policy| {
            let mut report = Report::default();
            report.decision = Some(Record::initial("east".parse().unwrap()).into());
            report.has_policy = has_policy;
            Arc::new(report)
        };
        let mut annex = Annex::default();
        annex
            .single_active
            .extend((0..8000).map(|number| (format!("blogs/db-{number}").parse().unwrap(), report(false))));
        let kept: [ServiceName; 2] = ["blogs/live", "shop/db"].map(|name| name.parse().unwrap());
        annex.single_active.extend(kept.clone().into_iter().zip([report(true), report(false)]));
        annex.consents.insert(kept[1].clone(), [7].into());
        assert!(json_size(&annex) > 1 << 20);
        truncate(&mut annex);
        assert!(json_size(&annex) <= MAX_PUBLISHED_BYTES);
        assert!(kept.iter().all(|name| annex.single_active.contains_key(name)) && annex.consents.len() == 1);
    }
}
