//! Sends copies of requests. A copy neither delays nor fails its original, and its response is dropped.

use std::{collections::BTreeMap, pin::pin, rc::Rc, sync::Arc, time::Duration};

use isthmus_http::{
    Exchange, Request,
    memory::{self, BudgetId},
};
use isthmus_mesh::{model::Mirror, request::route::shadow_authority};
use parking_lot::Mutex;

use crate::{
    protocol::{
        body::{deadline::Timer, tee::tee, upload::Upload},
        headers::set_authority,
    },
    routing::{
        forward::{HopRecorder, Target, forward},
        route::destination::{Called, Destination},
    },
    telemetry::head::authority,
    worker::Worker,
};

/// Limit for the response to a copy, and for each pause of its upload. A silent client must not keep a copy open.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The copies that a sidecar, or one pod of the node proxy, may have open. Further requests are not copied.
const MAX_OPEN_COPIES: usize = 256;

static OPEN_COPIES: Mutex<BTreeMap<Option<BudgetId>, usize>> = Mutex::new(BTreeMap::new());

/// Counts an open copy until it is dropped.
struct Permit(Option<BudgetId>);

impl Permit {
    fn acquire() -> Option<Self> {
        let pod = memory::current_id();
        let mut all = OPEN_COPIES.lock();
        let open = all.entry(pod).or_default();
        (*open < MAX_OPEN_COPIES).then(|| {
            *open += 1;
            Self(pod)
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut all = OPEN_COPIES.lock();
        match all.get_mut(&self.0) {
            Some(open) if *open > 1 => *open -= 1,
            _ => {
                all.remove(&self.0);
            }
        }
    }
}

/// Starts to send a copy of a request, unless that may switch protocols.
pub(super) fn send(worker: &Rc<Worker>, mirror: &Mirror, called: Option<Called<'_>>, port: u16, request: &mut Request) {
    if request.head.may_switch() {
        return;
    }
    let Some(permit) = Permit::acquire() else { return };
    let mut head = Rc::clone(&request.head);
    if mirror.shadow_suffix {
        set_authority(Rc::make_mut(&mut head), &shadow_authority(authority(&request.head)));
    }
    let mut body = tee(&mut request.body);
    let mut timer = Timer::idle(TIMEOUT, Upload::follow(&mut body));
    let copy = Request { head, body, exchange: Exchange::default() };
    let worker = Rc::clone(worker);
    let to = mirror.destination.clone();
    // The copy may outlive the request, so its task owns all that it needs.
    let called = called.map(|called| (Arc::clone(called.state), called.scope));
    let sending = Box::pin(async move {
        let called = called.as_ref().map(|(state, scope)| Called { state, scope: *scope });
        let Ok(destination) = Destination::resolve(&worker, &to, called, port) else { return };
        // Only the original has passed policies, which were those of the called host.
        if destination.guarded.is_some() && !called.is_some_and(|called| called.state.has_host_policies()) {
            return;
        }
        let hops = HopRecorder::default();
        let mut outcome = forward(&worker, &Target { is_mirror: true, ..destination.target(&hops) }, copy).await;
        // A response that is read to its end leaves its connection usable.
        while let Ok(response) = &mut outcome.response
            && let Some(Ok(_)) = std::future::poll_fn(|context| response.body.poll_frame(context)).await
        {}
        drop(permit);
    });
    isthmus_http::task::spawn(async move { timer.limit(pin!(sending)).await });
}
