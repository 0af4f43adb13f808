//! Makes a streamed response an open connection. The bytes of a WebSocket are such a response too.

use std::{
    rc::Rc,
    sync::Arc,
    task::{Context, Poll},
};

use isthmus_http::{
    Body, BodyError,
    body::{Polled, Stream},
};

use super::{Placement, RoutedConnection};
use crate::{
    upstream::endpoint_stats::EndpointStats,
    worker::connections::{Connections, Waiter},
};

/// A body that ends within this many frames and never waits is not registered, as most unary gRPC responses.
const FREE_FRAMES: u8 = 4;

impl Connections {
    /// Returns a body that counts as an open connection, and breaks when that is closed.
    pub(crate) fn track(self: &Rc<Self>, body: Body, placement: Placement, endpoint: Arc<EndpointStats>) -> Body {
        let unregistered = Some((Rc::clone(self), placement, endpoint));
        body.map_stream(|stream| Box::new(Tracked { stream, unregistered, frames: 0, open: None }))
    }
}

struct Tracked {
    stream: Box<dyn Stream>,
    unregistered: Option<(Rc<Connections>, Placement, Arc<EndpointStats>)>,
    frames: u8,
    open: Option<RoutedConnection>,
}

impl Stream for Tracked {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let polled = self.stream.poll_frame(context);
        self.frames = self.frames.saturating_add(1);
        let may_be_long = polled.is_pending() || self.frames > FREE_FRAMES;
        if let Some((all, placement, endpoint)) = self.unregistered.take_if(|_| may_be_long) {
            self.open = Some(all.register_routed(placement, endpoint));
        }
        let Some(open) = &self.open else { return polled };
        if let Poll::Ready(reason) = open.poll_closed(Waiter::Owner, context) {
            return Poll::Ready(Some(Err(BodyError::abandoned_for(reason))));
        }
        if polled.is_ready() {
            open.touch(false);
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.stream.is_ended()
    }
}
