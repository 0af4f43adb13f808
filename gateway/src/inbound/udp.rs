//! Serves the UDP flows that remote gateways open. Payloads go straight to the endpoint's own port, whether the endpoint
//! has a sidecar or not.

use std::{
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use isthmus_mesh::{
    hash::fnv1a,
    name::{ClusterName, ServiceName},
};
use isthmus_runtime::slots::Slot;
use isthmus_wire::tunnel::{Header, Reason, Refuse};

use super::{authorize, export_withdrawn, record_refusal, requirements, udp_endpoint::UdpEndpoint};
use crate::{
    context::Context,
    refusal::{reason_name, refuse},
    stream::Stream,
    udp_flow::{self, End, buffer},
};

/// Serves one flow from its header to its end.
pub(super) async fn serve(context: &Context, mut stream: Stream, header: &Header) {
    let tunnel = Arc::clone(&stream.tunnel);
    let cluster = &tunnel.info.cluster;
    let count = |outcome: &str| context.metrics.udp.flows.with_label_values(&["in", cluster.as_str(), outcome]).inc();
    let arrived = stream.unread.len();
    let Admitted { service, endpoint, slot } = match admit(context, &mut stream, header) {
        Ok(admitted) => admitted,
        Err(refused) => {
            count(reason_name(refused.reason()));
            record_refusal(context, &tunnel, &refused);
            return stream.refuse(refused).await;
        }
    };
    count("accepted");
    // A peer that reads nothing must not keep the socket after its eviction.
    if slot.unless_evicted(stream.accept(endpoint.answer(context))).await.is_none() {
        return;
    }
    // The peer deducts the first payloads from the window in the answer, so they count only after that answer.
    stream.grants.on_consumed(&tunnel, arrived - stream.unread.len());
    let withdrawn = async {
        export_withdrawn(context, &service, cluster).await;
        End::NotExported
    };
    udp_flow::run(context, stream, endpoint, slot, withdrawn).await;
}

/// A flow whose first payloads were sent to an endpoint.
struct Admitted {
    service: ServiceName,
    endpoint: UdpEndpoint,
    slot: Slot,
}

fn admit(context: &Context, stream: &mut Stream, header: &Header) -> Result<Admitted, Refuse> {
    if stream.tunnel.peer.is_version_1() {
        return Err(refuse(Reason::Forbidden, "a tunnel of protocol version 1 carries no UDP"));
    }
    let service = authorize(context, &stream.tunnel, header)?;
    let requirements = requirements(header)?;
    // The slot comes after the consent, so that a cluster to which nothing is exported evicts nothing.
    let slot = context.limits.remote_flows.acquire(source_of(&stream.tunnel.info.cluster));
    let first: Vec<_> = std::iter::from_fn(|| buffer::next_payload(&mut stream.unread)).collect();
    context.metrics.udp.received_on_stream.inc_by(first.len() as u64);
    let endpoint = UdpEndpoint::connect(context, service.clone(), requirements, first)?;
    Ok(Admitted { service, endpoint, slot })
}

/// Returns the key under which the flows of a cluster share the slots. The address of the tunnel would not do: a cluster
/// has many addresses, and in transit it has those of another cluster.
fn source_of(cluster: &ClusterName) -> IpAddr {
    Ipv6Addr::from(u128::from(fnv1a(cluster.as_str().bytes()))).into()
}
