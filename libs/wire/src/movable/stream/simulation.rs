//! Two ends, with legs that are cut at any byte, readers that stall, half-closes, and requests that are late or unanswered.
//! `ISTHMUS_SEED=N` replays one run.

use std::{collections::VecDeque, time::Duration};

use super::{Move, Position, Stream};

const CLIENT: usize = 0;
const SERVER: usize = 1;
/// The bytes that one direction of a leg holds.
const CAPACITY: usize = 200;
const MAX_WRITE: usize = 90;

#[derive(Default)]
struct Wire {
    /// The bytes on their way to each side.
    queues: [VecDeque<u8>; 2],
    is_cut: bool,
}

struct End {
    /// The connection of a leg is the index of its wire, which is also its number.
    stream: Stream<usize>,
    sent: usize,
    read: usize,
    /// The last of the read bytes, which were read ahead of a stalled reader.
    unread: usize,
    is_stalled: bool,
}

impl End {
    fn waits_within(&self, window: usize) -> bool {
        self.stream.has_window() && self.stream.outstanding() >= window
    }
}

struct World {
    random: u64,
    ends: [End; 2],
    wires: Vec<Wire>,
    /// The wires that one side has dropped. They are only silent until the other side learns of that.
    dropped: Vec<usize>,
    requests: Vec<(usize, Position)>,
    newest_request: usize,
    /// The leg that the client waits for, and the response on its way.
    awaited: Option<usize>,
    response: Option<(usize, Move, u64)>,
    memory: usize,
    /// Beyond so many unread bytes, an end skips data.
    max_unread: usize,
    has_faults: bool,
    has_ticks: bool,
    is_reset: bool,
    moves: usize,
}

fn byte(side: usize, offset: usize) -> u8 {
    ((offset * 2 + side).wrapping_mul(0x9E37_79B1) >> 13) as u8
}

impl World {
    fn new(seed: u64, memory: usize, has_faults: bool) -> Self {
        Self {
            random: seed,
            ends: [(); 2].map(|()| End { stream: Stream::new(0), sent: 0, read: 0, unread: 0, is_stalled: false }),
            wires: vec![Wire::default()],
            dropped: vec![],
            requests: vec![],
            newest_request: 0,
            awaited: None,
            response: None,
            memory,
            max_unread: 0,
            has_faults,
            has_ticks: true,
            is_reset: false,
            moves: 0,
        }
    }

    /// Returns ends that have agreed to version 2, as they have after the TLS handshake.
    fn with_window(seed: u64, window: usize) -> Self {
        let mut world = Self::new(seed, window, true);
        world.ends.iter_mut().for_each(|end| end.stream.resend_window = 50);
        world.max_unread = world.below(2 * window);
        world.ends[SERVER].stream.agree_to_version_2();
        world.run_until("both agree", |end, _| end.stream.has_window());
        world
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % limit
    }

    fn send(&mut self, side: usize) {
        let length = 1 + self.below(MAX_WRITE);
        let end = &mut self.ends[side];
        if !end.stream.is_flushed() || end.stream.has_ended() || end.waits_within(self.memory) {
            return;
        }
        if !end.stream.has_window() {
            end.stream.forget_beyond(self.memory);
        }
        assert!(end.stream.memory() <= self.memory);
        end.stream.send((end.sent..end.sent + length).map(|offset| byte(side, offset)).collect());
        end.stream.request_ack_within(self.memory);
        end.sent += length;
    }

    fn transmit(&mut self, side: usize) {
        let mut allowed = self.below(120);
        let result = self.ends[side].stream.transmit(|wire, parts| {
            let wire = &mut self.wires[*wire];
            if wire.is_cut {
                return Err(());
            }
            let queue = &mut wire.queues[1 - side];
            let bytes = parts.concat();
            let length = bytes.len().min(allowed).min(CAPACITY - queue.len());
            queue.extend(&bytes[..length]);
            allowed -= length;
            Ok(length)
        });
        if result.is_err() {
            self.on_break(side);
        }
    }

