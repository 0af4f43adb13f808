//! Runs one Lua script on one message. `chain` decides which scripts run and when, and `isthmus-lua` is the engine.
//!
//! | module | purpose |
//! | --- | --- |
//! | `context` | what all scripts of a request share: its connection, claims and metadata |
//! | `host` | the proxy's side of a run |
//! | `head`, `fields` | the head of a message as a script sees it, and what it may change |
//! | `body` | the body, buffered or streamed through the script |
//! | `call` | `httpCall` |
//! | `ending` | the response to a message that does not go on |
//! | `log` | the lines and the failures of a script |

mod body;
mod call;
mod context;
mod ending;
mod fields;
mod head;
mod host;
mod log;

use std::{future::poll_fn, pin::Pin, rc::Rc, task::Poll};

use isthmus_http::{Body, Request, Response, StatusCode};
use isthmus_lua::{Callback, Failure, Host, Wait};
use isthmus_mesh::model::filter::ScriptLimits;
use serde_json::{Map, Value};
use tokio::sync::oneshot;

pub(crate) use self::{context::Context, ending::Reply, head::fit_framing};
use self::{ending::Ending, head::Head, host::ScriptHost};
use crate::worker::script_programs::Compiled;

/// A script as it was chosen for a request.
#[derive(Clone)]
pub(crate) struct Selected {
    pub(crate) program: Rc<Compiled>,
    /// The position of its filter in the chain.
    pub(crate) filter: usize,
    pub(crate) filter_context: Option<Rc<Map<String, Value>>>,
    pub(crate) limits: ScriptLimits,
}

/// What a script has changed in a request.
#[derive(Default)]
pub(crate) struct Changes {
    /// True for another method, host or path. The query does not count, because no policy reads it.
    pub(crate) has_other_target: bool,
    /// The headers that it has set or removed, if the request may have trailers.
    pub(crate) decided_headers: Vec<String>,
}

/// Runs `envoy_on_request`. The error is the answer to the request.
pub(crate) async fn on_request(
    context: &Rc<Context>,
    script: &Selected,
    request: &mut Request,
) -> Result<Changes, Box<Reply>> {
    if !script.program.may_define(Callback::Request) {
        return Ok(Changes::default());
    }
    let body = std::mem::replace(&mut request.body, Body::empty());
    let head = Head::request(Rc::clone(&request.head), request.exchange.clone());
    let host = ScriptHost::new(context, script, head, body);
    let body = run(&host, Callback::Request).await;
    let changes = host.changes_of(&request.head);
    if let Head::Request { head, .. } = &*host.head() {
        request.head = Rc::clone(head);
    }
    request.body = body.map_err(|ending| Box::new(ending.into_reply(&request.head)))?;
    Ok(changes)
}

/// Runs `envoy_on_response`. Returns true if the response has another body now.
pub(crate) async fn on_response(context: &Rc<Context>, script: &Selected, response: &mut Response) -> bool {
    if !script.program.may_define(Callback::Response) {
        return false;
    }
    let mut taken = std::mem::replace(response, Response::new(StatusCode::INTERNAL_SERVER_ERROR));
    let body = std::mem::replace(&mut taken.body, Body::empty());
    let host = ScriptHost::new(context, script, Head::response(taken, &context.request.method), body);
    match run(&host, Callback::Response).await {
        Ok(body) => {
            *response = host.response(body);
            host.has_replaced_body()
        }
        Err(ending) => {
            *response = ending.into_reply(&context.request).response;
            true
        }
    }
}

/// Runs a script until it ends or lets the head go on. In that case the returned body passes through the rest of it.
async fn run(host: &Rc<ScriptHost>, callback: Callback) -> Result<Body, Ending> {
    let mut running = Box::pin(Rc::clone(host).run(callback));
    if let Poll::Ready(result) = poll_fn(|task| Poll::Ready(running.as_mut().poll(task))).await {
        host.conclude(result)?;
        return Ok(host.final_body());
    }
    let mut conclusion = detach(Rc::clone(host), running);
    let concluded = poll_fn(|task| match host.poll_streaming(task) {
        Poll::Ready(()) => Poll::Ready(None),
        Poll::Pending => Pin::new(&mut conclusion).poll(task).map(Some),
    })
    .await;
    let Some(concluded) = concluded else {
        return host.streamed_body(Box::pin(async move { matches!(conclusion.await, Ok(Ok(()))) }));
    };
    concluded.unwrap_or(Err(Ending::FAILED))?;
    Ok(host.final_body())
}

/// Moves a run to a task of its own. Other requests may wait for its Lua state, so it must not depend on a client that
/// stops reading. Dropping the receiver abandons the run.
fn detach(
    host: Rc<ScriptHost>,
    mut running: Wait<'static, Result<(), Failure>>,
) -> oneshot::Receiver<Result<(), Ending>> {
    let (mut sender, receiver) = oneshot::channel();
    isthmus_http::task::spawn(async move {
        let result = poll_fn(|task| {
            if !host.is_abandoned() && sender.poll_closed(task).is_ready() {
                host.abandon();
            }
            running.as_mut().poll(task)
        })
        .await;
        // Nobody receives the conclusion of an abandoned run.
        let _ = sender.send(host.conclude(result));
    });
    receiver
}
