//! The first message of a stream: who the client is, and what it has.

use isthmus_wire::{WIRE_VERSIONS, buckets, feed as wire};

use super::super::{Hello, cache::LastKnownGood};

/// Returns the message. What the client has is a digest for each bucket of keys, if control assigned versions that allow it,
/// and else the version of each resource.
pub(super) fn message(hello: &Hello, good: &LastKnownGood, control_is_older: bool) -> wire::Hello {
    let versions = good.entries.iter().map(|entry| (entry.body.key(), entry.version));
    let scoped = versions.clone().filter(|(key, _)| buckets::is_scoped(key));
    let (versions, digests) = if good.run == buckets::CONTENT_RUN && !control_is_older {
        (Default::default(), buckets::digests(versions))
    } else {
        (versions.map(|(key, version)| (key.to_owned(), version)).collect(), vec![])
    };
    wire::Hello {
        wire_min: *WIRE_VERSIONS.start(),
        wire_max: *WIRE_VERSIONS.end(),
        role: hello.role.into(),
        name: hello.name.clone(),
        node: hello.node.clone(),
        versions,
        run: good.run.clone(),
        digests,
        replaces_buckets: true,
        answers_traces: matches!(hello.role, wire::Role::Proxy | wire::Role::AmbientPod),
        reads_telemetry: true,
        reads_workloads: true,
        reads_traffic_kinds: true,
        served_by: String::new(),
        scoped_versions: scoped.map(|(key, version)| (key.to_owned(), version)).collect(),
    }
}
