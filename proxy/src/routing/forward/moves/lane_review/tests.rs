//! A stream that is reviewed as its driver does it, in steps of 10 ms.

use isthmus_wire::movable::Move;

use super::*;

const STEP: Duration = Duration::from_millis(10);
/// Bytes a second.
const FAST: u64 = 10_000_000;
/// The time until the peer answers.
const PROMPT: Duration = STEP;
const LATE: Duration = Duration::from_millis(400);
const NEVER: Duration = Duration::MAX;

struct Model {
    review: LaneReview,
    sample: Sample,
    now: Instant,
    asked_at: Instant,
    is_refused: bool,
}

impl Model {
    fn new(offer: Lanes) -> Self {
        let now = Instant::now();
        let sample = Sample { delivered: 0, awaits_peer: false, can_hand_over: true, offer, rtt: STEP };
        Self { review: LaneReview::new(now), sample, now, asked_at: now, is_refused: false }
    }

    fn on_lane(offer: Lanes) -> Self {
        let mut model = Self::new(offer);
        assert_eq!(model.run(5, FAST, PROMPT), [Reason::Heavy]);
        model
    }

    /// Returns the reasons of all attempts to move.
    fn run(&mut self, seconds: u32, rate: u64, delay: Duration) -> Vec<Reason> {
        let mut reasons = vec![];
        for _ in 0..seconds * 100 {
            self.now += STEP;
            self.sample.delivered += rate / 100;
            self.sample.awaits_peer &= self.now - self.asked_at < delay;
            for round in 0.. {
                if !self.is_due() {
                    break;
                }
                assert!(round < 3, "the driver would spin");
                reasons.extend(self.act());
            }
        }
        reasons
    }

    fn is_due(&self) -> bool {
        self.review.has_news(self.sample.delivered, self.sample.awaits_peer)
            || self.review.next_tick().is_some_and(|tick| self.now >= tick)
    }

    fn act(&mut self) -> Option<Reason> {
        let step = self.review.observe(self.sample, self.now)?;
        self.asked_at = self.now;
        let Step::Move(reason) = step else {
            self.sample.awaits_peer = true;
            return None;
        };
        if self.is_refused {
            self.review.on_failure(self.now);
        } else {
            self.sample.awaits_peer = reason.wanted() == Move::Handover;
            self.review.on_move(reason, self.sample.delivered, self.now);
        }
        Some(reason)
    }
}

#[test]
fn only_a_heavy_stream_on_an_open_path_asks_and_it_asks_ever_more_rarely() {
    assert!(Model::new(Lanes::Open).run(60, 150_000, PROMPT).is_empty());
    assert!(Model::new(Lanes::Closed).run(60, FAST, PROMPT).is_empty());
    let mut refused = Model { is_refused: true, ..Model::new(Lanes::Open) };
    assert!((6..=8).contains(&refused.run(600, FAST, PROMPT).len()));
}

#[test]
fn a_stream_leaves_when_the_path_gets_worse_and_pauses_before_it_returns() {
    let mut model = Model::on_lane(Lanes::Open);
    model.sample.offer = Lanes::Closed;
    assert_eq!(model.run(1, FAST, PROMPT), [Reason::LaneClosed]);
    model.sample.offer = Lanes::Open;
    assert!(model.run(3, FAST, PROMPT).is_empty());
    assert_eq!(model.run(10, FAST, PROMPT), [Reason::Heavy]);
}

#[test]
fn a_lane_is_slow_only_with_both_a_queue_and_a_low_rate() {
    let mut model = Model::on_lane(Lanes::Open);
    assert!(model.run(60, FAST, LATE).is_empty());
    assert!(model.run(60, FAST / 20, PROMPT).is_empty());
    assert_eq!(model.run(5, FAST / 20, LATE), [Reason::LaneSlow]);
    assert!(Model::on_lane(Lanes::Forced).run(60, FAST / 20, LATE).is_empty());
}

#[test]
fn a_quiet_stream_gives_its_lane_back_and_needs_no_timer_then() {
    let mut model = Model::on_lane(Lanes::Open);
    assert!(model.run(28, 0, PROMPT).is_empty());
    assert_eq!(model.run(4, 0, PROMPT), [Reason::LaneIdle]);
    assert_eq!(model.review.next_tick(), None);
    assert_eq!(model.run(1, FAST, PROMPT), [Reason::Heavy]);
}

#[test]
fn a_stall_is_repaired_also_in_one_direction_and_while_the_stream_leaves() {
    assert_eq!(Model::on_lane(Lanes::Open).run(5, 0, NEVER), [Reason::LaneStalled]);
    assert_eq!(Model::on_lane(Lanes::Open).run(32, FAST, NEVER), [Reason::LaneStalled]);
    let mut leaving = Model::on_lane(Lanes::Open);
    leaving.sample.offer = Lanes::Closed;
    assert_eq!(leaving.run(5, 0, NEVER), [Reason::LaneClosed, Reason::LaneStalled]);
}
