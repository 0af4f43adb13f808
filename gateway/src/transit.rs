//! Serves the streams that carry a tunnel between two other gateways: in the middle, and at the far end.
//!
//! The gateways at both ends make their own TLS handshake inside the stream. So the one in the middle vouches for nobody,
//! and exports and ejections apply as on a direct link.

use std::{sync::Arc, time::Duration};

use isthmus_mesh::name::ClusterName;
use isthmus_wire::tunnel::{Accept, Header, Purpose, Reason, Refuse};

use crate::{
    context::{Context, RelayedTunnel},
    pipe,
    refusal::refuse,
    stream::Stream,
    transport::Transport,
};

/// The longest time until the far gateway answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(4);
/// The bytes that are copied at once.
const COPY_SIZE: usize = 64 * 1024;

/// Passes a stream on to a gateway of the cluster in its header.
pub async fn pass_on(context: &Context, mut stream: Stream, header: &Header) {
    let source = stream.tunnel.info.cluster.clone();
    let onward = match open_onward(context, stream.tunnel.info.transport, &source, header).await {
        Ok(onward) => onward,
        Err(refused) => return stream.refuse(refused).await,
    };
    let open =
        context.metrics.transit_tunnels.with_label_values(&[source.as_str(), onward.tunnel.info.cluster.as_str()]);
    open.inc();
    stream.accept(Accept::default()).await;
    let mut near = pipe::into_socket(stream);
    let mut far = pipe::into_socket(onward);
    // The gateways at the ends notice a break themselves.
    let _ = tokio::io::copy_bidirectional_with_sizes(&mut near, &mut far, COPY_SIZE, COPY_SIZE).await;
    open.dec();
}

async fn open_onward(
    context: &Context,
    arrived_by: Transport,
    source: &ClusterName,
    header: &Header,
) -> Result<Stream, Refuse> {
    let here = &context.cluster;
    if !context.tunnels.offers_transit() || arrived_by == Transport::Transit {
        return Err(refuse(Reason::Forbidden, &format!("{here} gives no transit")));
    }
    if context.drain.is_draining() {
        return Err(refuse(Reason::Draining, "this gateway drains"));
    }
    let no_tunnel =
        |detail: &str| refuse(Reason::NoTunnel, &format!("{here} cannot reach {:?}: {detail}", header.cluster));
    let destination = header.cluster.parse::<ClusterName>().ok().filter(|destination| destination != source);
    let tunnel = destination.and_then(|destination| context.tunnels.for_passing_on(&destination));
    let tunnel = tunnel.ok_or_else(|| no_tunnel("it has no direct tunnel"))?;
    let onward = Header {
        cluster: header.cluster.clone(),
        source_cluster: source.to_string(),
        purpose: Purpose::Tunnel.into(),
        ..Header::default()
    };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, Stream::open(&tunnel, onward, &[])).await;
    let answer = answer.map_err(|_| no_tunnel("no answer arrives"))?.map_err(|error| no_tunnel(&error.to_string()))?;
    Ok(answer?.0)
}

/// Hands a stream that was passed on to the part that accepts tunnels.
pub async fn terminate(context: &Context, mut stream: Stream) {
    let carrier = Arc::clone(&stream.tunnel);
    if carrier.info.transport == Transport::Transit {
        return stream.refuse(refuse(Reason::Forbidden, "transit leads through one cluster only")).await;
    }
    let Ok(place) = context.relayed_tunnels.try_reserve() else {
        return stream.refuse(refuse(Reason::Overloaded, "too many tunnels arrive in transit at once")).await;
    };
    stream.accept(Accept::default()).await;
    place.send(RelayedTunnel { socket: pipe::into_socket(stream), carrier });
}
