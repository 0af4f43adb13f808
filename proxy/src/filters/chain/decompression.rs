//! Decompresses requests and responses as Envoy's filter `decompressor` does (`docs/traffic/compression.md`).
//!
//! A message loses at most one coding, because the ratios of several would multiply.

mod body;
mod decoder;

use std::{cell::Cell, rc::Rc};

use isthmus_http::{Body, Headers, Request, RequestHead, Response, StatusCode};
use isthmus_mesh::model::filter::{Coding, DecompressionMode, Decompressor};

use self::decoder::{Decoder, Fault};
use super::{
    coding_memory::is_short_for_decoders,
    compression::{ACCEPT_ENCODING, has_item, joined},
};
use crate::{protocol::local_reply::local_reply, security::Denial};

const CONTENT_ENCODING: &str = "content-encoding";

/// The decompressors that one request has passed.
#[derive(Default)]
pub(super) struct Decompression {
    /// The `accept-encoding` of the client, if the next hop gets another.
    pub(super) accepted: Option<String>,
    /// Why the body of the request has broken off. `None`: the request is not decompressed.
    request_fault: Option<Rc<Cell<Option<Fault>>>>,
    for_response: Vec<ForResponse>,
    has_decoded_response: Cell<bool>,
}

struct ForResponse {
    /// The number of scripts that stand before it, and so see the response after it.
    scripts_before: usize,
    coding: Coding,
    max_ratio: u32,
    mode: DecompressionMode,
}

impl Decompression {
    pub(super) fn on_request(
        &mut self,
        settings: &Decompressor,
        scripts_before: usize,
        request: &mut Request,
    ) -> Result<(), Box<Denial>> {
        let Decompressor { coding, max_ratio, .. } = *settings;
        self.for_response.push(ForResponse { scripts_before, coding, max_ratio, mode: settings.responses });
        // A range of compressed bytes could not be decoded.
        if settings.advertises && !request.head.headers.contains("range") {
            self.advertise(coding, &mut Rc::make_mut(&mut request.head).headers);
        }
        let has_content = !request.body.is_ended() && !request.head.may_switch();
        if has_content && self.request_fault.is_none() && is_due(&request.head.headers, coding, settings.requests) {
            let decoder = Decoder::new(coding).map_err(|fault| Box::new(denial(fault, &request.head)))?;
            remove_coding(&mut Rc::make_mut(&mut request.head).headers);
            let source = std::mem::replace(&mut request.body, Body::empty());
            let fault = Rc::clone(self.request_fault.get_or_insert_default());
            request.body = body::decompressed(source, decoder, max_ratio, fault);
        }
        Ok(())
    }

    /// Returns the answer to a request whose body could not be decompressed.
    pub(super) fn refusal(&self, head: &RequestHead) -> Option<Denial> {
        Some(denial(self.request_fault.as_ref()?.get()?, head))
    }

    /// Runs the decompressors that stand behind this number of scripts.
    pub(super) fn on_response(&self, scripts_before: usize, request: &RequestHead, response: &mut Response) {
        let mut here = self.for_response.iter().rev().filter(|own| own.scripts_before == scripts_before);
        let Some(due) = here.find(|own| is_due(&response.headers, own.coding, own.mode)) else { return };
        let has_content = !response.body.is_ended() && !Response::switches(response.status, &request.method);
        if !has_content || response.status == StatusCode::PARTIAL_CONTENT || self.has_decoded_response.replace(true) {
            return;
        }
        match Decoder::new(due.coding) {
            Ok(decoder) => {
                remove_coding(&mut response.headers);
                let source = std::mem::replace(&mut response.body, Body::empty());
                response.body = body::decompressed(source, decoder, due.max_ratio, Rc::default());
            }
            // Neither the scripts nor the client can be expected to read the compressed body.
            Err(fault) => *response = denial(fault, request).response,
        }
    }

    fn advertise(&mut self, coding: Coding, headers: &mut Headers) {
        let accepted = joined(headers, ACCEPT_ENCODING);
        let is_own = |item: &str| item.split(';').next().is_some_and(|name| is_token(name, coding));
        let mut items: Vec<_> =
            accepted.split(',').map(str::trim).filter(|item| !item.is_empty() && !is_own(item)).collect();
        items.push(coding.token());
        // A response that comes uncompressed needs no decoder, so it cannot fail for the lack of one.
        let offer = if is_short_for_decoders() { "identity".to_owned() } else { items.join(",") };
        headers.set(ACCEPT_ENCODING, offer.as_bytes());
        self.accepted.get_or_insert(accepted);
    }
}

fn is_token(text: &str, coding: Coding) -> bool {
    text.trim().eq_ignore_ascii_case(coding.token())
}

/// The last coding of the list is the outermost one (RFC 9110, 8.4).
fn is_due(headers: &Headers, coding: Coding, mode: DecompressionMode) -> bool {
    let is_allowed = match mode {
        DecompressionMode::Never => false,
        DecompressionMode::IfAllowed => !has_item(headers, "cache-control", "no-transform"),
        DecompressionMode::Always => true,
    };
    is_allowed && joined(headers, CONTENT_ENCODING).rsplit(',').next().is_some_and(|last| is_token(last, coding))
}

fn remove_coding(headers: &mut Headers) {
    let codings = joined(headers, CONTENT_ENCODING);
    headers.remove("content-length");
    headers.remove(CONTENT_ENCODING);
    if let Some((inner, _)) = codings.rsplit_once(',') {
        headers.append(CONTENT_ENCODING, inner.trim().as_bytes());
    }
}

fn denial(fault: Fault, head: &RequestHead) -> Denial {
    let (status, details) = match fault {
        Fault::Invalid => (400, "decompressor_invalid_body"),
        Fault::TooLarge(_) => (413, "decompressor_ratio_exceeded"),
        Fault::NoMemory => (503, "decompressor_overloaded"),
    };
    let response = local_reply(head, status, None, format!("{fault}\n").as_bytes());
    Denial { response, details: details.into(), flag: None }
}
