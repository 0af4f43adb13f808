//! Tells inbound connections when services stop using this workload, so that their clients move to other endpoints.

use tokio::sync::watch;

/// The readiness of this workload as an endpoint.
#[derive(Default)]
pub(crate) struct EndpointReadiness(watch::Sender<State>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct State {
    /// How often the workload has become unready.
    withdrawals: u64,
    /// True while the workload is an endpoint of services, and none of them uses it.
    is_unused: bool,
}

impl EndpointReadiness {
    pub(crate) fn update(&self, has_become_unready: bool, is_unused: bool) {
        self.0.send_if_modified(|state| {
            let new = State { withdrawals: state.withdrawals + u64::from(has_become_unready), is_unused };
            std::mem::replace(state, new) != new
        });
    }

    /// Completes when the workload next becomes unready, counted from this call.
    pub(crate) fn next_unready(&self) -> impl Future<Output = ()> {
        let before = self.0.borrow().withdrawals;
        self.until(move |state| state.withdrawals != before)
    }

    /// Completes once no service uses the workload, and at once if none does now.
    pub(crate) fn until_unused(&self) -> impl Future<Output = ()> {
        self.until(|state| state.is_unused)
    }

    async fn until(&self, holds: impl FnMut(&State) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.0.subscribe().wait_for(holds).await;
    }
}
