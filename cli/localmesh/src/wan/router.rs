//! The thread that forwards packets between the TUN devices of the namespaces, at the times that the links determine.
//!
//! It sleeps in `ppoll` until a packet arrives or is due. Its priority is raised, because on a busy machine a late
//! wake-up would add to the emulated delay.

use std::{
    cmp::Reverse,
    collections::BinaryHeap,
    io::{self, PipeWriter},
    os::fd::AsFd,
    process::{Command, Stdio},
    sync::Arc,
    thread::JoinHandle,
    time::Duration,
};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tappers::linux::Tun;

use super::{
    link::{DropReason, PacketOutcome},
    links::Links,
    packet::{self, PublicPorts},
};

/// Packets read from one device before due packets are delivered and other devices get their turn.
const BATCH: usize = 64;
/// Maximum size of a packet from a TUN device.
const MAX_PACKET_BYTES: usize = 65_536;
/// Maximum number of packets in flight on all links together; further ones are dropped.
const MAX_IN_FLIGHT: usize = 100_000;
/// Used if the system does not grant real-time priority.
const NICE: i32 = -15;

/// TUN device of a cluster.
pub struct ClusterDevice {
    /// Second octet of the addresses behind it.
    pub cluster_number: u8,
    /// The device.
    pub tun: Tun,
}

/// A running router; stopped when dropped.
pub struct Router {
    stop: Option<PipeWriter>,
    thread: Option<JoinHandle<()>>,
}

impl Router {
    /// Starts to forward packets between these devices.
    ///
    /// # Errors
    /// Fails if no thread or pipe can be created, or if a device does not support non-blocking reads.
    pub fn start(devices: Vec<ClusterDevice>, links: Arc<Links>, public_ports: PublicPorts) -> io::Result<Self> {
        for device in &devices {
            device.tun.set_nonblocking(true)?;
        }
        let (stopped, stop) = io::pipe()?;
        let (start_sender, on_start) = std::sync::mpsc::channel();
        let forwarder = Forwarder { devices, links, public_ports, in_flight: BinaryHeap::new(), sequence: 0 };
        let thread = std::thread::Builder::new().name("wan".into()).spawn(move || {
            raise_thread_priority();
            let _ = start_sender.send(());
            if let Err(reason) = forwarder.run(&stopped) {
                tracing::error!(%reason, "the emulated network has stopped; restart the mesh");
            }
        })?;
        // Packets that arrive before the thread runs would be delayed by more than the link's delay.
        let _ = on_start.recv();
        Ok(Self { stop: Some(stop), thread: Some(thread) })
    }
}

impl Drop for Router {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Raises the priority of the calling thread. With 18 busy threads on two cores, a sleep of 20 ms was late by 6 ms
/// (median) at normal priority, by 2.5 ms at the lowest nice value, and by 0.1 ms at real-time priority. Without the
/// permission for either, delays are less exact.
pub fn raise_thread_priority() {
    let thread = rustix::thread::gettid().as_raw_pid().to_string();
    let real_time = Command::new("chrt").args(["--fifo", "--pid", "1", &thread]).stderr(Stdio::null()).status();
    if !real_time.is_ok_and(|status| status.success()) {
        let _ = rustix::process::nice(NICE);
    }
}

/// A packet in flight; ordered by arrival time, then by the order of sending.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct InFlightPacket {
    arrives_at: Duration,
    sequence: u64,
    from: u8,
    to: u8,
    bytes: Box<[u8]>,
}

struct Forwarder {
    devices: Vec<ClusterDevice>,
    links: Arc<Links>,
    public_ports: PublicPorts,
    in_flight: BinaryHeap<Reverse<InFlightPacket>>,
    sequence: u64,
}

impl Forwarder {
    fn run(mut self, stopped: &impl AsFd) -> io::Result<()> {
        let mut buffer = vec![0; MAX_PACKET_BYTES];
        loop {
            let ready = self.wait(stopped)?;
            let Some(ready) = ready else { return Ok(()) };
            self.deliver_due();
            for index in ready {
                self.receive(index, &mut buffer);
                self.deliver_due();
            }
        }
    }

