//! The endpoints that the drain of a zone takes out of use, and those that it spares.

use isthmus_config::compile::Compilation;
use isthmus_mesh::{model::Resource, statement::Content};

use super::support::{Cluster, DETAILS, ROUTES};

fn drain(cluster: &Cluster, zones: &[&str], mut previous: Compilation) -> Compilation {
    previous.drain_zones(zones.iter().map(ToString::to_string).collect());
    cluster.compile_next(previous)
}

/// Returns the zones of the usable endpoints, after checking that other clusters are told the same.
fn zones_in_use(Compilation { compiled, .. }: &Compilation) -> Vec<&str> {
    let Some(Resource::Endpoints(endpoints)) = compiled.resources.get("endpoints/bookinfo/details").map(AsRef::as_ref)
    else {
        panic!("details has no endpoints")
    };
    let usable = endpoints.local.iter().filter(|endpoint| endpoint.state.is_usable());
    let local: Vec<_> = usable.map(|endpoint| endpoint.locality.zone.as_str()).collect();
    let published = compiled.contents.values().filter_map(|content| match content.as_ref() {
        Content::Summary(summary) if summary.count.ready > 0 => Some(summary.zone.as_str()),
        _ => None,
    });
    assert_eq!(published.collect::<Vec<_>>(), local);
    local
}

#[test]
fn the_endpoints_of_a_drained_zone_are_out_of_use_for_all_clusters_until_the_drain_ends() {
    let east = Cluster::new("east", &[DETAILS], &["a", "b"]);
    let drained = drain(&east, &["a"], east.compile_next(Compilation::default()));
    assert_eq!(zones_in_use(&drained), ["b"]);
    assert_eq!(zones_in_use(&drain(&east, &[], drained)), ["a", "b"]);
}

#[test]
fn endpoints_that_nothing_replaces_stay_in_use() {
    let stays = |cluster: &Cluster, zones| {
        assert_eq!(zones_in_use(&drain(cluster, zones, Compilation::default())), ["a", "b"]);
    };
    stays(&Cluster::new("east", &[DETAILS], &["a", "b"]), &["a", "b"]);
    let headless = DETAILS.replace("  selector:", "  clusterIP: None\n  selector:");
    stays(&Cluster::new("east", &[&headless], &["a", "b"]), &["a"]);
    let mut with_subset = Cluster::new("east", &[DETAILS, ROUTES], &["a", "b"]);
    with_subset.workloads[1].labels.insert("version".into(), "v2".into());
    stays(&with_subset, &["a"]);
    with_subset.import_from(&Cluster::new("west", &[DETAILS], &["w"]));
    assert_eq!(zones_in_use(&drain(&with_subset, &["a"], Compilation::default())), ["b"]);
}
