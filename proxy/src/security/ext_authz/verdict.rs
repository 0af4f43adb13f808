//! What an authorizer has decided, in either protocol, and how that changes requests and responses.

use std::collections::BTreeSet;

use bytes::Bytes;
use isthmus_http::{Headers, Method, RequestHead, Response, Target};
use isthmus_mesh::{model::ingress::Normalization, request::headers::is_changeable};

use crate::{
    protocol::{canonical::canonicalize, local_reply::local_reply},
    telemetry::head::is_grpc,
};

pub(super) enum Verdict {
    Allowed(Changes),
    Denied(Reply),
    /// There is no decision, for this reason.
    Failed(String, Reply),
}

impl Verdict {
    pub(super) fn failed(reason: String) -> Self {
        Self::Failed(reason, Reply::default())
    }
}

/// What happens to a header, depending on whether it is there.
#[derive(Clone, Copy)]
pub(super) enum Action {
    Add,
    AddIfAbsent,
    Set,
    SetIfPresent,
    /// It replaces what the client has sent, but no earlier line of the same answer.
    SetLine,
    /// The value is put behind the present one, after a comma. Envoy drops it if there is none.
    Extend,
}

/// The change of a header, whose name is in lower case.
pub(super) struct HeaderChange {
    pub(super) name: String,
    pub(super) value: Vec<u8>,
    pub(super) action: Action,
}

impl HeaderChange {
    fn has_valid_value(&self) -> bool {
        !self.value.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t')
    }

    /// Changes the header, unless it frames the message or is invalid.
    fn apply(&self, headers: &mut Headers) {
        let Self { name, value, action } = self;
        match (action, headers.contains(name)) {
            _ if !is_changeable(name) || !self.has_valid_value() => {}
            (Action::AddIfAbsent, true) | (Action::SetIfPresent, false) => {}
            (Action::Add | Action::AddIfAbsent, _) => headers.append(name, value),
            (Action::Set | Action::SetIfPresent | Action::SetLine, _) | (Action::Extend, false) => {
                headers.remove_spellings(name);
                headers.append(name, value);
            }
            (Action::Extend, true) => {
                let joined = headers.values_of(name).chain([value.as_slice()]).collect::<Vec<_>>().join(&b',');
                headers.set(name, &joined);
            }
        }
    }

    fn apply_to_request(&self, head: &mut RequestHead) -> Result<(), &'static str> {
        match self.name.as_str() {
            // To skip it would leave the value that the client chose.
            _ if !self.has_valid_value() => return Err("a header has a control character"),
            ":authority" => head.headers.set("host", &self.value),
            ":method" => head.method = Method::from_bytes(&self.value).map_err(|_| "its method is no token")?,
            ":path" => head.target = Target::new(&self.value),
            _ => self.apply(&mut head.headers),
        }
        Ok(())
    }
}

/// The changes of the response to an allowed request.
#[derive(Default)]
pub(crate) struct ResponseHeaders(Vec<HeaderChange>);

impl ResponseHeaders {
    pub(crate) fn apply(&self, headers: &mut Headers) {
        self.0.iter().for_each(|change| change.apply(headers));
    }
}

/// What remains to be done for an allowed request.
#[derive(Default)]
pub(crate) struct Allowed {
    /// The names of the request's headers that the authorizer has set or removed.
    pub(crate) decided_headers: Vec<String>,
    pub(crate) response_headers: ResponseHeaders,
}

/// The changes of an allowed request and its response.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) headers: Vec<HeaderChange>,
    pub(super) removed_headers: Vec<String>,
    pub(super) parameters: Vec<(String, String)>,
    pub(super) removed_parameters: Vec<String>,
    pub(super) response_headers: Vec<HeaderChange>,
}

impl Changes {
    /// Changes a request. The error says why it is not valid any more.
    pub(super) fn apply(mut self, head: &mut RequestHead) -> Result<Allowed, &'static str> {
        let mut decided = BTreeSet::new();
        for change in &mut self.headers {
            let is_repeated = !decided.insert(change.name.clone());
            // Envoy keeps only the last line, so that a DENY policy would miss a group in an earlier one.
            if is_repeated && matches!(change.action, Action::SetLine) {
                change.action = Action::Add;
            }
            change.apply_to_request(head)?;
        }
        let removed = self.removed_headers.iter().map(|name| name.trim().to_ascii_lowercase());
        for name in removed.filter(|name| name != "host" && is_changeable(name)) {
            head.headers.remove_spellings(&name);
            decided.insert(name);
        }
        if !self.parameters.is_empty() || !self.removed_parameters.is_empty() {
            head.target = Target::new(&self.change_query(head.target.as_bytes()));
        }
        if head.target.as_bytes().iter().any(|byte| byte.is_ascii_control() || *byte == b' ') {
            return Err("its target has a space or a control character");
        }
        canonicalize(head, Normalization::None)?;
        let decided_headers = decided.into_iter().collect();
        Ok(Allowed { decided_headers, response_headers: ResponseHeaders(self.response_headers) })
    }

    /// As in Envoy, nothing is encoded or decoded, and the parameters end up sorted by name.
    fn change_query(&self, target: &[u8]) -> Vec<u8> {
        let (path, query) = split_once(target, b'?');
        let pairs = query.split(|byte| *byte == b'&').filter(|pair| !pair.is_empty());
        let mut pairs: Vec<_> = pairs.map(|pair| split_once(pair, b'=')).collect();
        for (name, value) in &self.parameters {
            pairs.retain(|(own, _)| *own != name.as_bytes());
            pairs.push((name.as_bytes(), value.as_bytes()));
        }
        pairs.retain(|(own, _)| !self.removed_parameters.iter().any(|name| *own == name.as_bytes()));
        pairs.sort_by_key(|(name, _)| *name);
        let mut target = path.to_vec();
        for (index, (name, value)) in pairs.into_iter().enumerate() {
            target.push(if index == 0 { b'?' } else { b'&' });
            target.extend([name, value].join(&b'='));
        }
        target
    }
}

fn split_once(bytes: &[u8], separator: u8) -> (&[u8], &[u8]) {
    let mut parts = bytes.splitn(2, |byte| *byte == separator);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

/// The authorizer's response for the client.
#[derive(Default)]
pub(super) struct Reply {
    pub(super) status: Option<u16>,
    pub(super) headers: Vec<HeaderChange>,
    pub(super) body: Bytes,
}

impl Reply {
    pub(super) fn into_response(mut self, request: &RequestHead, default_status: u16) -> Response {
        let mut response = local_reply(request, self.status.unwrap_or(default_status), None, &self.body);
        if is_grpc(&request.headers) {
            self.headers.retain(|header| header.name != "content-type");
        }
        response.headers.retain(|name, _| !self.headers.iter().any(|header| header.name.as_bytes() == name));
        self.headers.iter().for_each(|header| header.apply(&mut response.headers));
        response
    }
}
