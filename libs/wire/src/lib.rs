//! The protocol between the processes of the mesh: protobuf schemas, frames on byte streams, and signatures.
//!
//! This crate has no I/O. Compiled resources (`isthmus-mesh`) and statements of clusters (`isthmus-types`) travel as
//! JSON inside a protobuf envelope with version and signature. So the signed bytes are the sent bytes, and there is no
//! second schema that could differ.

pub mod buckets;
pub mod calls;
pub mod datagram;
pub mod frame;
pub mod movable;
pub mod signing;

/// The protocol versions that this build supports. Each side sends them first on a connection (docs/architecture/decisions.md, 6).
///
/// A field, message or transport of a version is used only if both sides support that version. The schemas say which
/// version added what.
pub const WIRE_VERSIONS: core::ops::RangeInclusive<u32> = 1..=4;

/// The ALPN protocol of federation members. Gateways pass connections that offer it to their member.
pub const MEMBER_ALPN: &[u8] = b"isthmus-member/1";

/// The largest TCP segment between clusters, in bytes. It also fits paths that are too narrow for QUIC. Linux by default
/// never notices a path that drops larger packets without an ICMP message.
pub const MAX_SEGMENT_SIZE: u32 = 1024;

/// How long a tunnel outlasts an outage by default.
/// This is longer than a reconvergence of routes or the failover of a VPN usually takes.
pub const OUTAGE_TIMEOUT_SECONDS: u32 = 60;

/// The largest content of a cluster's summary, in bytes.
pub const MAX_SUMMARY_SIZE: usize = 256 << 10;

/// Certificates from the cluster's CA.
#[allow(missing_docs, clippy::all)]
pub mod identity {
    tonic::include_proto!("isthmus.identity.v1");
}

/// Certificates from Istio's CA, and the metadata of Istio's peers.
#[allow(missing_docs, clippy::all)]
pub mod istio {
    tonic::include_proto!("istio.v1.auth");

    impl From<&str> for Value {
        fn from(text: &str) -> Self {
            Self { kind: Some(value::Kind::StringValue(text.to_owned())) }
        }
    }
}

/// Messages of tunnels, and those that precede a mesh connection.
#[allow(missing_docs, clippy::all)]
pub mod tunnel {
    tonic::include_proto!("isthmus.tunnel.v1");
}

/// Messages between federation members, and between a member and its control plane.
#[allow(missing_docs, clippy::all)]
pub mod federation {
    tonic::include_proto!("isthmus.federation.v1");
}

/// Compiled configuration for proxies and gateways, and their reports.
#[allow(missing_docs, clippy::all)]
pub mod feed {
    tonic::include_proto!("isthmus.feed.v1");
}

/// Replication between the control plane's replicas.
#[allow(missing_docs, clippy::all)]
pub mod replicas {
    tonic::include_proto!("isthmus.replicas.v1");
}

/// Messages between the agent of a node and its proxy.
#[allow(missing_docs, clippy::all)]
pub mod node {
    tonic::include_proto!("isthmus.node.v1");
}

/// Messages between two generations of a node's agent.
#[allow(missing_docs, clippy::all)]
pub mod handover {
    tonic::include_proto!("isthmus.handover.v1");
}

/// The SPIFFE Workload API, between a sidecar and its application.
#[allow(missing_docs, clippy::all)]
pub mod workload {
    tonic::include_proto!("_");
}
