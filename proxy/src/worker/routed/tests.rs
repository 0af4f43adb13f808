//! Reviews of open connections, in virtual time.

use std::task::{Context, Poll, Waker};

use isthmus_http::{
    Body,
    body::{Length, Polled, Stream},
};

use super::*;
use crate::{metrics::catalog, worker::connections::ClosedCounts};

const MOVE: Verdict = Verdict::Move(Duration::from_secs(20));

fn placement() -> Placement {
    let service = "shop/db".parse().unwrap();
    let cluster = "east".parse().unwrap();
    Placement { service, cluster, scope: HostScope::ClusterSet, subset: None, port: 5432, is_to_pod: false }
}

fn registry(closed: &Arc<ClosedCounts>) -> Rc<Connections> {
    Connections::new(catalog::TERMINATED.create().unwrap(), Arc::clone(closed))
}

fn review(all: &Connections, second: u64, verdict: Verdict) -> u32 {
    all.review_routed(Duration::from_secs(second), |_, _| verdict).counts.values().map(|count| count.open).sum()
}

#[test]
fn a_connection_counts_after_a_second_and_until_it_ends() {
    let all = registry(&Arc::default());
    let open = all.register_routed(placement(), Arc::default());
    assert_eq!([0, 1].map(|second| review(&all, second, Verdict::Stay)), [0, 1]);
    drop(open);
    assert_eq!(review(&all, 2, Verdict::Stay), 0);
}

#[test]
fn a_running_query_is_awaited_and_a_cancelled_drain_closes_nothing() {
    let closed = Arc::default();
    let all = registry(&closed);
    let open = all.register_routed(placement(), Arc::default());
    open.touch(true);
    for (second, verdict) in [(0, MOVE), (1, MOVE), (10, MOVE), (30, Verdict::Stay), (40, MOVE), (49, MOVE)] {
        review(&all, second, verdict);
        assert!(!open.is_closed(), "{second}");
    }
    review(&all, 60, MOVE);
    assert!(open.is_closed());
    review(&all, 61, MOVE);
    let [report] = &closed.take()[..] else { panic!("not one report") };
    assert_eq!((report.service.as_str(), report.reason.as_str(), report.count), ("shop/db", "moved", 1));
}

#[test]
fn a_silent_stream_to_a_forbidden_cluster_breaks_without_blame_for_its_server() {
    struct Silent;
    impl Stream for Silent {
        fn poll_frame(&mut self, _: &mut Context<'_>) -> Polled {
            Poll::Pending
        }
    }
    let all = registry(&Arc::default());
    let mut body = all.track(Body::from_stream(Length::Unknown, Box::new(Silent)), placement(), Arc::default());
    let mut context = Context::from_waker(Waker::noop());
    assert!(body.poll_frame(&mut context).is_pending());
    review(&all, 0, Verdict::Forbidden);
    let Poll::Ready(Some(Err(error))) = body.poll_frame(&mut context) else { panic!("the stream is not broken") };
    assert!(error.is_caused_by_client());
    assert_eq!(error.typed_cause(), Some(&CloseReason::RuledOut));
}