    fn read(&mut self, side: usize) {
        let limit = 1 + self.below(120);
        let end = &mut self.ends[side];
        if !end.is_stalled {
            end.unread = 0;
            end.stream.set_unread(0);
        }
        let reads = !end.is_stalled || end.waits_within(self.memory) || end.stream.is_resending();
        let Some(wire) = end.stream.source().filter(|_| reads) else { return };
        let wire = &mut self.wires[*wire];
        let queue = &mut wire.queues[side];
        if queue.is_empty() && wire.is_cut {
            return self.on_break(side);
        }
        let mut bytes: Vec<_> = queue.drain(..limit.min(queue.len())).collect();
        let length = end.stream.receive(&mut bytes).unwrap();
        for got in &bytes[..length] {
            assert_eq!(*got, byte(1 - side, end.read), "at offset {}", end.read);
            end.read += 1;
        }
        if end.is_stalled {
            end.unread += length;
            end.stream.set_unread(end.unread);
            assert!(end.unread < self.memory + MAX_WRITE, "more than the peer's window is read ahead");
            if end.unread > self.max_unread {
                end.stream.skip_data();
            }
        }
        if end.stream.has_peer_ended() {
            let peer = &self.ends[1 - side];
            assert!(peer.stream.has_ended() && peer.sent == self.ends[side].read, "a clean end comes early");
        }
    }

    fn on_break(&mut self, side: usize) {
        if side == CLIENT {
            return self.ends[CLIENT].stream.mark_broken();
        }
        self.cut_legs_of_server();
        self.ends[SERVER].stream.drop_legs();
    }

    fn cut_legs_of_server(&mut self) {
        self.dropped.extend(self.ends[SERVER].stream.legs());
    }

    fn cut(&mut self, wire: usize) {
        self.wires[wire].is_cut = true;
        for side in [CLIENT, SERVER] {
            let kept = self.below(self.wires[wire].queues[side].len() + 1);
            self.wires[wire].queues[side].truncate(kept);
        }
    }

    fn request(&mut self, wanted: Move) {
        if self.awaited.is_none() {
            self.awaited = Some(self.wires.len());
            self.requests.push((self.wires.len(), self.ends[CLIENT].stream.position(wanted)));
            self.wires.push(Wire::default());
        }
    }

    fn respond(&mut self) {
        let index = self.below(self.requests.len());
        let (leg, position) = self.requests.swap_remove(index);
        if leg <= self.newest_request {
            return;
        }
        self.newest_request = leg;
        let Some(kind) = self.ends[SERVER].stream.decide(position) else {
            let is_awaited = self.awaited.take_if(|awaited| *awaited == leg).is_some();
            self.is_reset |= is_awaited && self.ends[CLIENT].stream.needs_leg();
            return;
        };
        assert!(self.has_faults || kind == Move::Handover);
        if kind == Move::Repair {
            self.cut_legs_of_server();
        }
        let server = &mut self.ends[SERVER].stream;
        self.response = Some((leg, kind, server.received()));
        server.adopt(leg, leg as u64, kind, position.received).unwrap();
    }

    fn take_response(&mut self) {
        if let Some((leg, kind, received)) = self.response.take()
            && self.awaited.take_if(|awaited| *awaited == leg).is_some()
        {
            self.is_reset |= self.ends[CLIENT].stream.adopt(leg, leg as u64, kind, received).is_err();
            self.moves += 1;
        }
    }

    /// Does one thing that the proxies and the network do by themselves.
    fn progress(&mut self) {
        let side = self.below(2);
        match self.below(12) {
            0..4 => self.transmit(side),
            4..8 => self.read(side),
            8 if self.ends[CLIENT].stream.needs_leg() => self.request(Move::Repair),
            9 if !self.requests.is_empty() => self.respond(),
            10 => self.take_response(),
            11 if self.below(8) == 0 => std::mem::take(&mut self.dropped).into_iter().for_each(|wire| self.cut(wire)),
            _ if self.has_ticks => self.ends[side].stream.tick(),
            _ => {}
        }
    }

    fn disturb(&mut self) {
        let side = self.below(2);
        match self.below(1000) {
            0 => self.ends[side].stream.end(),
            1..20 => self.ends[side].is_stalled = self.below(3) == 0,
            20..50 if self.has_faults || self.ends[CLIENT].stream.is_settled() => self.request(Move::Handover),
            50..55 if self.has_faults => self.request(Move::Repair),
            55..65 if self.has_faults => self.cut(self.wires.len().saturating_sub(1 + side)),
            65..75 if self.has_faults => self.dropped.extend(self.awaited.take()),
            75..400 => self.send(side),
            400..410 => self.ends[CLIENT].stream.ping(),
            _ => {}
        }
    }

    fn run_until(&mut self, what: &str, holds: impl Fn(&End, &End) -> bool) {
        for _ in 0..100_000 {
            let [client, server] = &self.ends;
            if self.is_reset || (holds(client, server) && holds(server, client)) {
                return;
            }
            self.progress();
        }
        panic!("it is stuck before {what}");
    }

