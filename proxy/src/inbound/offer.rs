//! Receives an offer, and gives its client a receipt once too much of the body has been read to decline it.

use std::{
    cell::Cell,
    rc::Rc,
    task::{Context, Poll},
};

use isthmus_http::{
    Body, Exchange, Request,
    body::{Frame, Polled, Stream},
};
use isthmus_mesh::request::{offer::Offer, remarks::Remarks};

use super::Caller;
use crate::protocol::{
    body::replay::{ALWAYS_KEPT, may_be_long},
    mesh_headers::OFFER,
};

/// An offer on its way through the security checks, which may read its body.
pub(super) struct ReceivedOffer {
    pub(super) offer: Offer,
    pub(super) remarks: Remarks,
    /// `None`: the body is too short for a receipt.
    has_receipt: Option<Rc<Cell<bool>>>,
}

impl ReceivedOffer {
    /// Removes the mark of an offer. It counts only from a proxy that will understand a decline.
    pub(super) fn take(request: &mut Request, caller: &Caller) -> Option<Self> {
        let text = request.head.headers.value_of(OFFER)?;
        let offer = Offer::parse(text);
        let remarks = Remarks::parse(text);
        Rc::make_mut(&mut request.head).headers.remove(OFFER);
        if !caller.peer.knows_offers {
            return None;
        }
        let has_receipt = may_be_long(&request.body).then(Rc::default);
        if let Some(has_receipt) = has_receipt.clone() {
            let exchange = request.exchange.clone();
            let body = std::mem::replace(&mut request.body, Body::empty());
            request.body = body.map_stream(|stream| Box::new(OfferedBody { stream, bytes: 0, exchange, has_receipt }));
        }
        Some(Self { offer, remarks, has_receipt })
    }

    /// Returns false once the client has been told that it may drop the body.
    pub(super) fn is_open(&self) -> bool {
        self.has_receipt.as_ref().is_none_or(|has_receipt| !has_receipt.get())
    }

    /// Returns true if the first choice of the request has allowed it, and the request can still go back there.
    pub(super) fn can_go_back(&self) -> bool {
        self.offer.first_choice.is_some() && self.is_open()
    }
}

struct OfferedBody {
    stream: Box<dyn Stream>,
    bytes: usize,
    exchange: Exchange,
    has_receipt: Rc<Cell<bool>>,
}

impl Stream for OfferedBody {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.stream.poll_frame(context);
        if let Poll::Ready(Some(Ok(Frame::Data(data)))) = &polled {
            self.bytes = self.bytes.saturating_add(data.len());
            if self.bytes > ALWAYS_KEPT && !self.has_receipt.replace(true) {
                self.exchange.send_receipt();
            }
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}
