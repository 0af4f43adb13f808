//! Flows on a simulated bottleneck, in steps of a millisecond. Each is paced, and finds its losses, as quinn does.

mod tcp;

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use self::tcp::{Bbr, Cubic};
use super::window::Window;

pub(super) const MTU: u16 = 1250;

/// Times are in milliseconds, and sizes in packets.
#[derive(Clone, Copy, Debug)]
pub(super) struct Link {
    pub(super) rtt: u64,
    pub(super) mbits: u64,
    /// The longest wait in its queue.
    pub(super) buffer: u64,
    pub(super) jitter: u64,
    pub(super) loss: f64,
    /// The packets that are lost in a row.
    pub(super) burst: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    Tunnel,
    Cubic,
    Bbr,
}

enum Control {
    Tunnel(Box<Window>),
    Cubic(Cubic),
    Bbr(Bbr),
}

struct Flow {
    control: Control,
    waiting: usize,
    in_flight: u64,
    delivered: u64,
    smoothed_rtt: f64,
    pacing_tokens: f64,
}

#[derive(Clone, Copy)]
struct Packet {
    flow: usize,
    sent: u64,
}

/// What a link has done in some seconds.
#[derive(Debug)]
pub(super) struct Figures {
    /// The part of the capacity that each flow has got.
    pub(super) shares: Vec<f64>,
    pub(super) median_queue: u64,
    pub(super) p99_queue: u64,
    /// The packets that found the queue full, as a part of the capacity.
    pub(super) overflow: f64,
}

pub(super) struct Path {
    pub(super) link: Link,
    /// The most packets that flow control lets a flow have in flight.
    pub(super) credit: u64,
    epoch: Instant,
    now: u64,
    random: fastrand::Rng,
    flows: Vec<Flow>,
    queue: VecDeque<Packet>,
    /// The packets that the link may still pass in this step.
    allowance: f64,
    burst_left: u64,
    overflows: u64,
    /// Each with the time at which its sender learns of it.
    acknowledgements: VecDeque<(u64, Packet)>,
    losses: VecDeque<(u64, Packet)>,
}

impl Flow {
    fn window(&self) -> u64 {
        match &self.control {
            // quinn does not send the packet that would fill the window.
            Control::Tunnel(window) => (window.size() - 1) / u64::from(MTU),
            Control::Cubic(cubic) => cubic.window as u64,
            Control::Bbr(bbr) => bbr.window(),
        }
    }

    fn pace(&mut self) {
        let rate = match &self.control {
            Control::Bbr(bbr) => bbr.pacing_rate(),
            _ => 1.25 * self.window() as f64 / self.smoothed_rtt,
        };
        self.pacing_tokens = (self.pacing_tokens + rate).min((2.0 * rate).max(10.0));
    }
}

impl Path {
    pub(super) fn new(link: Link) -> Self {
        let mut path = Self {
            link,
            credit: u64::MAX,
            epoch: Instant::now(),
            now: 0,
            random: fastrand::Rng::with_seed(1),
            flows: vec![],
            queue: VecDeque::new(),
            allowance: 0.0,
            burst_left: 0,
            overflows: 0,
            acknowledgements: VecDeque::new(),
            losses: VecDeque::new(),
        };
        path.add(Kind::Tunnel);
        path
    }

    pub(super) fn add(&mut self, kind: Kind) {
        let now = self.at(self.now);
        let control = match kind {
            Kind::Tunnel => Control::Tunnel(Box::new(Window::new(self.epoch, now, MTU))),
            Kind::Cubic => Control::Cubic(Cubic::new(now)),
            Kind::Bbr => Control::Bbr(Bbr::new(now)),
        };
        let smoothed_rtt = self.link.rtt as f64;
        self.flows.push(Flow { control, waiting: 0, in_flight: 0, delivered: 0, smoothed_rtt, pacing_tokens: 0.0 });
    }

    /// Returns the window of the first tunnel.
    pub(super) fn window(&self) -> &Window {
        let Control::Tunnel(window) = &self.flows[0].control else { unreachable!() };
        window
    }

    fn at(&self, milliseconds: u64) -> Instant {
        self.epoch + Duration::from_millis(milliseconds)
    }

    /// Returns the packets of a millisecond.
    fn capacity(&self) -> f64 {
        self.link.mbits as f64 / 10.0
    }

    fn queue_delay(&self) -> u64 {
        (self.queue.len() as f64 / self.capacity()) as u64
    }

    fn step(&mut self) {
        self.now += 1;
        self.learn();
        self.send();
        self.forward();
    }

