//! Senders with the limit as their only congestion control, on a simulated bottleneck, in steps of a millisecond.

use super::*;

const MTU: u16 = 1250;
/// Packets a millisecond: 100 Mbit/s.
const CAPACITY: usize = 10;

struct Sender {
    limit: WindowLimit,
    /// If set, the sender ignores its limit and keeps this many packets in flight, as a flow that fills queues does.
    fixed_window: Option<usize>,
    waiting: usize,
    in_flight: usize,
    delivered: usize,
    pacing_tokens: f64,
}

struct Path {
    epoch: Instant,
    now: u64,
    rtt: u64,
    senders: Vec<Sender>,
    /// The sender of each packet, and when it was sent.
    queue: VecDeque<(usize, u64)>,
    /// The same, with the time at which the acknowledgement arrives.
    acknowledgements: VecDeque<(u64, usize, u64)>,
    queue_delays: Vec<u64>,
}

impl Path {
    fn new(rtt: u64, senders: usize) -> Self {
        let epoch = Instant::now();
        let sender = |_| Sender {
            limit: WindowLimit::new(epoch, epoch, MTU),
            fixed_window: None,
            waiting: 0,
            in_flight: 0,
            delivered: 0,
            pacing_tokens: 0.0,
        };
        let senders = (0..senders).map(sender).collect();
        Self {
            epoch,
            now: 0,
            rtt,
            senders,
            queue: VecDeque::new(),
            acknowledgements: VecDeque::new(),
            queue_delays: vec![],
        }
    }

    fn step(&mut self) {
        self.now += 1;
        let at = |milliseconds| self.epoch + Duration::from_millis(milliseconds);
        while let Some((_, index, sent)) = self.acknowledgements.pop_front_if(|(due, ..)| *due <= self.now) {
            let sender = &mut self.senders[index];
            sender.limit.on_ack(at(self.now), at(sent), MTU.into(), sender.waiting > 0);
            sender.in_flight -= 1;
            sender.delivered += 1;
            if sender.in_flight == 0 {
                sender.limit.delivery_rate.on_idle();
            }
        }
        let smoothed_rtt = (self.rtt as usize + self.queue.len() / CAPACITY) as f64;
        for (index, sender) in self.senders.iter_mut().enumerate() {
            let window = sender.fixed_window.unwrap_or(sender.limit.window() as usize / usize::from(MTU));
            // quinn paces at 1.25 windows a round trip.
            let rate = 1.25 * window as f64 / smoothed_rtt;
            sender.pacing_tokens = (sender.pacing_tokens + rate).min(rate.max(10.0));
            while sender.waiting > 0 && sender.in_flight < window && sender.pacing_tokens >= 1.0 {
                sender.limit.delivery_rate.on_sent(at(self.now));
                sender.waiting -= 1;
                sender.in_flight += 1;
                sender.pacing_tokens -= 1.0;
                self.queue.push_back((index, self.now));
            }
        }
        for (index, sent) in self.queue.drain(..CAPACITY.min(self.queue.len())) {
            self.acknowledgements.push_back((self.now + self.rtt, index, sent));
        }
        self.queue_delays.push((self.queue.len() / CAPACITY) as u64);
    }

    /// Lets every sender send all that it can. Returns the part of the capacity that each one got.
    fn saturate(&mut self, seconds: usize) -> Vec<f64> {
        self.queue_delays.clear();
        for sender in &mut self.senders {
            sender.waiting = usize::MAX;
            sender.delivered = 0;
        }
        (0..seconds * 1_000).for_each(|_| self.step());
        self.senders.iter().map(|sender| sender.delivered as f64 / (seconds * 1_000 * CAPACITY) as f64).collect()
    }

    /// Lets the first sender send one packet at a time, twenty times a second.
    fn trickle(&mut self, seconds: usize) {
        for step in 0..seconds * 1_000 {
            self.senders[0].waiting = usize::from(step % 50 == 0);
            self.step();
        }
    }

    /// Returns the milliseconds until all of a burst of the first sender is acknowledged.
    fn burst(&mut self, packets: usize) -> u64 {
        let began = self.now;
        self.senders[0].waiting = packets;
        while self.senders[0].waiting + self.senders[0].in_flight > 0 {
            self.step();
        }
        self.now - began
    }

    fn queue_delay(&mut self, percentile: usize) -> u64 {
        self.queue_delays.sort_unstable();
        self.queue_delays[self.queue_delays.len() * percentile / 100]
    }
}

#[test]
fn two_tunnels_fill_a_link_and_keep_its_queue_short() {
    for rtt in [30, 80, 300] {
        let mut path = Path::new(rtt, 2);
        path.saturate(10);
        let used: f64 = path.saturate(30).iter().sum();
        let delays = [path.queue_delay(50), path.queue_delay(99)];
        assert!(used > 0.9 && delays[0] <= rtt * 3 / 10 && delays[1] <= rtt, "{rtt} ms: {used}, {delays:?}");
    }
}

#[test]
fn a_flow_that_fills_the_queue_does_not_starve_a_tunnel() {
    let mut path = Path::new(80, 2);
    path.trickle(1);
    path.senders[1].fixed_window = Some(80 * CAPACITY);
    path.saturate(5);
    let shares = path.saturate(30);
    assert!(shares[0] > 0.3, "{shares:?}");
}

#[test]
fn bursts_keep_their_speed_across_pauses_and_light_traffic_alone_earns_no_window() {
    let mut path = Path::new(80, 1);
    let least = MIN_WINDOW_PACKETS * u64::from(MTU);
    path.trickle(50);
    assert_eq!(path.senders[0].limit.window(), least);
    let times = [(); 12].map(|()| {
        path.trickle(3);
        path.burst(800)
    });
    assert!(times[0] > 400 && times[3..].iter().all(|time| *time < 220), "{times:?}");
    path.trickle(35);
    assert_eq!(path.senders[0].limit.window(), least, "an old rate is forgotten");
}

#[test]
fn a_longer_round_trip_is_adopted_within_seconds_of_light_traffic_and_within_two_windows_under_load() {
    let mut path = Path::new(30, 1);
    path.saturate(3);
    path.rtt = 80;
    path.trickle(3);
    assert!(path.saturate(5)[0] > 0.85);
    path.rtt = 300;
    path.saturate(25);
    assert!(path.saturate(10)[0] > 0.85);
}
