//! The format of a record: a marker with the version, length and CRC-32 (little-endian), and a protobuf message. After
//! damage, reading goes on at the next marker.

use std::collections::BTreeMap;

use isthmus_mesh::hash::fnv1a;
use prost::Message;

use super::{Resolution, STEPS_PER_SEGMENT};
use crate::state::rates::{Load, Rates};

/// Its last byte is the version of the format.
const MARKER: &[u8] = b"\xffIS1";
/// The size of a record. Beyond it, the services with the fewest requests are left out.
pub const MAX_RECORD_SIZE: usize = 128 << 10;
/// Rates and milliseconds are stored as whole thousandths.
const SCALE: f64 = 1000.0;

/// The values of all services at one step.
#[derive(Clone, Debug)]
pub struct Record {
    /// The name of the file to which it is appended.
    pub segment: String,
    /// What is appended.
    pub bytes: Vec<u8>,
}

#[derive(Message)]
struct Frame {
    #[prost(uint64, tag = "1")]
    step: u64,
    #[prost(string, repeated, tag = "2")]
    clusters: Vec<String>,
    /// The clusters that did not report.
    #[prost(string, repeated, tag = "3")]
    silent: Vec<String>,
    /// True if services with requests are left out.
    #[prost(bool, tag = "4")]
    truncated: bool,
    /// The hash of each row's service. That of the mesh has an empty name.
    #[prost(fixed64, repeated, tag = "5")]
    keys: Vec<u64>,
    #[prost(uint32, repeated, tag = "6")]
    lengths: Vec<u32>,
    /// The encoded rows, so that a reader decodes only one.
    #[prost(bytes, tag = "7")]
    rows: Vec<u8>,
}

#[derive(Message)]
struct Row {
    #[prost(uint64, tag = "1")]
    failed: u64,
    #[prost(uint64, tag = "2")]
    refused: u64,
    /// p50, p90 and p99.
    #[prost(uint64, repeated, tag = "3")]
    latency: Vec<u64>,
    /// Pairs of a cluster's index and the requests that it served.
    #[prost(uint64, repeated, tag = "4")]
    served: Vec<u64>,
}

/// The values of one service at one step.
#[derive(Debug)]
pub(super) struct Point {
    pub(super) all: f32,
    pub(super) failed: f32,
    pub(super) refused: f32,
    pub(super) latency: Vec<f32>,
    pub(super) served: BTreeMap<String, f32>,
    silent: Vec<String>,
}

impl Point {
    pub(super) fn served_by(&self, cluster: &String) -> Option<f32> {
        self.served.get(cluster).copied().or_else(|| (!self.silent.contains(cluster)).then_some(0.0))
    }
}

impl Record {
    /// Encodes the mean of `count` rates, given their sum.
    pub(super) fn new(resolution: Resolution, step: u64, (sum, count): (&Rates, u32), clusters: &[&str]) -> Self {
        let clusters: Vec<String> = clusters.iter().map(|name| (*name).to_owned()).collect();
        let silent = clusters.iter().filter(|name| !sum.pairs.contains_key(*name)).cloned().collect();
        let mut frame = Frame { step, clusters, silent, ..Frame::default() };
        let mut loads: Vec<_> = sum.services.iter().map(|(service, load)| (service.as_str(), load)).collect();
        loads.sort_by(|(_, a), (_, b)| b.rate.all.total_cmp(&a.rate.all));
        // The header and the tags need less than 32 bytes, and a row's key and length 10.
        let mut size = frame.encoded_len() + 32;
        for (service, load) in [("", &sum.total)].into_iter().chain(loads) {
            let row = Row::new(load, count, &frame.clusters).encode_to_vec();
            size += row.len() + 10;
            frame.truncated = size > MAX_RECORD_SIZE;
            if frame.truncated {
                break;
            }
            frame.keys.push(fnv1a(service.bytes()));
            frame.lengths.push(row.len() as u32);
            frame.rows.extend(row);
        }
        let body = frame.encode_to_vec();
        let bytes = [MARKER, &(body.len() as u32).to_le_bytes(), &checksum(&body), &body].concat();
        Self { segment: resolution.segment_name(step / STEPS_PER_SEGMENT), bytes }
    }
}

impl Row {
    fn new(load: &Load, count: u32, clusters: &[String]) -> Self {
        let whole = |value: f64| (value * SCALE).round() as u64;
        let mean = |sum: f64| whole(sum / f64::from(count));
        let served = (0..).zip(clusters).filter_map(|(index, name)| Some([index, mean(*load.served.get(name)?)]));
        Self {
            failed: mean(load.rate.failed),
            refused: mean(load.rate.refused),
            latency: [0.5, 0.9, 0.99]
                .into_iter()
                .filter_map(|quantile| load.rate.quantile(quantile))
                .map(whole)
                .collect(),
            served: served.flatten().collect(),
        }
    }
}

impl Frame {
    fn into_point(self, key: u64) -> Option<Point> {
        let row = match self.keys.iter().position(|known| *known == key) {
            Some(index) => {
                let start: usize = self.lengths.iter().take(index).map(|length| *length as usize).sum();
                Row::decode(self.rows.get(start..)?.get(..*self.lengths.get(index)? as usize)?).ok()?
            }
            None if self.truncated => return None,
            None => Row::default(),
        };
        let value = |whole: u64| (whole as f64 / SCALE) as f32;
        let (served, _) = row.served.as_chunks::<2>();
        let named = |[index, rate]: &[u64; 2]| Some((self.clusters.get(*index as usize)?.clone(), value(*rate)));
        Some(Point {
            all: value(served.iter().fold(row.refused, |sum, [_, rate]| sum.saturating_add(*rate))),
            failed: value(row.failed),
            refused: value(row.refused),
            latency: row.latency.iter().copied().map(value).collect(),
            served: served.iter().filter_map(named).collect(),
            silent: self.silent,
        })
    }
}

/// Returns the points of a service in a segment, with their steps.
pub(super) fn points<'a>(mut segment: &'a [u8], service: &str) -> impl Iterator<Item = (u64, Point)> + use<'a> {
    let key = fnv1a(service.bytes());
    let frames = std::iter::from_fn(move || {
        loop {
            if let Some((frame, rest)) = first_frame(segment) {
                segment = rest;
                return Some(frame);
            }
            segment = segment.get(1..)?;
        }
    });
    frames.filter_map(move |frame| Some((frame.step, frame.into_point(key)?)))
}

fn first_frame(bytes: &[u8]) -> Option<(Frame, &[u8])> {
    let (length, rest) = bytes.strip_prefix(MARKER)?.split_first_chunk()?;
    let (expected, rest) = rest.split_first_chunk()?;
    let (body, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    let is_intact = body.len() <= MAX_RECORD_SIZE && checksum(body) == *expected;
    Some((Frame::decode(is_intact.then_some(body)?).ok()?, rest))
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let mut crc = flate2::Crc::new();
    crc.update(bytes);
    crc.sum().to_le_bytes()
}
