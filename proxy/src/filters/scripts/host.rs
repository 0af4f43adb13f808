//! The proxy's side of one run of a script.

use std::{
    cell::{Cell, Ref, RefCell},
    rc::Rc,
    task::{self, Poll},
};

use bytes::Bytes;
use isthmus_http::{Body, Headers, RequestHead, Response, StatusCode, body::Length};
use isthmus_lua::{
    Call, Callback, Change, Ended, Failure, Host, LogLevel, Message, Property, Section, Subject, Wait,
    limits::{Limits, MAX_MEMORY, MAX_TIME},
};
use isthmus_mesh::model::filter::{Action, ScriptLimits};
use serde_json::{Map, Value};
use tokio::time::timeout;

use super::{
    Changes, Selected,
    body::{ScriptBody, Unread},
    call,
    context::Context,
    ending::Ending,
    fields::{self, CONTENT_LENGTH, Refusal},
    head::{Head, parse_status},
    log::Log,
};
use crate::{
    protocol::body::buffered::READ_TIMEOUT,
    telemetry::head::{authority, is_grpc},
    worker::{guard_failures::Effect, script_programs::Compiled},
};

/// Bytes of the fields that a script may write into one message, with 32 for each as in HTTP/2.
const MAX_WRITTEN: usize = 256 << 10;
const FIELD_OVERHEAD: usize = 32;
/// The memory of a script as a multiple of its limit for a body, of which it makes several copies.
const BODY_COPIES: usize = 8;

pub(super) struct ScriptHost {
    context: Rc<Context>,
    script: Rc<Compiled>,
    log: Log,
    filter_context: Option<Rc<Map<String, Value>>>,
    limits: ScriptLimits,
    is_abandoned: Cell<bool>,
    head: RefCell<Head>,
    body: Rc<ScriptBody>,
    written: Cell<usize>,
    /// The names of the headers that the script has changed, while trailers may follow.
    decided_headers: RefCell<Vec<String>>,
    /// The `content-length` before the script changed that.
    original_length: RefCell<Option<Option<Vec<u8>>>>,
    ending: RefCell<Option<Ending>>,
}

impl ScriptHost {
    pub(super) fn new(context: &Rc<Context>, script: &Selected, head: Head, body: Body) -> Rc<Self> {
        Rc::new(Self {
            context: Rc::clone(context),
            script: Rc::clone(&script.program),
            log: Log::new(context, script.filter),
            filter_context: script.filter_context.clone(),
            limits: script.limits,
            is_abandoned: Cell::new(false),
            body: ScriptBody::new(body, head.switches()),
            head: RefCell::new(head),
            written: Cell::new(0),
            decided_headers: RefCell::default(),
            original_length: RefCell::default(),
            ending: RefCell::default(),
        })
    }

