//! A client and an application over HTTP/2 with prior knowledge.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use tokio::net::TcpStream;

use super::{
    application::{Seen, State},
    compare::{shorten, show_bytes},
};

/// How long a client waits for a response.
const PATIENCE: Duration = Duration::from_secs(10);

/// A request over HTTP/2.
#[derive(Clone, Debug, Default)]
pub struct Call {
    pub method: &'static str,
    pub target: String,
    pub headers: Vec<(&'static str, Vec<u8>)>,
    /// Each part is a DATA frame or several. Empty: the head ends the request.
    pub body: Vec<Vec<u8>>,
    pub trailers: Vec<(&'static str, Vec<u8>)>,
}

/// The application's response.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    pub informational: Vec<u16>,
    pub status: u16,
    pub headers: Vec<(&'static str, Vec<u8>)>,
    pub body: Vec<Vec<u8>>,
    pub trailers: Vec<(&'static str, Vec<u8>)>,
    /// Ends the stream with this error in place of its end.
    pub reset: Option<u32>,
    /// The response does not wait for the request's body.
    pub early: bool,
}

fn header_map(headers: &[(&'static str, Vec<u8>)]) -> HeaderMap {
    headers.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_bytes(value).unwrap())).collect()
}

/// Returns a line for each header. Their order is that of a `HeaderMap`, which keeps the order of equal names.
fn show_headers(kind: &str, headers: &HeaderMap) -> Vec<String> {
    let lines = headers.iter().filter(|(name, _)| !["x-forwarded-client-cert", "cookie"].contains(&name.as_str()));
    let mut lines: Vec<_> =
        lines.map(|(name, value)| format!("  {kind}{name}: {}", show_bytes(value.as_bytes()))).collect();
    let cookies: Vec<_> = headers.get_all("cookie").iter().map(HeaderValue::as_bytes).collect();
    if !cookies.is_empty() {
        lines.push(format!("  cookie: {}", show_bytes(&cookies.join(&b"; "[..]))));
    }
    // Sorting by name keeps the order of equal names.
    lines.sort_by(|one, other| one.split(": ").next().cmp(&other.split(": ").next()));
    lines
}

async fn send(
    stream: &mut h2::SendStream<Bytes>,
    body: &[Vec<u8>],
    trailers: &[(&'static str, Vec<u8>)],
) -> Result<(), h2::Error> {
    for (index, part) in body.iter().enumerate() {
        stream.send_data(part.clone().into(), trailers.is_empty() && index + 1 == body.len())?;
    }
    if !trailers.is_empty() {
        stream.send_trailers(header_map(trailers))?;
    }
    Ok(())
}

/// Returns a line for the body, and one for each trailer.
async fn receive(mut stream: h2::RecvStream) -> Vec<String> {
    let mut body = vec![];
    loop {
        match stream.data().await {
            Some(Ok(data)) => {
                let _ = stream.flow_control().release_capacity(data.len());
                body.extend_from_slice(&data);
            }
            Some(Err(error)) => return vec![format!("  body {}, then {}", shorten(&body), reason(&error))],
            None => break,
        }
    }
    let mut lines = vec![format!("  body {}", shorten(&body))];
    match stream.trailers().await {
        Ok(trailers) => lines.extend(trailers.iter().flat_map(|trailers| show_headers("trailer ", trailers))),
        Err(error) => lines.push(format!("  no trailers: {}", reason(&error))),
    }
    lines
}

fn reason(error: &h2::Error) -> String {
    error.reason().map_or_else(|| "an error of the connection".to_owned(), |reason| format!("{reason:?}"))
}

/// Sends a request on a new connection, and returns what came back, a line each.
pub async fn call(to: SocketAddr, call: &Call) -> Vec<String> {
    let tcp = TcpStream::connect(to).await.unwrap();
    let (sender, connection) = h2::client::handshake(tcp).await.unwrap();
    let connection = tokio::spawn(connection);
    let answer = tokio::time::timeout(PATIENCE, exchange(sender, call)).await;
    connection.abort();
    match answer {
        Ok(Ok(lines)) => lines,
        Ok(Err(error)) => vec![format!("no response: {}", reason(&error))],
        Err(_) => vec!["no response in time".to_owned()],
    }
}

async fn exchange(sender: h2::client::SendRequest<Bytes>, call: &Call) -> Result<Vec<String>, h2::Error> {
    let mut request = Request::new(());
    *request.method_mut() = call.method.parse().unwrap();
    *request.uri_mut() = call.target.parse().unwrap();
    *request.headers_mut() = header_map(&call.headers);
    let mut sender = sender.ready().await?;
    let (response, mut body) = sender.send_request(request, call.body.is_empty() && call.trailers.is_empty())?;
    // A refusal may come while the body is sent.
    let _ = send(&mut body, &call.body, &call.trailers).await;
    let (head, body) = response.await?.into_parts();
    let mut lines = vec![format!("response {}", head.status.as_str())];
    lines.extend(show_headers("", &head.headers));
    lines.extend(receive(body).await);
    Ok(lines)
}

/// Serves a connection to the application.
pub async fn serve(tcp: TcpStream, state: Arc<State>) {
    let Ok(mut connection) = h2::server::handshake(tcp).await else { return };
    while let Some(Ok((request, respond))) = connection.accept().await {
        tokio::spawn(respond_to(request, respond, Arc::clone(&state)));
    }
}

async fn respond_to(
    request: Request<h2::RecvStream>,
    mut respond: h2::server::SendResponse<Bytes>,
    state: Arc<State>,
) -> Result<(), h2::Error> {
    let (place, answer) = (state.begin(), state.http2.lock().clone());
    let (head, body) = request.into_parts();
    let mut lines = vec![format!("request {} {}", head.method, head.uri)];
    lines.extend(show_headers("", &head.headers));
    if answer.early {
        // The stream stays open, so that the client may go on or not.
        state.finish(place, Seen { http2: Some(lines), ..Seen::default() });
        return respond_with(&mut respond, &answer).await;
    }
    lines.extend(receive(body).await);
    state.finish(place, Seen { http2: Some(lines), ..Seen::default() });
    respond_with(&mut respond, &answer).await
}

async fn respond_with(respond: &mut h2::server::SendResponse<Bytes>, answer: &Answer) -> Result<(), h2::Error> {
    for status in &answer.informational {
        let mut informational = Response::new(());
        *informational.status_mut() = StatusCode::from_u16(*status).unwrap();
        respond.send_informational(informational)?;
    }
    let mut response = Response::new(());
    *response.status_mut() = StatusCode::from_u16(answer.status).unwrap();
    *response.headers_mut() = header_map(&answer.headers);
    let is_head = answer.body.is_empty() && answer.trailers.is_empty() && answer.reset.is_none();
    let mut body = respond.send_response(response, is_head)?;
    match answer.reset {
        None => send(&mut body, &answer.body, &answer.trailers).await,
        Some(reason) => {
            for part in &answer.body {
                body.send_data(part.clone().into(), false)?;
            }
            body.send_reset(reason.into());
            Ok(())
        }
    }
}