    /// Waits until a packet arrives or is due, and returns the devices that are readable; `None` if the router was
    /// stopped.
    fn wait(&self, stopped: &impl AsFd) -> io::Result<Option<Vec<usize>>> {
        let until = self.in_flight.peek().map(|Reverse(next)| next.arrives_at.saturating_sub(self.links.now()));
        let until = until.and_then(|wait| Timespec::try_from(wait).ok());
        let mut polled = vec![PollFd::new(stopped, PollFlags::IN)];
        polled.extend(self.devices.iter().map(|device| PollFd::new(&device.tun, PollFlags::IN)));
        match poll(&mut polled, until.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(reason) => return Err(reason.into()),
        }
        let mut ready = polled.iter().map(|fd| !fd.revents().is_empty());
        if ready.next() == Some(true) {
            return Ok(None);
        }
        Ok(Some(ready.enumerate().filter_map(|(index, ready)| ready.then_some(index)).collect()))
    }

    fn receive(&mut self, index: usize, buffer: &mut [u8]) {
        for _ in 0..BATCH {
            let Some(device) = self.devices.get(index) else { return };
            let Ok(length) = device.tun.recv(buffer) else { return };
            let from = device.cluster_number;
            if let Some(bytes) = buffer.get(..length) {
                self.forward(from, bytes);
            }
        }
    }

    fn forward(&mut self, from: u8, bytes: &[u8]) {
        let Some(header) = packet::parse(bytes) else { return };
        let [_, source_cluster, _, _] = header.source.octets();
        let [_, to, _, _] = header.destination.octets();
        if let Some(reason) = self.drop_reason(source_cluster, from, &header) {
            return self.links.count_drop(from, to, reason);
        }
        match self.links.send(self.links.now(), from, to, header.packet) {
            Some(PacketOutcome::ArrivesAt(arrives_at)) => {
                self.sequence += 1;
                self.in_flight.push(Reverse(InFlightPacket {
                    arrives_at,
                    sequence: self.sequence,
                    from,
                    to,
                    bytes: bytes.into(),
                }));
            }
            Some(PacketOutcome::Dropped(DropReason::TooLarge)) => {
                let icmp_error = packet::fragmentation_needed(bytes, self.links.max_packet_bytes(from, to));
                if let Some(icmp_error) = icmp_error {
                    self.write_to_device(from, &icmp_error);
                }
            }
            _ => {}
        }
    }

    /// Returns the reason to drop a packet before it reaches its link.
    fn drop_reason(&self, source_cluster: u8, from: u8, header: &packet::PacketHeader) -> Option<DropReason> {
        if source_cluster != from {
            // A cluster may only send from its own addresses.
            Some(DropReason::SpoofedSource)
        } else if !self.public_ports.allows(header) {
            Some(DropReason::ClosedPort)
        } else {
            (self.in_flight.len() >= MAX_IN_FLIGHT).then_some(DropReason::Overrun)
        }
    }

    fn deliver_due(&mut self) {
        let now = self.links.now();
        while self.in_flight.peek().is_some_and(|Reverse(next)| next.arrives_at <= now) {
            let Some(Reverse(packet)) = self.in_flight.pop() else { return };
            if self.links.complete_transit(packet.from, packet.to) {
                let is_delivered = self.write_to_device(packet.to, &packet.bytes);
                self.links.count_delivery(packet.from, packet.to, packet.bytes.len(), is_delivered);
            }
        }
    }

    /// Writes a packet to the device of a cluster; returns false if that fails, as in a namespace that is being
    /// removed.
    fn write_to_device(&self, to: u8, bytes: &[u8]) -> bool {
        let device = self.devices.iter().find(|device| device.cluster_number == to);
        device.is_some_and(|device| device.tun.send(bytes).is_ok())
    }
}
