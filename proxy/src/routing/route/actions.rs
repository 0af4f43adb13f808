//! What a route does besides forwarding: faults, answers of its own, and changes of request and response.

use std::{rc::Rc, time::Duration};

use isthmus_http::{Request, RequestHead, Response, StatusCode, Target};
use isthmus_mesh::{
    model::AbortStatus,
    request::{response_flag::ResponseFlag, route::is_sampled},
};

use super::{SelectedRoute, mirror};
use crate::{
    protocol::{
        headers::{self, HeadText},
        local_reply::{final_status, local_reply},
    },
    routing::forward::Outcome,
    telemetry::{Record, head::authority},
};

/// The text of an injected failure. It is Envoy's, because scripts look for it.
const ABORT_TEXT: &[u8] = b"fault filter abort";

impl SelectedRoute<'_> {
    /// Returns the delay that is injected into this request.
    pub(super) fn delay(&self) -> Option<Duration> {
        let delay = self.actions()?.delay.as_ref()?;
        is_sampled(delay.percent, fastrand::u32(..)).then_some(delay.duration)
    }

    /// Returns the route's own answer to a request. `None` means that the request is forwarded.
    pub(super) fn answer(&self, head: &RequestHead) -> Option<Outcome> {
        let actions = self.actions()?;
        let (matched, _) = self.matched?;
        if let Some(abort) = actions.abort.as_ref().filter(|abort| is_sampled(abort.percent, fastrand::u32(..))) {
            let response = match abort.status {
                AbortStatus::Http(status) => local_reply(head, status, None, ABORT_TEXT),
                AbortStatus::Grpc(status) => local_reply(head, 200, Some(status), ABORT_TEXT),
            };
            return Some(Outcome::local(response, Some(ResponseFlag::FaultInjected)));
        }
        let response = if self.cors.is_answered {
            Response::new(StatusCode::OK)
        } else if let Some(redirect) = &actions.redirect {
            let text = HeadText::new(head);
            let location = matched.location(&text.at(self.worker, self.routing.scheme, self.routing.port))?;
            let mut response = Response::new(final_status(redirect.status));
            response.headers.append("location", location.replace(char::is_control, "").as_bytes());
            response
        } else {
            let direct = actions.direct_response.as_ref()?;
            local_reply(head, direct.status, None, &direct.body)
        };
        Some(Outcome::local(response, None))
    }

    /// Changes the headers, path and authority of a request, and sends its copies.
    pub(super) fn change_request(&self, request: &mut Request, record: &Record) {
        for (changes, formats) in self.header_changes() {
            headers::change_request(Rc::make_mut(&mut request.head), &changes.request, formats, record);
        }
        let Some(actions) = self.actions() else { return };
        let Some((matched, _)) = self.matched else { return };
        let head = Rc::make_mut(&mut request.head);
        let target =
            matched.rewritten_target(&HeadText::new(head).at(self.worker, self.routing.scheme, self.routing.port));
        if let Some(target) = target {
            // The new target is only a path, so an authority in the old target has to move to its header first.
            headers::set_authority(head, &String::from(authority(head)));
            head.headers.set("x-envoy-original-path", head.target.path_and_query());
            head.target = Target::new(target.as_bytes());
        }
        if let Some(authority) = &actions.rewrite_authority {
            headers::set_authority(head, authority);
            record.details.has_rewritten_authority.set(true);
        }
        for mirror in actions.mirrors.iter().filter(|mirror| is_sampled(mirror.percent, fastrand::u32(..))) {
            mirror::send(self.worker, mirror, self.called, self.routing.port, request);
        }
    }

    /// Changes the response, whoever made it.
    pub(crate) fn change_response(&self, response: &mut Response, record: &mut Record) {
        // An invalid destination names the status of its requests. A gRPC call keeps its status, because its error is
        // in the headers.
        if let Some(error) = self.to.and_then(|to| to.error.as_ref())
            && record.flag == Some(ResponseFlag::NoClusterFound)
            && record.protocol != "grpc"
        {
            response.status = final_status(error.status);
            record.code = error.status;
        }
        for (changes, formats) in self.header_changes() {
            headers::change_response(response, &changes.response, formats, record);
        }
        for (name, value) in &self.cors.headers {
            response.headers.set(name, value.replace(char::is_control, "").as_bytes());
        }
    }
}
