//! Decodes DNS queries and encodes responses (RFC 1035, RFC 6891). Any bytes give a query, an error response, or
//! nothing.

use hickory_proto::{
    op::{Edns, Message, Metadata, OpCode, Query, ResponseCode},
    rr::{DNSClass, Name, Record, RecordType},
};

/// The length of a DNS header in bytes. Shorter messages have no id that a response could use.
const HEADER_LENGTH: usize = 12;
/// The bit in the third byte that marks a response.
const RESPONSE_FLAG: u8 = 0x80;
/// The largest UDP response, even if the client accepts more. It avoids IP fragments (DNS flag day 2020).
const MAX_UDP_RESPONSE: u16 = 1232;
/// The size that every client accepts.
pub(super) const MIN_UDP_RESPONSE: u16 = 512;

/// The result of decoding a message.
#[derive(Debug)]
pub(super) enum Parsed {
    /// A query.
    Question(Box<Question>),
    /// The message is not a valid query. Contains the error response.
    ErrorResponse(Vec<u8>),
    /// The message gets no response. Responses are among these, so that two servers cannot answer each other for ever.
    Ignored,
}

/// A query.
#[derive(Debug)]
pub(super) struct Question {
    metadata: Metadata,
    query: Query,
    /// The largest UDP response that the client accepts, if it has that option.
    max_payload: Option<u16>,
    /// The flag DO, which a response repeats although it has no signatures (RFC 3225, 3).
    dnssec_ok: bool,
}

/// The content of a response.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) code: ResponseCode,
    pub(super) records: Vec<Record>,
    pub(super) authority: Vec<Record>,
    /// True if the name belongs to the mesh.
    pub(super) authoritative: bool,
}

impl Response {
    /// Creates a response without records.
    pub(super) fn code(code: ResponseCode) -> Self {
        Self { code, records: vec![], authority: vec![], authoritative: false }
    }
}

/// Decodes a message.
pub(super) fn parse(bytes: &[u8]) -> Parsed {
    let (Some(&[high, low, flags]), true) = (bytes.first_chunk(), bytes.len() >= HEADER_LENGTH) else {
        return Parsed::Ignored;
    };
    if flags & RESPONSE_FLAG != 0 {
        return Parsed::Ignored;
    }
    let wrong = |op: OpCode, code, has_edns: bool| {
        let mut response = Message::error_msg(u16::from_be_bytes([high, low]), op, code);
        // Without it, the client would conclude that the server lacks EDNS (RFC 6891, 7).
        response.edns = has_edns.then(own_edns);
        response.to_vec().map_or(Parsed::Ignored, Parsed::ErrorResponse)
    };
    // The decoder reserves memory for the counts of the header, before it sees whether the entries are there.
    let counts = bytes.get(4..HEADER_LENGTH).unwrap_or_default().as_chunks().0;
    let entries: usize = counts.iter().map(|count| usize::from(u16::from_be_bytes(*count))).sum();
    let message = if entries < bytes.len() { Message::from_vec(bytes).ok() } else { None };
    let Some(message) = message else { return wrong(OpCode::Query, ResponseCode::FormErr, false) };
    if message.metadata.op_code != OpCode::Query {
        return wrong(message.metadata.op_code, ResponseCode::NotImp, message.edns.is_some());
    }
    let metadata = message.metadata;
    let max_payload = message.edns.as_ref().map(Edns::max_payload);
    let dnssec_ok = message.edns.as_ref().is_some_and(|edns| edns.flags().dnssec_ok);
    let Ok([query]) = <[Query; 1]>::try_from(message.queries) else {
        return wrong(OpCode::Query, ResponseCode::FormErr, message.edns.is_some());
    };
    let question = Question { metadata, query, max_payload, dnssec_ok };
    // The response names version 0, to which the client then falls back (RFC 6891, 6.1.3).
    if message.edns.is_some_and(|edns| edns.version() > 0) {
        let response = question.encode_response(Response::code(ResponseCode::BADVERS), false, true);
        return response.map_or(Parsed::Ignored, Parsed::ErrorResponse);
    }
    Parsed::Question(Box::new(question))
}

fn own_edns() -> Edns {
    let mut edns = Edns::new();
    edns.set_max_payload(MAX_UDP_RESPONSE);
    edns
}

impl Question {
    /// Returns the queried name.
    pub(super) fn name(&self) -> &Name {
        self.query.name()
    }

    /// Returns the queried record type.
    pub(super) fn record_type(&self) -> RecordType {
        self.query.query_type()
    }

    /// Returns the queried class.
    pub(super) fn class(&self) -> DNSClass {
        self.query.query_class()
    }

    fn message(&self, response: Response, recursive: bool) -> Message {
        let mut message = Message::response(self.metadata.id, self.metadata.op_code);
        message.metadata = Metadata::response_from_request(&self.metadata);
        message.metadata.response_code = response.code;
        message.metadata.authoritative = response.authoritative;
        message.metadata.recursion_available = recursive;
        message.add_query(self.query.clone()).add_answers(response.records).add_authorities(response.authority);
        if self.max_payload.is_some() {
            let mut edns = own_edns();
            edns.set_dnssec_ok(self.dnssec_ok);
            message.set_edns(edns);
        }
        message
    }

    /// Encodes an authoritative response without records, which asks the client to use TCP.
    pub(super) fn encode_truncated(&self) -> Option<Vec<u8>> {
        let response = Response { authoritative: true, ..Response::code(ResponseCode::NoError) };
        self.message(response, false).truncate().to_vec().ok()
    }