    fn run(&mut self) {
        for _ in 0..1500 {
            self.disturb();
            self.progress();
            if self.is_reset {
                return;
            }
        }
        self.ends.iter_mut().for_each(|end| end.is_stalled = false);
        self.run_until("its pings are answered", |end, _| !end.stream.awaits_peer());
        self.run_until("it is idle without a buffer", |end, peer| end.read == peer.sent && end.stream.memory() == 0);
        self.ends.iter_mut().for_each(|end| end.stream.end());
        self.run_until("its end", |end, _| end.stream.is_over());
    }
}

/// Returns the seeds whose streams were reset.
fn simulate(world_of: impl Fn(u64) -> World) -> Vec<u64> {
    let only = std::env::var("ISTHMUS_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let mut reset = vec![];
    let mut moves = 0;
    for seed in only.map_or(0..500, |seed| seed..seed + 1) {
        let mut world = world_of(seed);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| world.run()));
        assert!(result.is_ok(), "replay with ISTHMUS_SEED={seed}");
        reset.extend(world.is_reset.then_some(seed));
        moves += world.moves;
    }
    assert!(only.is_some() || moves > 1000, "only {moves} moves");
    reset
}

#[test]
fn every_byte_arrives_once_and_in_order_whatever_happens_to_the_legs() {
    assert_eq!(simulate(|seed| World::new(seed, usize::MAX, true)), [0_u64; 0]);
}

#[test]
fn handovers_need_no_kept_bytes() {
    assert_eq!(simulate(|seed| World::new(seed, 0, false)), [0_u64; 0]);
}

#[test]
fn a_stream_that_has_forgotten_too_much_is_reset_and_never_damaged() {
    assert!(!simulate(|seed| World::new(seed, 400, true)).is_empty());
}

#[test]
fn a_stream_with_a_window_is_never_reset_however_small_the_window_is() {
    assert_eq!(simulate(|seed| World::with_window(seed, 1 + seed as usize)), [0_u64; 0]);
}

#[test]
fn a_window_opens_without_ticks_through_repairs_while_the_other_direction_is_not_read() {
    for seed in 0..50 {
        let mut world = World::with_window(seed, 1 + 20 * seed as usize);
        world.has_ticks = false;
        world.ends[CLIENT].is_stalled = true;
        for step in 0..20_000 {
            if step % 500 == 0 {
                world.request(Move::Repair);
            }
            world.send(step % 2);
            world.progress();
        }
        assert!(world.ends[SERVER].read > 10_000, "seed {seed}: {} bytes", world.ends[SERVER].read);
    }
}

#[test]
fn skipped_data_arrives_without_a_repair_and_across_handovers() {
    let world_of = |seed| World { has_faults: false, max_unread: 0, ..World::with_window(seed, 1 + seed as usize) };
    assert_eq!(simulate(world_of), [0_u64; 0]);
}

#[test]
fn the_outage_timeout_reaches_a_server_of_version_2_also_if_its_first_leg_is_lost() {
    let timeout = Duration::from_secs(600);
    let mut world = World::with_window(0, 100);
    world.ends[CLIENT].stream.set_outage_timeout(timeout);
    world.cut(0);
    world.run_until("both know it", |end, _| end.stream.outage_timeout() == Some(timeout));
    assert!(!world.is_reset);
}

#[test]
fn a_peer_of_version_1_gets_no_record_that_it_does_not_know() {
    let mut stream = Stream::new(());
    stream.set_outage_timeout(Duration::from_secs(600));
    stream.send(vec![7]);
    stream.request_ack_within(1);
    let mut written = vec![];
    let result = stream.transmit(|(), parts| {
        written.extend(parts.concat());
        Ok::<usize, ()>(parts.concat().len())
    });
    assert_eq!(result, Ok(()));
    assert_eq!(written, [0xB0, 0, 0, 0, 0, 0, 0, 0, 0xB1, 0, 0, 0, 0, 0, 0, 1, 7]);
}

#[test]
fn a_pinned_stream_keeps_nothing_and_ends_without_acknowledgements() {
    let mut world = World::new(0, usize::MAX, false);
    world.ends[CLIENT].stream.pin();
    world.run_until("both are pinned", |end, _| end.stream.is_pinned() && end.stream.is_flushed());
    for side in [CLIENT, SERVER] {
        world.ends[side].is_stalled = true;
        world.send(side);
        world.ends[side].stream.end();
    }
    world.run_until("its delivery", |end, _| end.sent > 0 && end.stream.is_delivered() && end.stream.memory() == 0);
}

#[test]
fn the_last_data_and_its_end_take_one_write() {
    let mut stream = Stream::new(());
    stream.send(vec![7; 600]);
    stream.end();
    let mut writes = 0;
    let result = stream.transmit(|(), parts| {
        writes += 1;
        Ok::<usize, ()>(parts.concat().len())
    });
    assert_eq!((result, writes, stream.is_flushed()), (Ok(()), 1, true));
}
