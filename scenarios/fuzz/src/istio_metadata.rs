//! What a proxy of Istio's says about itself, in `x-envoy-peer-metadata` or in `baggage`, gives no label that is longer
//! than the header.

use base64::{Engine, engine::general_purpose::STANDARD};
use isthmus_proxy::parsers::{decode_istio_metadata, istio_metadata_from_baggage};

use crate::target::Target;

const METADATA: &str = include_str!("../../../proxy/src/worker/istio/metadata.golden");
const BAGGAGE: &str = "k8s.cluster.name=east,k8s.namespace.name=shop,k8s.deployment.name=cart,service.version=v1";

pub(crate) fn target() -> Target {
    let seeds = vec![METADATA.trim().into(), STANDARD.decode(METADATA.trim()).unwrap(), BAGGAGE.into()];
    Target::new(seeds, |input| {
        // A mutation of base64 seldom gets to the protobuf inside, so the input is also tried as that protobuf.
        let as_protobuf = decode_istio_metadata(STANDARD.encode(input).as_bytes());
        let as_baggage = str::from_utf8(input).ok().and_then(istio_metadata_from_baggage);
        let read = [decode_istio_metadata(input), as_protobuf, as_baggage];
        for metadata in read.iter().flatten() {
            let labels = [&metadata.workload, &metadata.namespace, &metadata.cluster, &metadata.canonical_service];
            assert!(labels.iter().all(|label| label.len() <= input.len()), "{metadata:?}");
        }
        read.iter().any(Option::is_some)
    })
}
