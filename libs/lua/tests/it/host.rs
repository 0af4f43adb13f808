//! A host for a request without a body, and a way to drive runs without a runtime.

use std::{
    cell::{Cell, RefCell},
    future::{poll_fn, ready},
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

use bytes::Bytes;
use isthmus_lua::{
    Call, Callback, Change, Ended, Engine, Failure, Host, LogLevel, Message, Program, Property, Section, Wait,
    limits::Limits,
};
use serde_json::{Map, Value};

/// Each header of its request has the value `input`. Its calls return once `answers_calls` is set.
#[derive(Default)]
pub struct Notes {
    pub input: String,
    pub log: RefCell<Vec<String>>,
    pub pauses: Cell<usize>,
    pub answers_calls: Rc<Cell<bool>>,
    pub limits: Cell<Limits>,
    pub is_abandoned: Cell<bool>,
}

impl Host for Notes {
    fn fields(&self, _: Section) -> Vec<(String, Vec<u8>)> {
        vec![("input".into(), self.input.clone().into())]
    }

    fn values(&self, _: Section, _: &str) -> Vec<Vec<u8>> {
        vec![self.input.clone().into()]
    }

    fn change(&self, _: Section, _: &str, _: Change<'_>) -> Result<(), String> {
        Ok(())
    }

    fn set_reason_phrase(&self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn buffer_body(&self) -> Wait<'_, Result<bool, Ended>> {
        Box::pin(ready(Ok(false)))
    }

    fn next_chunk(&self) -> Wait<'_, Result<bool, Ended>> {
        Box::pin(ready(Ok(false)))
    }

    fn is_streaming(&self) -> bool {
        false
    }

    fn has_trailers(&self) -> bool {
        false
    }

    fn buffer(&self) -> Bytes {
        Bytes::new()
    }

    fn set_buffer(&self, _: &[u8]) -> Result<(), String> {
        Ok(())
    }

    fn respond(&self, _: Message) -> Result<(), String> {
        Ok(())
    }

    fn call(&self, _: Call) -> Result<Option<Wait<'static, Message>>, String> {
        let answers = Rc::clone(&self.answers_calls);
        Ok(Some(Box::pin(poll_fn(
            move |_| if answers.get() { Poll::Ready(Message::default()) } else { Poll::Pending },
        ))))
    }

    fn property(&self, _: Property) -> Option<String> {
        None
    }

    fn metadata(&self, _: Option<&str>) -> Option<Map<String, Value>> {
        None
    }

    fn set_metadata(&self, _: &str, _: &str, _: Value) -> Result<(), String> {
        Ok(())
    }

    fn filter_context(&self) -> Map<String, Value> {
        Map::new()
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }

    fn log(&self, _: LogLevel, text: &[u8]) {
        self.log.borrow_mut().push(String::from_utf8_lossy(text).into());
    }

    fn limits(&self) -> Limits {
        self.limits.get()
    }

    fn is_abandoned(&self) -> bool {
        self.is_abandoned.get()
    }

    fn pause(&self) -> Wait<'_, ()> {
        self.pauses.set(self.pauses.get() + 1);
        let mut is_over = false;
        Box::pin(poll_fn(move |_| if std::mem::replace(&mut is_over, true) { Poll::Ready(()) } else { Poll::Pending }))
    }
}

/// A call that the host does not answer by itself.
pub const ENDLESS_CALL: &str =
    "handle:httpCall('a', {[':method'] = 'GET', [':path'] = '/', [':authority'] = 'a'}, nil, 0)";

/// Returns a program whose `envoy_on_request` has these statements, with the variables `handle` and `input`.
pub fn program(statements: &str) -> Rc<Program> {
    let source =
        format!("function envoy_on_request(handle) local input = handle:headers():get('input')\n{statements}\nend");
    Program::new(&Rc::new(Engine::default()), source.into())
}

pub struct Run {
    pub notes: Rc<Notes>,
    future: Pin<Box<dyn Future<Output = Result<(), Failure>>>>,
}

impl Run {
    pub fn new(program: &Rc<Program>, input: &str) -> Self {
        let notes = Rc::new(Notes { input: input.into(), ..Notes::default() });
        Self { future: Box::pin(Rc::clone(program).run(Callback::Request, notes.clone())), notes }
    }

    pub fn poll(&mut self) -> Poll<Result<(), Failure>> {
        self.future.as_mut().poll(&mut Context::from_waker(Waker::noop()))
    }

    /// Polls until the run waits for something other than its turn.
    pub fn settle(&mut self) -> Poll<Result<(), Failure>> {
        loop {
            let pauses = self.notes.pauses.get();
            let polled = self.poll();
            if polled.is_ready() || self.notes.pauses.get() == pauses {
                return polled;
            }
        }
    }

    /// Returns what the script has printed.
    pub fn finish(mut self) -> Result<String, Failure> {
        let Poll::Ready(result) = self.settle() else { unreachable!("the script waits for a call") };
        result.map(|()| self.notes.log.borrow().join("\n"))
    }
}

pub fn run(statements: &str) -> Result<String, Failure> {
    Run::new(&program(statements), "").finish()
}
