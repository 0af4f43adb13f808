//! Tells whether the catalog and the list of objects have to be built again, which walks over thousands of services.

use std::sync::Arc;

use isthmus_config::compile::Resources;
use isthmus_mesh::{
    changed_keys::is_same,
    model::{RemoteCluster, Resource},
};

use crate::{objects::SourceSnapshot, reconciler::compiler::Compiled};

/// What they are built from.
#[derive(Debug, Default)]
pub(super) struct CatalogSources {
    pub(super) objects: Option<SourceSnapshot>,
    pub(super) compiled: Arc<Compiled>,
    pub(super) decisions: Resources,
    pub(super) drained_version: Option<u64>,
}

impl CatalogSources {
    /// Returns true if nothing differs but round trips. In a large mesh, one of these changes all the time.
    pub(super) fn is_equivalent(&self, earlier: &Self) -> bool {
        self.drained_version == earlier.drained_version
            && is_same_snapshot(self.objects.as_ref(), earlier.objects.as_ref())
            && self.decisions.changed_slots(&earlier.decisions).next().is_none()
            && (Arc::ptr_eq(&self.compiled, &earlier.compiled) || is_equivalent(&self.compiled, &earlier.compiled))
    }
}

/// A rejected file changes nothing that is compiled, and only the API server counts revisions.
fn is_same_snapshot(new: Option<&SourceSnapshot>, old: Option<&SourceSnapshot>) -> bool {
    let Some((new, old)) = new.zip(old) else { return new.is_none() && old.is_none() };
    let SourceSnapshot { loaded, revision, objects, invalid, skipped, texts, topology: _ } = new;
    *loaded == old.loaded
        && *revision == old.revision
        && Arc::ptr_eq(objects, &old.objects)
        && Arc::ptr_eq(invalid, &old.invalid)
        && Arc::ptr_eq(skipped, &old.skipped)
        && texts.changes_since(&old.texts, Arc::ptr_eq).next().is_none()
}

fn is_equivalent(new: &Compiled, old: &Compiled) -> bool {
    new.revision == old.revision
        && new.resources.slot_changes_since(&old.resources, is_same_but_for_round_trip).next().is_none()
        && new.contents == old.contents
        && new.failover_by_service == old.failover_by_service
        && new.diagnostics == old.diagnostics
}

fn is_same_but_for_round_trip(one: &Arc<Resource>, other: &Arc<Resource>) -> bool {
    match (&**one, &**other) {
        (Resource::Cluster(one), Resource::Cluster(other)) => {
            *one == RemoteCluster { rtt_us: one.rtt_us, ..other.clone() }
        }
        _ => is_same(one, other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reconciler::snapshot_cache::tests::cluster;

    fn resources(clusters: &[(&str, u64)]) -> Resources {
        let all = clusters.iter().map(|(name, rtt_us)| cluster(name, *rtt_us));
        all.map(|resource| (resource.key().into(), resource)).collect()
    }

    fn sources(revision: u64, clusters: &[(&str, u64)]) -> CatalogSources {
        let compiled = Compiled { revision, resources: resources(clusters), ..Compiled::default() };
        CatalogSources { compiled: Arc::new(compiled), ..CatalogSources::default() }
    }

    #[test]
    fn a_change_of_rejected_files_counts_although_it_compiles_to_the_same() {
        let with = |objects| CatalogSources { objects: Some(objects), ..CatalogSources::default() };
        let objects = SourceSnapshot::default();
        let earlier = with(objects.clone());
        assert!(with(objects.clone()).is_equivalent(&earlier));
        assert!(!with(SourceSnapshot { invalid: Arc::default(), ..objects }).is_equivalent(&earlier));
    }

    #[test]
    fn any_change_but_that_of_a_round_trip_counts() {
        let earlier = sources(1, &[("west", 100)]);
        assert!(sources(1, &[("west", 900)]).is_equivalent(&earlier));
        for changed in [
            sources(2, &[("west", 100)]),
            sources(1, &[]),
            sources(1, &[("west", 100), ("east", 100)]),
            CatalogSources { decisions: resources(&[("west", 1)]), ..sources(1, &[("west", 100)]) },
            CatalogSources { drained_version: Some(1), ..sources(1, &[("west", 100)]) },
        ] {
            assert!(!changed.is_equivalent(&earlier), "{changed:?}");
        }
    }
}
