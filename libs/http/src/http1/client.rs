//! Sends a request to an HTTP/1.1 server, and reads its response.

use std::{
    cell::{Cell, RefCell},
    io,
    rc::Rc,
    task::{Context, Poll, ready},
    time::Duration,
};

use http::{Method, StatusCode};

use super::{
    connection::Buffered,
    encode::{BodyWriter, Framing, WriteError, write_request},
    head::{ReceivedResponse, read_response},
    pool::{Connection, NextHop},
    section::EndFinder,
    stray::{self, Start},
};
use crate::{
    Body, Delivery, Exchange, RequestHead, Response, SendError,
    body::{Length, Polled, Stream},
    exchange::Interim,
    reason::describe,
};

/// A request of at most this size leaves in one piece. A server that closes without having read it has read nothing.
const SMALL_REQUEST: u64 = 16 * 1024;
/// How much later than the end of a connection the reset may arrive that says why, in milliseconds.
const RESET_DELAY: u32 = 20;

impl<P: 'static> Connection<P> {
    /// Sends a request with additional fields, and waits for the head of the response.
    ///
    /// # Errors
    /// The error tells whether the request can be sent again.
    pub async fn send(
        self,
        head: &RequestHead,
        additional: &[(&str, &[u8])],
        body: Body,
        exchange: &Exchange,
    ) -> Result<Response, SendError> {
        let framing = write_request(self.buffered.borrow_mut().output(), head, &body, additional);
        let size = match framing {
            Framing::Length(length) => length.saturating_add(self.buffered.borrow_mut().output().len() as u64),
            _ => u64::MAX,
        };
        let is_to_server = self.next_hop == NextHop::Server;
        let mut sending = Sending {
            connection: &self.buffered,
            upload: Upload { writer: BodyWriter::new(framing), body },
            method: &head.method,
            exchange,
            end: EndFinder::default(),
            upload_result: None,
            is_half_closed: false,
            is_to_server,
            may_meet_stray_bytes: is_to_server && self.is_reused(),
            skipped: 0,
        };
        let received = std::future::poll_fn(|context| sending.poll(context)).await;
        let Sending { upload, upload_result, is_half_closed, skipped, .. } = sending;
        if skipped > 0 {
            self.note_stray_bytes();
        }
        let received = match received {
            Ok(received) => received,
            Err(NoResponse::Fatal(error)) => return Err(error),
            Err(NoResponse::Closed(error)) => {
                let write_error = upload_result.and_then(Result::err);
                let failed = self.explain_close(error, write_error, size).await;
                return Err(SendError { client_left: exchange.is_half_closed(), ..failed });
            }
        };
        let is_uploaded = matches!(upload_result, Some(Ok(())));
        let is_switched = Response::switches(received.status, &head.method);
        if is_switched {
            self.buffered.borrow_mut().begin_until_close();
        }
        let remaining = match (is_switched, is_uploaded, upload_result) {
            (true, ..) => Some(Upload { writer: BodyWriter::new(Framing::UntilClose), body: upload.body }),
            (_, false, None) => Some(upload),
            _ => None,
        };
        let is_last = !received.persists && !is_uploaded;
        let is_uploaded = Rc::new(Cell::new(is_uploaded && !is_switched));
        if let Some(upload) = remaining {
            upload.go_on(Rc::clone(&self.buffered), Rc::clone(&is_uploaded), is_switched);
        }
        self.buffered.borrow_mut().body = received.body;
        let exchange = (!is_half_closed).then(|| exchange.clone());
        let length = self.buffered.borrow().body.exact_length();
        let stream = ResponseBody {
            connection: Some(self),
            persists: received.persists,
            body_may_follow: received.body_may_follow,
            owes_acknowledgement: is_to_server,
            is_uploaded,
            exchange,
        };
        let ReceivedResponse { status, reason, headers, .. } = received;
        let body = if length == Some(0) {
            stream.finish();
            Body::empty()
        } else {
            Body::from_stream(length.map_or(Length::Unknown, Length::Exact), Box::new(stream))
        };
        Ok(Response { status, reason, headers, body, is_last, reset: None })
    }

    /// Returns the error of a request of `size` bytes whose connection has ended before the response.
    async fn explain_close(
        &self,
        read_error: Option<io::Error>,
        write_error: Option<io::Error>,
        size: u64,
    ) -> SendError {
        if self.expects_orderly_close && read_error.is_none() && self.buffered.borrow().input.is_empty() {
            return SendError::never("the connection was closed before the request arrived");
        }
        let mut failed = SendError::possible(match write_error.as_ref().or(read_error.as_ref()) {
            Some(error) => describe(error),
            None => "the connection was closed before the response".to_owned(),
        });
        let is_reset = write_error.is_some() || read_error.is_some_and(|error| is_reset(&error));
        self.note_close();
        let can_tell = self.is_reused() && self.next_hop != NextHop::Relayed && size <= SMALL_REQUEST;
        if can_tell && (is_reset || self.is_reset_soon().await) {
            failed.delivery = Delivery::Never;
        }
        failed
    }

    /// Returns true if the server's system says that the request arrived after the server had closed the connection.
    async fn is_reset_soon(&self) -> bool {
        for _ in 0..RESET_DELAY {
            if self.buffered.borrow().take_error().is_some() {
                return true;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        false
    }
}

fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

enum NoResponse {
    /// The connection has ended, with an error or without one.
    Closed(Option<io::Error>),
    Fatal(SendError),
}

/// A request that is being sent while its response may arrive already.
struct Sending<'a> {
    connection: &'a RefCell<Buffered>,
    upload: Upload,
    method: &'a Method,
    exchange: &'a Exchange,
    end: EndFinder,
    /// `None`: the upload goes on. If it failed, the response may have arrived before.
    upload_result: Option<io::Result<()>>,
    is_half_closed: bool,
    is_to_server: bool,
    /// True while the input may begin with what the server has written after its previous response.
    may_meet_stray_bytes: bool,
    /// The number of such bytes so far.
    skipped: usize,
}