    pub(super) fn head(&self) -> Ref<'_, Head> {
        self.head.borrow()
    }

    pub(super) fn poll_streaming(&self, task: &task::Context<'_>) -> Poll<()> {
        self.body.poll_streaming(task)
    }

    pub(super) fn abandon(&self) {
        self.is_abandoned.set(true);
    }

    pub(super) async fn run(self: Rc<Self>, callback: Callback) -> Result<(), Failure> {
        let on_fallback = |failure: &Failure| {
            let reason = format!("{failure}; the last version that has loaded stays in force");
            self.log.failure(failure.label(), &reason, true);
        };
        let programs = self.context.worker.programs();
        let result = programs.run(&self.script, callback, Rc::<Self>::clone(&self), on_fallback).await;
        if self.script.has_fallen_back() {
            self.log.report(Effect::KeepsLastVersion);
        }
        result
    }

    /// Returns true if the rest of the script might have kept the message from its service.
    fn may_guard(&self) -> bool {
        // The metadata that a script sets can decide whether an authorizer is asked.
        let reads_metadata = |action: &Action| matches!(action, Action::Authorize(own) if own.enabled_by.is_some());
        matches!(*self.head(), Head::Request { .. })
            && (self.script.may_guard()
                || self.context.chain.filters.iter().any(|filter| reads_metadata(&filter.action)))
    }

    /// Records how the run has ended. In Envoy the message goes on after an error. Here it does so only if the script cannot
    /// be a guard, because a client could otherwise pass a check by making it fail. No message goes on after an exceeded limit.
    pub(super) fn conclude(&self, result: Result<(), Failure>) -> Result<(), Ending> {
        if let Some(ending) = self.ending.take() {
            return Err(ending);
        }
        let Err(failure) = result else { return Ok(()) };
        let goes_on = matches!(failure, Failure::Error(_)) && !self.may_guard();
        let remedy = match failure {
            Failure::Error(_) if !goes_on => {
                "; correct the script, or use pcall where requests may pass after an error"
            }
            Failure::Time => "; if it is correct, raise the annotation isthmus.dev/scriptTimeLimit of its object",
            Failure::Memory => "; if it is correct, raise the annotation isthmus.dev/scriptBodyLimit of its object",
            _ => "",
        };
        self.log.failure(failure.label(), &format_args!("{failure}{remedy}"), goes_on);
        if goes_on {
            return Ok(());
        }
        self.log.report(Effect::Denies);
        match failure {
            Failure::Overflow => Err(Ending::Refused(StatusCode::SERVICE_UNAVAILABLE, "lua_overflow")),
            _ => Err(Ending::FAILED),
        }
    }

    /// Returns the body after the script has ended, and makes the head fit it.
    pub(super) fn final_body(&self) -> Body {
        let body = self.body.take();
        let mut head = self.head.borrow_mut();
        if self.body.is_replaced() || body.length() != self.body.length() {
            head.describe_body(body.length());
        } else if let Some(original) = self.original_length.take() {
            // The field of a response to HEAD says more than its body does.
            fields::apply(
                head.headers_mut(),
                CONTENT_LENGTH,
                original.as_deref().map_or(Change::Remove, Change::Replace),
            );
        }
        body
    }

    /// Returns a body that passes through the rest of the script. It has the length that the script has left in the head.
    pub(super) fn streamed_body(&self, script: Wait<'static, bool>) -> Result<Body, Ending> {
        if let Some(ending) = self.ending.take() {
            return Err(ending);
        }
        let mut head = self.head.borrow_mut();
        let length = match self.original_length.take() {
            None => self.body.length(),
            Some(_) => {
                let length = head.headers().text_of(CONTENT_LENGTH).parse().map_or(Length::Unknown, Length::Exact);
                head.describe_body(length);
                length
            }
        };
        Ok(self.body.through(length, script, self.log.clone()))
    }

    /// Returns the response. A script that is still running can go on reading its headers.
    pub(super) fn response(&self, body: Body) -> Response {
        let mut head = self.head.borrow_mut();
        let Head::Response { response, .. } = &mut *head else {
            return Response::new(StatusCode::INTERNAL_SERVER_ERROR);
        };
        let headers =
            if self.body.is_streaming() { response.headers.clone() } else { std::mem::take(&mut response.headers) };
        Response { headers, body, reason: response.reason.take(), ..*response }
    }

    pub(super) fn has_replaced_body(&self) -> bool {
        self.body.is_replaced()
    }

    pub(super) fn changes_of(&self, before: &RequestHead) -> Changes {
        let has_other_target = match &*self.head.borrow() {
            Head::Request { head, .. } => {
                head.method != before.method || authority(head) != authority(before) || path(head) != path(before)
            }
            Head::Response { .. } => false,
        };
        Changes { has_other_target, decided_headers: self.decided_headers.take() }
    }

    /// Envoy ends every body of HTTP/1 with an empty chunk, into which scripts write what they have held back. The protocol
    /// between proxies does not tell how an application has framed its response, so all responses but gRPC get that chunk.
    fn ends_with_empty_chunk(&self) -> bool {
        let head = self.head.borrow();
        let is_sized_http2_request = matches!(*head, Head::Request { .. })
            && self.body.length() != Length::Unknown
            && self.context.property(Property::Protocol).is_some_and(|protocol| protocol == "HTTP/2");
        !is_sized_http2_request && !is_grpc(head.headers())
    }

    fn end(&self, ending: Ending) -> Ended {
        self.ending.borrow_mut().get_or_insert(ending);
        Ended
    }

    /// Fails the message, also if the script catches the error. What is invalid often comes from the client, and must not
    /// make the message pass without the rest of the script.
    fn invalid(&self, reason: String) -> String {
        self.log.failure("invalid", &reason, false);
        self.end(Ending::FAILED);
        reason
    }

    fn change_field(&self, section: Section, name: &str, change: Change<'_>) -> Result<(), Refusal> {
        let value = if let Change::Add(value) | Change::Replace(value) = change { value } else { &[] };
        self.written.set(self.written.get().saturating_add(FIELD_OVERHEAD + name.len() + value.len()));
        if self.written.get() > MAX_WRITTEN {
            return Err(Refusal::Invalid(format!("it writes more than {} KiB of headers", MAX_WRITTEN >> 10)));
        }
        if section == Section::Trailers {
            fields::check(name, change)?;
            self.body.trailers.borrow_mut().iter_mut().for_each(|trailers| fields::apply(trailers, name, change));
            return Ok(());
        }
        let mut head = self.head.borrow_mut();
        if name == CONTENT_LENGTH {
            let original = || head.headers().value_of(CONTENT_LENGTH).map(<[u8]>::to_vec);
            self.original_length.borrow_mut().get_or_insert_with(original);
        } else if matches!(*head, Head::Request { .. }) && self.body.length() != Length::Exact(0) {
            self.decided_headers.borrow_mut().push(name.to_owned());
        }
        head.change(name, change)
    }

    fn trailers<T: Default>(&self, read: impl FnOnce(&Headers) -> T) -> T {
        self.body.trailers.borrow().as_ref().map(read).unwrap_or_default()
    }

    async fn read_body(&self) -> Result<bool, Ending> {
        let is_request = matches!(*self.head.borrow(), Head::Request { .. });
        if !is_request {
            return self.body.read_whole(self.limits.body_bytes()).await.map_err(|unread| match unread {
                Unread::TooLarge => self.too_large(StatusCode::INTERNAL_SERVER_ERROR, "response_payload_too_large"),
                Unread::Broken => Ending::Refused(StatusCode::BAD_GATEWAY, "upstream_reset_after_response_started"),
            });
        }
        self.begin_request_body()?;
        match timeout(READ_TIMEOUT, self.body.read_whole(self.limits.body_bytes())).await {
            Ok(Ok(has_body)) => Ok(has_body),
            Ok(Err(Unread::TooLarge)) => {
                Err(self.too_large(StatusCode::PAYLOAD_TOO_LARGE, "request_payload_too_large"))
            }
            Ok(Err(Unread::Broken)) => Err(Ending::Refused(StatusCode::BAD_REQUEST, "downstream_remote_disconnect")),
            Err(_) => Err(Ending::Refused(StatusCode::REQUEST_TIMEOUT, "request_overall_timeout")),
        }
    }

    fn begin_request_body(&self) -> Result<(), Ending> {
        self.refuse_hidden_body()?;
        let is_too_large =
            matches!(self.body.length(), Length::Exact(bytes) if bytes > self.limits.body_bytes() as u64);
        if !self.body.is_complete() && !is_too_large {
            self.head.borrow_mut().ask_for_body();
        }
        Ok(())
    }

    /// An offer of an upgrade that the application ignores would hide a body from the script.
    fn refuse_hidden_body(&self) -> Result<(), Ending> {
        let has_offer = matches!(&*self.head.borrow(), Head::Request { head, .. } if head.is_upgrade);
        if has_offer && self.body.length() != Length::Exact(0) {
            return Err(Ending::Refused(StatusCode::BAD_REQUEST, "http1.body_disallowed"));
        }
        Ok(())
    }

    fn too_large(&self, status: StatusCode, details: &'static str) -> Ending {
        let reason = format!(
            "it asks for a body of more than {} bytes; use bodyChunks(), or raise the annotation \
             isthmus.dev/scriptBodyLimit of its object",
            self.limits.body_bytes()
        );
        self.log.failure("body", &reason, false);
        Ending::Refused(status, details)
    }
}

