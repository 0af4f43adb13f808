//! What a bucket has for the clients of each earlier wire version.

use std::sync::Arc;

use isthmus_control::reconciler::snapshot_cache::{Audience, SnapshotCache, SnapshotInputs};
use isthmus_mesh::model::Resource;
use isthmus_wire::buckets;

#[test]
fn each_audience_gets_the_kinds_that_it_reads_and_has_their_digest() {
    let resources = [
        r#"{"kind":"endpoints","service":"shop/cart","local":[],"remote":{}}"#,
        r#"{"kind":"spillRules","service":"shop/cart"}"#,
        r#"{"kind":"terminatingEndpoints","service":"shop/cart","ids":[]}"#,
        r#"{"kind":"transitExclusion","service":"shop/cart","clusters":[]}"#,
    ];
    let resources = resources.map(|json| Resource::from_json(json.as_bytes()).unwrap());
    let compiled = resources.into_iter().map(|resource| (resource.key().into(), Arc::new(resource))).collect();
    let mut cache = SnapshotCache::default();
    cache.update(&SnapshotInputs { compiled, ..SnapshotInputs::default() }).unwrap();
    let index = buckets::bucket_of("endpoints/shop/cart").unwrap();
    let bucket = &cache.snapshot().buckets()[index];
    for (audience, expected) in [
        (Audience::Proxies, vec!["endpoints", "spill", "terminating"]),
        (Audience::ProxiesWithoutSpillRules, vec!["endpoints", "terminating"]),
        (Audience::ProxiesWithoutWorkloads, vec!["endpoints"]),
        (Audience::OlderSidecars, vec![]),
        (Audience::Gateways, vec!["endpoints", "transit"]),
        (Audience::OlderGateways, vec!["endpoints"]),
        (Audience::NodeAgents, vec![]),
    ] {
        for difference in [bucket.whole(audience), bucket.changes_since(0, audience)] {
            let kinds = difference.upserts.iter().map(|resource| resource.key.split('/').next().unwrap());
            assert_eq!(kinds.collect::<Vec<_>>(), expected, "{audience:?}");
            let versions = difference.upserts.iter().map(|resource| (&*resource.key, resource.version));
            assert_eq!(bucket.digest(audience), buckets::digests(versions)[index], "{audience:?}");
        }
    }
}
