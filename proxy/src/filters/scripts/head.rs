//! The head of a request or a response as a script sees it: with pseudo-headers, whatever the version of HTTP.

use std::rc::Rc;

use isthmus_http::{Body, Exchange, Headers, Method, RequestHead, Response, StatusCode, Target, body::Length};
use isthmus_lua::Change;

use super::fields::{self, CONTENT_LENGTH, Refusal};
use crate::{protocol::headers::set_authority, telemetry::head::authority};

const OF_REQUESTS: [&str; 4] = [":authority", ":path", ":method", ":scheme"];
const STATUS: &str = ":status";

pub(super) enum Head {
    Request {
        head: Rc<RequestHead>,
        exchange: Exchange,
    },
    Response {
        /// Its body is elsewhere.
        response: Response,
        /// That of the request.
        method: Method,
    },
}

impl Head {
    pub(super) fn request(head: Rc<RequestHead>, exchange: Exchange) -> Self {
        Self::Request { head, exchange }
    }

    pub(super) fn response(response: Response, method: &Method) -> Self {
        Self::Response { response, method: method.clone() }
    }

    pub(super) fn headers(&self) -> &Headers {
        match self {
            Self::Request { head, .. } => &head.headers,
            Self::Response { response, .. } => &response.headers,
        }
    }

    pub(super) fn headers_mut(&mut self) -> &mut Headers {
        match self {
            Self::Request { head, .. } => &mut Rc::make_mut(head).headers,
            Self::Response { response, .. } => &mut response.headers,
        }
    }

    /// Returns true if the stream behind the head may carry another protocol.
    pub(super) fn switches(&self) -> bool {
        match self {
            Self::Request { head, .. } => head.may_switch(),
            Self::Response { response, method } => Response::switches(response.status, method),
        }
    }

    /// Tells a client that waits for it to send the body, which the next hop is not asked about any more.
    pub(super) fn ask_for_body(&mut self) {
        if let Self::Request { head, exchange } = self
            && head.headers.text_of("expect").eq_ignore_ascii_case("100-continue")
        {
            Rc::make_mut(head).headers.remove("expect");
            exchange.send_continue();
        }
    }

    pub(super) fn fields(&self, scheme: &str) -> Vec<(String, Vec<u8>)> {
        let is_request = matches!(self, Self::Request { .. });
        let pseudo_headers = OF_REQUESTS.into_iter().chain([STATUS]);
        let pseudo_headers =
            pseudo_headers.filter_map(|name| Some((name.to_owned(), self.pseudo_header(name, scheme)?)));
        pseudo_headers.chain(fields::listed(self.headers()).filter(|(name, _)| !is_request || name != "host")).collect()
    }

    pub(super) fn values(&self, name: &str, scheme: &str) -> Vec<Vec<u8>> {
        if name.starts_with(':') {
            return Vec::from_iter(self.pseudo_header(name, scheme));
        }
        self.headers().values_of(name).map(<[u8]>::to_vec).collect()
    }

    fn pseudo_header(&self, name: &str, scheme: &str) -> Option<Vec<u8>> {
        Some(match (self, name) {
            (Self::Request { head, .. }, ":authority") => authority(head).into(),
            (Self::Request { head, .. }, ":path") => head.target.path_and_query().into(),
            (Self::Request { head, .. }, ":method") => head.method.as_str().into(),
            (Self::Request { .. }, ":scheme") => scheme.into(),
            (Self::Response { response, .. }, STATUS) => response.status.as_str().into(),
            _ => return None,
        })
    }

    pub(super) fn change(&mut self, name: &str, change: Change<'_>) -> Result<(), Refusal> {
        let is_host = name == "host" && matches!(self, Self::Request { .. });
        if !is_host && !name.starts_with(':') {
            if let (Self::Response { response, .. }, "connection", Change::Add(b"close") | Change::Replace(b"close")) =
                (&mut *self, name, change)
            {
                response.is_last = true;
            }
            fields::check(name, change)?;
            fields::apply(self.headers_mut(), name, change);
            return Ok(());
        }
        // A message always has exactly one of each, so a removal waits for the value that scripts add next.
        let (Change::Add(value) | Change::Replace(value)) = change else { return Ok(()) };
        let invalid = || Refusal::Invalid(format!("{:.80?} is not a valid {name}", String::from_utf8_lossy(value)));
        let switches = self.switches();
        match (self, name) {
            (Self::Request { head, .. }, ":authority" | "host") => {
                set_authority(Rc::make_mut(head), parse_authority(value).ok_or_else(invalid)?);
            }
            (Self::Request { head, .. }, ":path") => {
                Rc::make_mut(head).target = parse_path(value).ok_or_else(invalid)?
            }
            (Self::Request { head, .. }, ":method") if head.method != Method::CONNECT => {
                Rc::make_mut(head).method = parse_method(value).ok_or_else(invalid)?;
            }
            (Self::Response { response, .. }, STATUS) if !switches => {
                response.status = parse_status(value).ok_or_else(invalid)?;
                response.reason = None;
            }
            _ => return Err(Refusal::Protected),
        }
        Ok(())
    }

    /// Makes `content-length` say what the body has, whatever the script has written there.
    pub(super) fn describe_body(&mut self, length: Length) {
        let has_length = self.headers().contains(CONTENT_LENGTH);
        match length {
            Length::Exact(0) if !has_length => {}
            Length::Exact(bytes) => self.headers_mut().set(CONTENT_LENGTH, bytes.to_string().as_bytes()),
            Length::Unknown => drop(self.headers_mut().remove(CONTENT_LENGTH)),
        }
    }
}

pub(super) fn parse_authority(value: &[u8]) -> Option<&str> {
    str::from_utf8(value).ok().filter(|text| text.parse::<http::uri::Authority>().is_ok())
}

pub(super) fn parse_path(value: &[u8]) -> Option<Target> {
    let is_valid = value.starts_with(b"/") && !value.iter().any(|byte| byte.is_ascii_control() || *byte == b' ');
    is_valid.then(|| Target::new(value))
}

/// A script cannot open a tunnel.
pub(super) fn parse_method(value: &[u8]) -> Option<Method> {
    Method::from_bytes(value).ok().filter(|method| *method != Method::CONNECT)
}

pub(super) fn parse_status(value: &[u8]) -> Option<StatusCode> {
    StatusCode::from_bytes(value).ok().filter(|status| (200..600).contains(&status.as_u16()))
}

/// Makes a response fit the request of the client again, after scripts have changed its status or the method.
pub(crate) fn fit_framing(response: &mut Response, method: &Method) {
    if Response::switches(response.status, method) {
        return;
    }
    if response.status == StatusCode::NO_CONTENT {
        response.headers.remove(CONTENT_LENGTH);
    }
    if *method == Method::HEAD || [StatusCode::NO_CONTENT, StatusCode::NOT_MODIFIED].contains(&response.status) {
        response.body = Body::empty();
    } else if response.body.is_ended() && response.headers.contains(CONTENT_LENGTH) {
        response.headers.set(CONTENT_LENGTH, b"0");
        response.body = Body::empty();
    }
}