fn path(head: &RequestHead) -> &[u8] {
    head.target.path_and_query().split(|byte| *byte == b'?').next().unwrap_or_default()
}

impl Host for ScriptHost {
    fn fields(&self, section: Section) -> Vec<(String, Vec<u8>)> {
        match section {
            Section::Headers => self.head.borrow().fields(self.context.scheme),
            Section::Trailers => self.trailers(|trailers| fields::listed(trailers).collect()),
        }
    }

    fn values(&self, section: Section, name: &str) -> Vec<Vec<u8>> {
        match section {
            Section::Headers => self.head.borrow().values(name, self.context.scheme),
            Section::Trailers => self.trailers(|trailers| trailers.values_of(name).map(<[u8]>::to_vec).collect()),
        }
    }

    fn change(&self, section: Section, name: &str, change: Change<'_>) -> Result<(), String> {
        if section == Section::Headers && self.body.is_streaming() {
            return Err("header map can no longer be modified".into());
        }
        match self.change_field(section, name, change) {
            Ok(()) | Err(Refusal::HopByHop) => Ok(()),
            Err(Refusal::Protected) => {
                self.log.protected(name);
                Ok(())
            }
            Err(Refusal::Invalid(reason)) => Err(self.invalid(reason)),
        }
    }

    fn set_reason_phrase(&self, phrase: &[u8]) -> Result<(), String> {
        let mut head = self.head.borrow_mut();
        let Head::Response { response, .. } = &mut *head else {
            return Err("only a response has a reason phrase".into());
        };
        if !fields::is_valid_value(phrase) || phrase.len() > MAX_WRITTEN {
            return Err("the reason phrase has a control character, or is too long".into());
        }
        response.reason = Some(phrase.into());
        Ok(())
    }

