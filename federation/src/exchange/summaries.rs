//! The latest summary of each cluster, and the parts in which summaries travel.
//!
//! Most of a summary is the same as in the previous summary, so the parts leave out the bytes that both begin and end with.
//! The signature covers the whole content, and so proves that the receiver has restored it correctly.

use std::{collections::BTreeMap, time::Instant};

use isthmus_base::wall_clock::millis;
use isthmus_wire::{
    MAX_SUMMARY_SIZE,
    federation::{SignedSummary, SummaryPart},
};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::watch;

/// The size of a part. A heartbeat behind one waits 13 ms at 20 Mbit/s, and 0.26 s at 1 Mbit/s.
const PART_SIZE: usize = 32 << 10;
/// The largest summary with its names and signature.
const MAX_ENCODED_SIZE: usize = MAX_SUMMARY_SIZE + 1024;

/// The summary of each cluster, with the time of its arrival.
type Latest = BTreeMap<String, (SignedSummary, Instant)>;

/// The summaries that a member has.
#[derive(Default)]
pub struct Summaries {
    latest: watch::Sender<Latest>,
    /// Announces each summary of the local cluster.
    pub(crate) published: watch::Sender<()>,
    /// The parts that have arrived so far, by the member that sends them.
    incoming: Mutex<BTreeMap<String, Vec<u8>>>,
}

impl Summaries {
    /// Stores a verified summary that the member of `from` delivered. A relayed one needs a higher version. One from its
    /// own cluster always counts, because the clock there may have been set back.
    pub fn insert(&self, from: &str, summary: SignedSummary) {
        self.latest.send_if_modified(|latest| {
            let is_newer = latest.get(&summary.cluster).is_none_or(|(known, _)| known.version < summary.version);
            let counts = is_newer || from == summary.cluster;
            if counts {
                latest.insert(summary.cluster.clone(), (summary, Instant::now()));
            }
            counts
        });
    }

    /// Forgets the clusters that are no members any more.
    pub(crate) fn retain(&self, is_member: impl Fn(&str) -> bool) {
        self.incoming.lock().retain(|cluster, _| is_member(cluster));
        self.latest.send_if_modified(|latest| {
            latest.retain(|cluster, _| is_member(cluster));
            false
        });
    }

    /// Adds a part, and returns the summary if it is complete. A gap or too many bytes discard the summary.
    pub fn assemble(&self, from: &str, part: &SummaryPart) -> Option<SignedSummary> {
        let mut incoming = self.incoming.lock();
        let mut bytes = incoming.remove(from).filter(|_| part.offset > 0).unwrap_or_default();
        if part.offset != bytes.len() as u64 || bytes.len() + part.data.len() > MAX_ENCODED_SIZE {
            return None;
        }
        bytes.extend_from_slice(&part.data);
        if part.last {
            return self.restore(SignedSummary::decode(bytes.as_slice()).ok()?, part);
        }
        incoming.insert(from.to_owned(), bytes);
        None
    }

    /// Adds the bytes that the sender has left out.
    fn restore(&self, summary: SignedSummary, part: &SummaryPart) -> Option<SignedSummary> {
        let latest = self.latest.borrow();
        let previous: &[u8] = latest.get(&summary.cluster).map_or(&[], |(known, _)| known.content.as_ref());
        let (prefix, rest) = previous.split_at_checked(usize::try_from(part.same_prefix).ok()?)?;
        let suffix = rest.get(rest.len().checked_sub(usize::try_from(part.same_suffix).ok()?)?..)?;
        let content = [prefix, summary.content.as_ref(), suffix].concat().into();
        Some(SignedSummary { content, ..summary })
    }

    /// Returns a reader that begins with the current summaries.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader { latest: self.latest.subscribe(), returned: BTreeMap::new() }
    }
}

/// Follows the summaries. A slow reader skips versions, and gets those of all clusters in turn.
pub struct Reader {
    latest: watch::Receiver<Latest>,
    /// When each cluster had its turn, and with which version.
    returned: BTreeMap<String, (Instant, u64)>,
}

