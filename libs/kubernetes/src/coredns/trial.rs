//! Finds out whether a new block works. A running CoreDNS that refuses a Corefile goes on with the previous Corefile, so
//! nothing seems wrong until its next pod cannot start. Only a query shows whether it has taken the block.

use std::{
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};

use futures_util::future::join_all;

use super::{
    block::Stage,
    files::Files,
    pods::Pods,
    query::{self, Answer},
};

/// How long CoreDNS may lack the zone. The kubelet takes up to 90 s to pass a change on, and `reload` up to 45 s.
const PATIENCE: Duration = Duration::from_secs(240);
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// The most pods of CoreDNS that are asked.
const MAX_ASKED: usize = 8;
const DNS_PORT: u16 = 53;

/// What one look at CoreDNS shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Evidence {
    Serves,
    Crashes,
    LacksZone,
    Inconclusive,
}

/// The trial of one block.
#[derive(Default)]
pub(super) struct Trial {
    lacks_zone_since: Option<Instant>,
}

impl Trial {
    /// Returns the next stage of the block.
    pub(super) fn judge(&mut self, evidence: Evidence, now: Instant) -> Stage {
        let since = self.lacks_zone_since.take().unwrap_or(now);
        match evidence {
            Evidence::Serves => Stage::Confirmed,
            Evidence::Inconclusive => Stage::Trial,
            Evidence::LacksZone if now.duration_since(since) < PATIENCE => {
                self.lacks_zone_since = Some(since);
                Stage::Trial
            }
            Evidence::LacksZone | Evidence::Crashes => Stage::Withdrawn,
        }
    }
}

/// Asks the pods themselves, because a cache on the node may never pass the zone on to them.
pub(super) async fn observe(files: &Files<'_>, pods: &Pods, control: IpAddr) -> Evidence {
    let port = files.port().unwrap_or(DNS_PORT);
    let answers = join_all(pods.addresses().take(MAX_ASKED).map(|pod| ask(SocketAddr::new(pod, port)))).await;
    if answers.contains(&Some(Answer::Record)) {
        return Evidence::Serves;
    }
    if pods.crashing().is_some() {
        return Evidence::Crashes;
    }
    // Control itself fails queries until it knows the other clusters, and a working block passes that failure on.
    let fails_alone = answers.contains(&Some(Answer::Failure))
        && ask(SocketAddr::new(control, DNS_PORT)).await == Some(Answer::Record);
    // Without `reload`, the block has its first chance when a pod starts.
    if files.has_reload() && (fails_alone || answers.contains(&Some(Answer::NoRecord))) {
        Evidence::LacksZone
    } else {
        Evidence::Inconclusive
    }
}

async fn ask(server: SocketAddr) -> Option<Answer> {
    tokio::time::timeout(QUERY_TIMEOUT, query::ask(server, query::VERSION)).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_withdrawn_after_a_crash_or_once_the_zone_has_been_missing_throughout() {
        let mut trial = Trial::default();
        let mut now = Instant::now();
        for (evidence, stage) in [
            (Evidence::LacksZone, Stage::Trial),
            (Evidence::Inconclusive, Stage::Trial),
            (Evidence::LacksZone, Stage::Trial),
            (Evidence::LacksZone, Stage::Withdrawn),
            (Evidence::Crashes, Stage::Withdrawn),
            (Evidence::Serves, Stage::Confirmed),
        ] {
            now += PATIENCE;
            assert_eq!(trial.judge(evidence, now), stage, "{evidence:?}");
        }
    }
}