    fn buffer_body(&self) -> Wait<'_, Result<bool, Ended>> {
        Box::pin(async { self.read_body().await.map_err(|ending| self.end(ending)) })
    }

    fn next_chunk(&self) -> Wait<'_, Result<bool, Ended>> {
        Box::pin(async {
            self.refuse_hidden_body().map_err(|ending| self.end(ending))?;
            self.body.next_chunk(self.ends_with_empty_chunk()).await.ok_or_else(|| self.end(Ending::FAILED))
        })
    }

    fn is_streaming(&self) -> bool {
        self.body.is_streaming()
    }

    fn has_trailers(&self) -> bool {
        self.body.trailers.borrow().is_some()
    }

    fn buffer(&self) -> Bytes {
        self.body.buffer()
    }

    fn set_buffer(&self, bytes: &[u8]) -> Result<(), String> {
        if self.head.borrow().switches() {
            return Err("a message that switches protocols has no body".into());
        }
        // An object of an earlier request would replace a body that has not been read.
        if !self.body.is_complete() && !self.body.is_streaming() {
            return Err("object used outside of proper scope".into());
        }
        self.body.set_buffer(bytes);
        let mut head = self.head.borrow_mut();
        if !self.body.is_streaming() {
            head.headers_mut().set(CONTENT_LENGTH, bytes.len().to_string().as_bytes());
        }
        Ok(())
    }

    fn respond(&self, response: Message) -> Result<(), String> {
        if matches!(*self.head.borrow(), Head::Response { .. }) {
            return Err("respond not currently supported in the response path".into());
        }
        if self.body.is_streaming() {
            return Err("respond() cannot be called if headers have been continued".into());
        }
        let status = response.value(":status").and_then(parse_status);
        let status = status.ok_or_else(|| self.invalid(":status must be between 200-599".into()))?;
        let headers = fields::of_new_message(&response.fields).map_err(|reason| self.invalid(reason))?;
        self.end(Ending::Answered(status, headers, response.body));
        Ok(())
    }

    fn call(&self, call: Call) -> Result<Option<Wait<'static, Message>>, String> {
        let is_asynchronous = call.is_asynchronous;
        let cluster = call.cluster.clone();
        let calling =
            call::prepare(&self.context, call, self.limits.body_bytes()).map_err(|reason| self.invalid(reason))?;
        let log = self.log.clone();
        let responding = async move {
            calling.await.unwrap_or_else(|error| {
                log.failed_call(&cluster, error.reason());
                error.response()
            })
        };
        if !is_asynchronous {
            return Ok(Some(Box::pin(responding)));
        }
        match self.context.worker.programs().detached_call() {
            Some(permit) => drop(isthmus_http::task::spawn(async move { (responding.await, permit) })),
            None => self.log.failure("call", &"an asynchronous call is dropped, because too many are open", true),
        }
        Ok(None)
    }

    fn property(&self, property: Property) -> Option<String> {
        self.context.property(property)
    }

    fn metadata(&self, filter: Option<&str>) -> Option<Map<String, Value>> {
        self.context.dynamic_metadata(filter)
    }

    fn set_metadata(&self, filter: &str, key: &str, value: Value) -> Result<(), String> {
        self.context.metadata.set(filter, key, value)
    }

    fn filter_context(&self) -> Map<String, Value> {
        self.filter_context.as_deref().cloned().unwrap_or_default()
    }

    fn variable(&self, name: &str) -> Option<String> {
        self.context.variable(name)
    }

    fn log(&self, level: LogLevel, text: &[u8]) {
        self.log.line(level, text);
    }

    fn pause(&self) -> Wait<'_, ()> {
        Box::pin(self.context.worker.programs().wait_for_turn())
    }

    fn limits(&self) -> Limits {
        Limits {
            time: self.limits.time.unwrap_or(MAX_TIME),
            memory: MAX_MEMORY.max(BODY_COPIES * self.limits.body_bytes()),
        }
    }

    fn is_abandoned(&self) -> bool {
        self.is_abandoned.get()
    }

    fn peer_subject(&self) -> Option<Subject> {
        Some(self.context.record.certificate()?.parsed()?.parsed_subject.clone())
    }
}