impl Sending<'_> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<ReceivedResponse, NoResponse>> {
        if self.upload_result.is_none() {
            let upload = &mut self.upload;
            match upload.writer.poll_write(context, self.connection, &mut upload.body) {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => self.upload_result = Some(Ok(())),
                Poll::Ready(Err(WriteError::Connection(error))) => self.upload_result = Some(Err(error)),
                Poll::Ready(Err(WriteError::Body(error))) => {
                    self.connection.borrow_mut().reset();
                    let error = SendError::possible(format!("the body of the request failed: {error}"));
                    return Poll::Ready(Err(NoResponse::Fatal(SendError { client_left: true, ..error })));
                }
            }
        }
        let mut connection = self.connection.borrow_mut();
        if self.upload_result.is_some() && !self.is_half_closed && self.exchange.poll_half_closed(context).is_ready() {
            self.is_half_closed = connection.poll_shutdown(context).is_ready();
        }
        loop {
            let received = self.next_head(&mut connection).map_err(NoResponse::Fatal)?;
            match received {
                Some(interim) if is_interim(interim.status) => {
                    self.exchange.receive_interim(Interim { status: interim.status, headers: interim.headers });
                    if self.is_to_server {
                        connection.acknowledge();
                    }
                }
                Some(response) => return Poll::Ready(Ok(response)),
                None => {
                    let has_part = !connection.input.is_empty() || self.skipped > 0;
                    let filled = connection.poll_fill(context);
                    if filled.is_pending() && has_part && self.is_to_server {
                        connection.acknowledge();
                    }
                    match ready!(filled) {
                        Ok(0) => return Poll::Ready(Err(NoResponse::Closed(None))),
                        Ok(_) => {}
                        Err(error) => return Poll::Ready(Err(NoResponse::Closed(Some(error)))),
                    }
                }
            }
        }
    }

    /// Takes the head of a response off the input. `None`: more bytes are needed.
    fn next_head(&mut self, connection: &mut Buffered) -> Result<Option<ReceivedResponse>, SendError> {
        while self.may_meet_stray_bytes {
            match stray::classify(&mut connection.input) {
                Start::Undecided => return Ok(None),
                Start::Response => self.may_meet_stray_bytes = false,
                Start::Stray => {
                    self.skipped += stray::skip(&mut connection.input);
                    // Stray bytes may contain what looks like a response, so another connection is the safer way. A
                    // request with any other method has been processed, and only this connection has its response.
                    if self.method.is_safe() {
                        return Err(SendError::never("the server has written more than its previous response"));
                    }
                    if self.skipped > stray::MAX_SKIPPED {
                        return Err(SendError::possible("the response is invalid: it has no status line"));
                    }
                }
            }
        }
        read_response(&mut connection.input, &mut self.end, self.method)
            .map_err(|error| SendError::possible(format!("the response is invalid: {}", error.detail)))
    }
}