    fn learn(&mut self) {
        let now = self.at(self.now);
        while let Some((_, packet)) = self.acknowledgements.pop_front_if(|(due, _)| *due <= self.now) {
            let sent = self.at(packet.sent);
            let flow = &mut self.flows[packet.flow];
            flow.in_flight -= 1;
            flow.delivered += 1;
            flow.smoothed_rtt += ((self.now - packet.sent) as f64 - flow.smoothed_rtt) / 8.0;
            match &mut flow.control {
                Control::Tunnel(window) => {
                    window.on_ack(now, sent, MTU.into(), flow.waiting > 0);
                    window.on_end_acks(now, flow.in_flight * u64::from(MTU));
                }
                Control::Cubic(cubic) => cubic.on_ack(now),
                Control::Bbr(bbr) => bbr.on_ack(now, sent),
            }
        }
        while let Some((_, packet)) = self.losses.pop_front_if(|(due, _)| *due <= self.now) {
            let sent = self.at(packet.sent);
            let flow = &mut self.flows[packet.flow];
            flow.in_flight -= 1;
            match &mut flow.control {
                Control::Tunnel(window) => window.on_loss(MTU.into()),
                Control::Cubic(cubic) => cubic.on_loss(now, sent),
                Control::Bbr(_) => {}
            }
        }
    }

    fn send(&mut self) {
        let now = self.at(self.now);
        let mut packets = vec![];
        for (index, flow) in self.flows.iter_mut().enumerate() {
            flow.pace();
            while flow.waiting > 0 && flow.in_flight < flow.window().min(self.credit) && flow.pacing_tokens >= 1.0 {
                match &mut flow.control {
                    Control::Tunnel(window) => window.on_sent(now),
                    Control::Cubic(_) => {}
                    Control::Bbr(bbr) => bbr.delivery_rate.on_sent(now),
                }
                flow.waiting -= 1;
                flow.in_flight += 1;
                flow.pacing_tokens -= 1.0;
                packets.push(Packet { flow: index, sent: self.now });
            }
        }
        self.random.shuffle(&mut packets);
        for packet in packets {
            if self.random.f64() < self.link.loss / self.link.burst as f64 {
                self.burst_left = self.link.burst;
            }
            let is_full = self.queue_delay() >= self.link.buffer;
            self.overflows += u64::from(is_full);
            if is_full || self.burst_left > 0 {
                self.losses.push_back((self.now + (self.link.rtt + self.queue_delay()) * 5 / 4, packet));
                self.burst_left = self.burst_left.saturating_sub(1);
            } else {
                self.queue.push_back(packet);
            }
        }
    }

    fn forward(&mut self) {
        self.allowance = self.allowance.fract() + self.capacity();
        for packet in self.queue.drain(..self.queue.len().min(self.allowance as usize)) {
            let rtt = self.link.rtt - self.link.jitter + self.random.u64(0..=2 * self.link.jitter);
            self.acknowledgements.push_back((self.now + rtt, packet));
        }
    }

    /// Lets every flow send all that it can.
    pub(super) fn saturate(&mut self, seconds: usize) -> Figures {
        self.overflows = 0;
        for flow in &mut self.flows {
            flow.waiting = usize::MAX;
            flow.delivered = 0;
        }
        let mut delays = vec![];
        for _ in 0..seconds * 1_000 {
            self.step();
            delays.push(self.queue_delay());
        }
        delays.sort_unstable();
        let capacity = self.capacity() * delays.len() as f64;
        Figures {
            shares: self.flows.iter().map(|flow| flow.delivered as f64 / capacity).collect(),
            median_queue: delays[delays.len() / 2],
            p99_queue: delays[delays.len() * 99 / 100],
            overflow: self.overflows as f64 / capacity,
        }
    }

    /// Lets the first tunnel send so many packets twenty times a second. Returns the most packets that have waited.
    pub(super) fn trickle(&mut self, seconds: usize, packets: usize) -> usize {
        let mut most = 0;
        self.flows[0].waiting = 0;
        for step in 0..seconds * 1_000 {
            self.flows[0].waiting += if step % 50 == 0 { packets } else { 0 };
            self.step();
            most = most.max(self.flows[0].waiting);
        }
        most
    }

    /// Returns the milliseconds until all of a burst of the first tunnel is acknowledged.
    pub(super) fn burst(&mut self, packets: usize) -> u64 {
        let began = self.now;
        self.flows[0].waiting = packets;
        while self.flows[0].waiting > 0 || self.flows[0].in_flight > 0 {
            self.step();
        }
        self.now - began
    }
}