    /// Encodes a response. Over UDP it is truncated to the size that the client accepts, and marked so. Returns `None`
    /// if it cannot be encoded.
    pub(super) fn encode_response(&self, response: Response, recursive: bool, udp: bool) -> Option<Vec<u8>> {
        let message = self.message(response, recursive);
        let limit = match self.max_payload {
            _ if !udp => u16::MAX,
            max_payload => max_payload.unwrap_or(MIN_UDP_RESPONSE).clamp(MIN_UDP_RESPONSE, MAX_UDP_RESPONSE),
        };
        let encode = |message: &Message| message.to_vec().ok().filter(|bytes| bytes.len() <= usize::from(limit));
        encode(&message).or_else(|| {
            // Older versions of musl never ask again over TCP, so the response keeps the records that fit.
            let mut truncated = message.truncate();
            let mut with_first = |count: usize| {
                truncated.answers = message.answers.iter().take(count).cloned().collect();
                encode(&truncated)
            };
            let counts: Vec<_> = (1..=message.answers.len()).collect();
            let fitting = counts.partition_point(|count| with_first(*count).is_some());
            with_first(fitting)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, str::FromStr};

    use hickory_proto::{
        op::MessageType,
        rr::{RData, rdata::A},
    };
    use proptest::prelude::*;

    use super::*;

    fn question(edns: Option<u16>) -> Vec<u8> {
        let mut message = Message::new(7, MessageType::Query, OpCode::Query);
        message.add_query(Query::query(Name::from_str("a.b.svc.clusterset.local.").unwrap(), RecordType::A));
        if let Some(max_payload) = edns {
            let mut edns = Edns::new();
            edns.set_max_payload(max_payload);
            message.set_edns(edns);
        }
        message.to_vec().unwrap()
    }

    fn respond(bytes: &[u8], records: usize, udp: bool) -> (usize, Message) {
        let Parsed::Question(question) = parse(bytes) else { panic!("it is a question") };
        let record = Record::from_rdata(question.name().clone(), 5, RData::A(A(Ipv4Addr::LOCALHOST)));
        let response = Response { records: vec![record; records], ..Response::code(ResponseCode::NoError) };
        let bytes = question.encode_response(response, true, udp).unwrap();
        (bytes.len(), Message::from_vec(&bytes).unwrap())
    }

    #[test]
    fn a_udp_response_is_truncated_to_the_client_s_payload_size() {
        let (_, complete) = respond(&question(None), 1, true);
        assert!(complete.answers.len() == 1 && complete.metadata.id == 7 && complete.edns.is_none());
        for (edns, most) in [(None, 512), (Some(100), 512), (Some(65_000), 1232)] {
            let (length, cut) = respond(&question(edns), 200, true);
            assert!(length <= most && cut.metadata.truncation, "{edns:?}: {length}");
            assert!(length > most * 3 / 4, "the records that fit are kept: {length} of {most}");
            assert_eq!(cut.edns.is_some(), edns.is_some());
        }
        assert_eq!(respond(&question(None), 200, false).1.answers.len(), 200);
    }

    #[test]
    fn invalid_messages_get_an_error_response_or_none() {
        assert!(matches!(parse(&[]), Parsed::Ignored));
        assert!(matches!(parse(&question(None)[..11]), Parsed::Ignored));
        let mut answer = question(None);
        answer[2] |= RESPONSE_FLAG;
        assert!(matches!(parse(&answer), Parsed::Ignored));
        let cut = question(None);
        for cut in [&cut[..14], &cut[..cut.len() - 1], &[0; 12]] {
            let Parsed::ErrorResponse(response) = parse(cut) else { panic!("{cut:?}") };
            assert_eq!(Message::from_vec(&response).unwrap().metadata.response_code, ResponseCode::FormErr);
        }
        let mut update = question(Some(1232));
        update[2] = 5 << 3;
        let Parsed::ErrorResponse(response) = parse(&update) else { panic!("an update is none") };
        let response = Message::from_vec(&response).unwrap();
        assert_eq!(response.metadata.response_code, ResponseCode::NotImp);
        assert!(response.edns.is_some());
    }

    #[test]
    fn a_later_version_of_edns_gets_badvers_with_version_0_and_its_flag_do() {
        let mut query = Message::from_vec(&question(Some(1232))).unwrap();
        query.edns.as_mut().unwrap().set_version(1).set_dnssec_ok(true);
        let Parsed::ErrorResponse(response) = parse(&query.to_vec().unwrap()) else { panic!("it is refused") };
        let response = Message::from_vec(&response).unwrap();
        assert_eq!(u16::from(response.metadata.response_code), 16);
        assert!(response.edns.is_some_and(|edns| edns.version() == 0 && edns.flags().dnssec_ok));
        assert_eq!(response.queries, query.queries);
    }

    proptest! {
        /// No bytes cause a panic, and every response can be decoded.
        #[test]
        fn arbitrary_bytes_cause_no_panic(noise in proptest::collection::vec(any::<u8>(), 0..600), at in 0usize..60, byte: u8) {
            let mut changed = question(Some(1232));
            let at = at % changed.len();
            changed[at] = byte;
            for bytes in [noise, changed] {
                match parse(&bytes) {
                    Parsed::Question(question) => {
                        let response = question.encode_response(Response::code(ResponseCode::ServFail), false, true);
                        prop_assert!(response.is_none_or(|response| Message::from_vec(&response).is_ok()));
                    }
                    Parsed::ErrorResponse(response) => prop_assert!(Message::from_vec(&response).is_ok()),
                    Parsed::Ignored => {}
                }
            }
        }
    }
}
