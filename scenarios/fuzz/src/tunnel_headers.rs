//! Frames consume exactly their bytes, and a gateway accepts only the header that a sidecar has signed.

use std::time::{Duration, UNIX_EPOCH};

use bytes::BytesMut;
use isthmus_mesh::name::{ServiceName, SpiffeId};
use isthmus_runtime::gateway_credential;
use isthmus_wire::{
    frame::{self, HEADER_LENGTH, Kind},
    tunnel::{Header, Metadata, OpenResponse, PathUpdate, SignedHeader, TunnelMessage},
};
use prost::Message;

use crate::target::Target;

const KEY: &[u8] = &[7; 32];

pub(crate) fn target() -> Target {
    let id: SpiffeId = "spiffe://east.mesh.test/ns/shop/sa/cart".parse().unwrap();
    let header = Header { service: "shop/stock".into(), cluster: "west".into(), port: 80, ..Header::default() };
    let credential = gateway_credential::issue(KEY, &id, UNIX_EPOCH + Duration::from_secs(60));
    let signed = gateway_credential::sign_header(&credential, header.encode_to_vec());
    let frames = [frame::encode(Kind::Header, &header), frame::encode(Kind::SignedHeader, &signed)];
    let keys = [KEY.to_vec()];
    Target::new(frames.map(|frame| frame.unwrap().into()).into(), move |input| {
        let (mut buffer, mut consumed) = (BytesMut::from(input), 0);
        while let Ok(Some((_, message))) = frame::next_frame(&mut buffer) {
            consumed += HEADER_LENGTH + message.len();
            assert_eq!(consumed + buffer.len(), input.len());
            decode_as_any(&message);
            if let Ok(received) = SignedHeader::decode(message) {
                let verified = gateway_credential::verify_signed_header(&keys, &received, UNIX_EPOCH);
                assert_eq!(verified.is_ok(), received == signed);
            }
        }
        consumed > 0
    })
}

fn decode_as_any(message: &[u8]) {
    let _ = (Metadata::decode(message), OpenResponse::decode(message));
    let _ = (PathUpdate::decode(message), TunnelMessage::decode(message));
    if let Ok(Ok(service)) = Header::decode(message).map(|header| header.service.parse::<ServiceName>()) {
        assert_eq!(service.to_string().parse().ok(), Some(service));
    }
}