impl Reader {
    /// Waits for a new summary of a wanted cluster. Returns `None` when the member has stopped.
    pub async fn next(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<SignedSummary> {
        loop {
            if let Some(summary) = self.take(&is_wanted) {
                return Some(summary);
            }
            self.latest.changed().await.ok()?;
        }
    }

    /// Returns a new summary of a wanted cluster, if there is one.
    pub(crate) fn take(&mut self, is_wanted: impl Fn(&str) -> bool) -> Option<SignedSummary> {
        let latest = self.latest.borrow_and_update();
        let turn = |summary: &SignedSummary| self.returned.get(&summary.cluster).copied();
        let is_new = |summary: &SignedSummary| turn(summary).is_none_or(|(_, version)| version != summary.version);
        let new = latest.values().filter(|(summary, _)| is_wanted(&summary.cluster) && is_new(summary));
        let (summary, arrived) = new.min_by_key(|(summary, _)| turn(summary))?;
        self.returned.insert(summary.cluster.clone(), (Instant::now(), summary.version));
        Some(SignedSummary { age_ms: summary.age_ms.saturating_add(millis(arrived.elapsed())), ..summary.clone() })
    }
}

/// Divides a summary into parts, for a receiver that has confirmed the content `previous`.
#[must_use]
pub fn parts(summary: &SignedSummary, previous: &[u8]) -> Vec<SummaryPart> {
    let content = &summary.content;
    let prefix = content.iter().zip(previous).take_while(|(new, old)| new == old).count();
    let from_end = content.iter().rev().zip(previous.iter().rev()).take(content.len().min(previous.len()) - prefix);
    let suffix = from_end.take_while(|(new, old)| new == old).count();
    let changed = SignedSummary { content: content.slice(prefix..content.len() - suffix), ..summary.clone() };
    let bytes = changed.encode_to_vec();
    let part = |(index, data): (usize, &[u8])| SummaryPart {
        offset: (index * PART_SIZE) as u64,
        data: data.to_vec(),
        last: index * PART_SIZE + data.len() == bytes.len(),
        wants_receipt: true,
        same_prefix: prefix as u64,
        same_suffix: suffix as u64,
    };
    bytes.chunks(PART_SIZE).enumerate().map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary(cluster: &str, version: u64, size: usize) -> SignedSummary {
        SignedSummary { cluster: cluster.into(), version, content: vec![7; size].into(), ..SignedSummary::default() }
    }

    #[test]
    fn only_complete_summaries_within_the_limit_are_assembled() {
        let summaries = Summaries::default();
        let assemble = |parts: &[SummaryPart]| parts.iter().find_map(|part| summaries.assemble("west", part));
        let parts = |summary: &SignedSummary| parts(summary, &[]);
        let largest = summary("west", 1, MAX_SUMMARY_SIZE);
        assert_eq!(assemble(&parts(&largest)[..2]), None);
        assert_eq!(assemble(&parts(&largest)), Some(largest.clone()), "it replaces the interrupted one");
        assert_eq!(assemble(&parts(&largest)[1..]), None);
        assert_eq!(assemble(&parts(&summary("west", 1, 2 * MAX_SUMMARY_SIZE))), None);
    }

    #[test]
    fn only_the_bytes_that_differ_are_sent_and_nothing_is_restored_without_the_others() {
        let with = |text: &'static str| SignedSummary { content: text.into(), ..summary("west", 1, 0) };
        let summaries = Summaries::default();
        summaries.insert("west", with("aabaa"));
        for (next, sent) in [("aabaa", ""), ("aaxyaa", "xy"), ("aaa", ""), ("aabaabaa", "baa"), ("x", "x"), ("", "")] {
            let part = parts(&with(next), b"aabaa").remove(0);
            assert_eq!(SignedSummary::decode(part.data.as_slice()).unwrap(), with(sent));
            assert_eq!(summaries.assemble("west", &part), Some(with(next)));
            assert_eq!(Summaries::default().assemble("west", &part).is_some(), next == sent);
            assert_eq!(summaries.assemble("west", &SummaryPart { same_suffix: u64::MAX, ..part }), None);
        }
    }

    #[test]
    fn a_reader_gets_the_latest_of_each_cluster_in_turn_and_a_relay_cannot_go_back() {
        let summaries = Summaries::default();
        let mut reader = summaries.reader();
        let mut next = || reader.take(|_| true).map(|summary| summary.version);
        for (cluster, version) in [("east", 1), ("east", 2), ("west", 10)] {
            summaries.insert("relay", summary(cluster, version, 1));
        }
        assert_eq!(next(), Some(2));
        summaries.insert("east", summary("east", 3, 1));
        assert_eq!([next(), next(), next()], [Some(10), Some(3), None]);
        summaries.insert("relay", summary("west", 9, 1));
        assert_eq!(next(), None);
        summaries.insert("west", summary("west", 9, 1));
        assert_eq!(next(), Some(9), "its clock was set back");
    }
}