fn is_interim(status: StatusCode) -> bool {
    status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS
}

/// The body of a request on its way to the server.
struct Upload {
    writer: BodyWriter,
    body: Body,
}

impl Upload {
    /// Goes on after the head of the response has arrived.
    fn go_on(mut self, connection: Rc<RefCell<Buffered>>, is_done: Rc<Cell<bool>>, is_switched: bool) {
        crate::task::spawn(async move {
            let written = std::future::poll_fn(|context| {
                self.writer.poll_write(context, &connection, &mut self.body).map_err(|error| match error {
                    WriteError::Body(_) => connection.borrow_mut().reset(),
                    WriteError::Connection(_) => {}
                })
            });
            if written.await.is_ok() {
                is_done.set(!is_switched);
                if is_switched {
                    let _ = std::future::poll_fn(|context| connection.borrow_mut().poll_shutdown(context)).await;
                }
            }
        });
    }
}

/// The body of a response. With its end the connection is free for the next request.
struct ResponseBody<P: 'static> {
    connection: Option<Connection<P>>,
    persists: bool,
    body_may_follow: bool,
    /// True until the server has been told that the first part of the response has arrived.
    owes_acknowledgement: bool,
    is_uploaded: Rc<Cell<bool>>,
    /// `None` once the connection is half closed.
    exchange: Option<Exchange>,
}

impl<P: 'static> ResponseBody<P> {
    fn finish(mut self) {
        self.release();
    }

    /// Returns the connection to its pool if it can be used again. Otherwise it closes when the upload ends.
    fn release(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        let Some(exchange) = self.exchange.as_ref().filter(|exchange| !exchange.is_half_closed()) else { return };
        let is_clean = connection.buffered.borrow().input.is_empty();
        if self.persists && self.is_uploaded.get() && is_clean {
            connection.release(exchange, self.body_may_follow);
        }
    }
}

impl<P> Stream for ResponseBody<P> {
    fn poll_frame(&mut self, context: &mut Context<'_>) -> Polled {
        let Some(connection) = &self.connection else { return Poll::Ready(None) };
        let mut buffered = connection.buffered.borrow_mut();
        // Only a failed upload closes the connection on this side.
        let is_upload_broken = !buffered.is_open();
        let mut polled = buffered.poll_body(context);
        if polled.is_pending() && std::mem::take(&mut self.owes_acknowledgement) {
            buffered.acknowledge();
        }
        if let Poll::Ready(Some(Err(error))) = &mut polled {
            error.client_left = is_upload_broken || self.exchange.as_ref().is_none_or(Exchange::is_half_closed);
        }
        if polled.is_pending()
            && self.is_uploaded.get()
            && let Some(exchange) = &self.exchange
            && exchange.poll_half_closed(context).is_ready()
            && buffered.poll_shutdown(context).is_ready()
        {
            self.exchange = None;
        }
        let is_complete = buffered.body.is_complete();
        drop(buffered);
        if is_complete {
            self.release();
        }
        polled
    }

    fn is_ended(&self) -> bool {
        self.connection.is_none()
    }
}

impl<P> Drop for ResponseBody<P> {
    fn drop(&mut self) {
        // Nobody reads the rest, so the server must not go on.
        if let Some(connection) = &self.connection {
            let mut buffered = connection.buffered.borrow_mut();
            // The server of a body that ends with the connection would take a close for its delivery.
            if buffered.body.is_until_close() { buffered.reset() } else { buffered.close() }
        }
    }
}
