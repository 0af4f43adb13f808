//! Lets scripts run between the checks of a request, and judges the request again if they have changed what it asks for.

use std::{rc::Rc, sync::Arc};

use futures_util::future::LocalBoxFuture;
use isthmus_http::{Request, RequestHead, Target};
use isthmus_mesh::request::{authorization::Claims, filter::Phase};

use super::denial::Denial;
use crate::{protocol::headers::set_authority, telemetry::head::authority};

/// What runs between the checks.
pub(crate) trait Extensions {
    /// Runs all that is due up to a phase. `claims` are those of the token that is the request's identity.
    fn run_until<'a>(
        &'a mut self,
        phase: Phase,
        claims: Option<Arc<Claims>>,
        request: &'a mut Request,
    ) -> LocalBoxFuture<'a, Result<(), Box<Denial>>>;
}

/// Gives a head that the checks have seen the method, host and path of another. It keeps its query, which may have the token.
pub(super) fn retarget(head: &mut Rc<RequestHead>, changed: &RequestHead) {
    let head = Rc::make_mut(head);
    let (path, _) = split_query(changed.target.path_and_query());
    let (_, query) = split_query(head.target.path_and_query());
    head.target = Target::new(&[path, query].concat());
    head.method = changed.method.clone();
    set_authority(head, authority(changed));
}

fn split_query(target: &[u8]) -> (&[u8], &[u8]) {
    target.split_at(target.iter().position(|byte| *byte == b'?').unwrap_or(target.len()))
}
