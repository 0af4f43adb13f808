//! The data of a movable stream does not depend on how the bytes of its leg arrive, and only its key makes a new leg.

use bytes::BytesMut;
use isthmus_wire::{
    frame::{self, Kind},
    movable::{Move, Position, Stream, StreamKey},
    tunnel::Resume,
};

use crate::target::Target;

const POSITION: Position = Position { received: 3, oldest: 0, hands_over: Some(0) };

pub(crate) fn target() -> Target {
    let key = StreamKey::derive(|_, _| Ok::<(), ()>(())).unwrap();
    let request = key.request(1, POSITION);
    let seeds = vec![leg_with(b"some data"), frame::encode(Kind::Resume, &request).unwrap().to_vec()];
    Target::new(seeds, move |input| {
        let data = read(input, input.len().max(1));
        for size in [1, 3, 11] {
            assert_eq!(read(input, size), data, "in chunks of {size}");
        }
        let frame = frame::next_frame(&mut BytesMut::from(input)).ok().flatten();
        let decoded = frame.and_then(|frame| frame::decode::<Resume>(Kind::Resume, frame).ok());
        let verified = decoded.and_then(|request| Some((request.leg, key.verify_request(&request)?)));
        assert!(verified.is_none_or(|verified| verified == (1, POSITION)));
        data.is_some() || verified.is_some()
    })
}

fn leg_with(data: &[u8]) -> Vec<u8> {
    let mut stream = Stream::new(());
    stream.agree_to_version_2();
    stream.set_outage_timeout(std::time::Duration::from_secs(3));
    stream.send(data.to_vec());
    stream.request_ack_within(1);
    stream.end();
    transmit(&mut stream)
}

fn transmit(stream: &mut Stream<()>) -> Vec<u8> {
    let mut written = vec![];
    let result = stream.transmit(|_, parts| {
        let bytes = parts.concat();
        written.extend_from_slice(&bytes);
        Ok::<usize, ()>(bytes.len())
    });
    result.unwrap();
    written
}

/// Returns the data of a leg that repairs a stream which has sent and received a little. `None`: it breaks the protocol.
fn read(input: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut stream = Stream::new(());
    let mut peer = Stream::new(());
    peer.send(b"old".to_vec());
    let before = stream.receive(&mut transmit(&mut peer)).unwrap();
    stream.send(vec![0; 100]);
    stream.end();
    stream.adopt((), 1, Move::Repair, 0).unwrap();
    let mut data = vec![];
    for chunk in input.chunks(size) {
        let mut bytes = chunk.to_vec();
        let length = stream.receive(&mut bytes).ok()?;
        data.extend(bytes.into_iter().take(length));
        stream.request_ack_within(50);
        transmit(&mut stream);
    }
    assert_eq!(stream.received(), (before + data.len()) as u64);
    Some(data)
}
