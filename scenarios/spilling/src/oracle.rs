//! The oracle knows the faults and the queues of all pods. It keeps a session in its pod unless that pod hangs, as the mesh must.

use crate::{
    client::{pod_of_session, round_trip},
    pod::Pod,
    situation::Situation,
    traffic::Request,
};

/// Returns the pod for a request. `None`: no pod would answer it in time, so it fails at once and costs no work.
pub(crate) fn choose(situation: &Situation, pods: &[Pod], request: &Request, now: f64) -> Option<usize> {
    let local = (0..pods.len()).filter(|pod| pods[*pod].cluster == request.cluster);
    let of_session = pod_of_session(request.visitor, local).filter(|pod| situation.has_sessions && !pods[*pod].hangs());
    if of_session.is_some() {
        return of_session;
    }
    let work = request.route.work;
    let seconds = |pod: &Pod| if work > 0.0 { pod.backlog(now) + work * pod.slowness() } else { 0.0 };
    let cost = |pod: &Pod| {
        // A near pod with room is better than a far pod with more room.
        let wait = (seconds(pod) - 2.0 * work).max(0.0);
        1000.0 * pod.loss(request) + 10.0 * wait + round_trip(request.cluster, pod.cluster) + seconds(pod) / 1000.0
    };
    let in_time = (0..pods.len()).filter(|pod| seconds(&pods[*pod]) < 0.6 * request.route.deadline);
    in_time.min_by(|one, other| cost(&pods[*one]).total_cmp(&cost(&pods[*other])))
}
