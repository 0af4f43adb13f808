//! Parsers accept any bytes: the result is a message or an error, never a panic, and no more memory is used than the
//! bytes need.

use bytes::BytesMut;
use isthmus_wire::{
    federation::{JoinRequest, MemberRecord, SessionFrame, SignedStatement, WatchEvent},
    feed::{FeedRequest, FeedResponse},
    frame::{self, FrameError, HEADER_LENGTH, Kind, MAGIC, MAX_MESSAGE},
    identity::{CredentialTicket, IssueRequest},
    signing,
    tunnel::{Header, Metadata, OpenResponse, PathUpdate, SignedHeader, TunnelMessage},
};
use proptest::prelude::*;
use prost::Message;

fn random_bytes(max_length: usize) -> impl Strategy<Value = Vec<u8>> {
    proptest::collection::vec(any::<u8>(), 0..max_length)
}

/// Generates bytes that start like a frame, so that more than the first check is tested.
fn almost_a_frame() -> impl Strategy<Value = Vec<u8>> {
    (0u8..10, any::<u16>(), random_bytes(200)).prop_map(|(kind, length, rest)| {
        let mut bytes = vec![MAGIC, kind];
        bytes.extend((length % 260).to_be_bytes());
        bytes.extend(rest);
        bytes
    })
}

/// Generates a header with a value in every field.
fn header() -> impl Strategy<Value = Header> {
    (".{0,40}", ".{0,40}", any::<u32>(), proptest::collection::vec(".{0,20}", 0..5))
        .prop_map(|(service, cluster, port, avoid)| Header { service, cluster, port, avoid, ..Header::default() })
}

proptest! {
    #[test]
    fn a_frame_is_decoded_refused_or_incomplete(bytes in prop_oneof![random_bytes(64), almost_a_frame()]) {
        let mut buffer = BytesMut::from(bytes.as_slice());
        match frame::next_frame(&mut buffer) {
            Ok(Some((_, message))) => {
                prop_assert!(message.len() <= MAX_MESSAGE);
                prop_assert_eq!(HEADER_LENGTH + message.len() + buffer.len(), bytes.len(), "all other bytes stay in the buffer");
            }
            Ok(None) => prop_assert_eq!(&buffer[..], bytes.as_slice(), "an incomplete frame stays in the buffer"),
            Err(error) => prop_assert!(!error.to_string().is_empty()),
        }
    }

    #[test]
    fn a_frame_in_two_pieces_is_reassembled(header in header(), cut in any::<proptest::sample::Index>()) {
        let encoded = frame::encode(Kind::Header, &header).unwrap();
        let cut = cut.index(encoded.len());
        let mut buffer = BytesMut::from(&encoded[..cut]);
        prop_assert_eq!(frame::next_frame(&mut buffer), Ok(None));
        buffer.extend_from_slice(&encoded[cut..]);
        let received = frame::next_frame(&mut buffer).unwrap().unwrap();
        prop_assert_eq!(frame::decode::<Header>(Kind::Header, received), Ok(header));
    }

    #[test]
    fn a_changed_header_is_decoded_or_refused_with_the_frame_kind(header in header(), at in any::<proptest::sample::Index>(), byte: u8) {
        let mut bytes = header.encode_to_vec();
        if !bytes.is_empty() {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        match frame::decode::<Header>(Kind::Header, (Kind::Header, bytes.into())) {
            Ok(_) => {}
            Err(error @ FrameError::Malformed { .. }) => prop_assert!(error.to_string().contains("Header"), "{error}"),
            Err(error) => prop_assert!(false, "{error}"),
        }
    }

    #[test]
    fn random_bytes_never_cause_a_panic_in_any_message(bytes in random_bytes(400)) {
        fn read<M: Message + Default>(bytes: &[u8]) {
            let _ = M::decode(bytes);
        }
        let all: [fn(&[u8]); 14] = [
            read::<Header>, read::<SignedHeader>, read::<OpenResponse>, read::<PathUpdate>, read::<TunnelMessage>, read::<Metadata>,
            read::<SessionFrame>, read::<JoinRequest>, read::<WatchEvent>, read::<FeedRequest>, read::<FeedResponse>,
            read::<IssueRequest>, read::<CredentialTicket>, read::<MemberRecord>,
        ];
        for read in all {
            read(&bytes);
        }
    }

    #[test]
    fn random_bytes_are_no_valid_signature_or_key(bytes in random_bytes(120), key in random_bytes(120), signature in random_bytes(80)) {
        let statement = SignedStatement { content: bytes.clone(), signature: signature.clone(), ..SignedStatement::default() };
        prop_assert!(signing::verify_statement(&statement, &key).is_err());
        let request = JoinRequest { federation_key: key, proof: signature, secret: bytes, ..JoinRequest::default() };
        prop_assert!(signing::verify_join_request(&request).is_err());
    }
}
