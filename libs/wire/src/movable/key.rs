//! Proves that a new leg comes from one of the two proxies that share a TLS session.

use aws_lc_rs::{constant_time::verify_slices_are_equal, hmac};

use super::stream::{Move, Position};
use crate::{
    frame::{Kind, MAGIC},
    tunnel::{Resume, ResumeResponse},
};

/// Names a stream at its server.
pub type StreamId = [u8; 16];

/// The name and the secret of a stream.
#[derive(Clone)]
pub struct StreamKey {
    id: StreamId,
    secret: [u8; 32],
}

impl StreamKey {
    /// Derives the key with the exporter of the TLS session (RFC 8446, 7.5), which gets a label and fills a buffer.
    ///
    /// # Errors
    /// Fails if the exporter does.
    pub fn derive<E>(export: impl Fn(&[u8], &mut [u8]) -> Result<(), E>) -> Result<Self, E> {
        let mut key = Self { id: [0; 16], secret: [0; 32] };
        let mut material = [0; 16 + 32];
        export(b"EXPORTER-isthmus-stream", &mut material)?;
        let (id, secret) = material.split_at(key.id.len());
        key.id.copy_from_slice(id);
        key.secret.copy_from_slice(secret);
        Ok(key)
    }

    /// Returns the name of the stream.
    #[must_use]
    pub fn id(&self) -> StreamId {
        self.id
    }

    /// Returns the client's request for the leg with this number.
    #[must_use]
    pub fn request(&self, leg: u64, position: Position) -> Resume {
        let Position { received, oldest, hands_over } = position;
        let request = Resume { stream: self.id.to_vec(), leg, received, oldest, hands_over, ..Resume::default() };
        Resume { mac: self.request_mac(&request), ..request }
    }

    /// Returns the client's position, if the client has made the request.
    #[must_use]
    pub fn verify_request(&self, request: &Resume) -> Option<Position> {
        verify_slices_are_equal(&request.mac, &self.request_mac(request)).ok()?;
        Some(Position { received: request.received, oldest: request.oldest, hands_over: request.hands_over })
    }

    /// Returns the response of a server that takes a leg.
    #[must_use]
    pub fn response(&self, leg: u64, kind: Move, received: u64) -> ResumeResponse {
        let handover = kind == Move::Handover;
        let mac = self.mac(b"server", &[leg, handover.into(), received]);
        ResumeResponse { handover, received, mac, refusal: String::new() }
    }

    /// Returns how the server has taken this leg, if the server has made the response.
    #[must_use]
    pub fn verify_response(&self, leg: u64, response: &ResumeResponse) -> Option<Move> {
        let kind = if response.handover { Move::Handover } else { Move::Repair };
        verify_slices_are_equal(&response.mac, &self.response(leg, kind, response.received).mac).ok()?;
        Some(kind)
    }

    fn request_mac(&self, request: &Resume) -> Vec<u8> {
        let Resume { leg, received, oldest, hands_over, .. } = *request;
        self.mac(b"client", &[leg, received, oldest, hands_over.is_some().into(), hands_over.unwrap_or_default()])
    }

    fn mac(&self, sender: &[u8], numbers: &[u64]) -> Vec<u8> {
        let mut message = sender.to_vec();
        message.extend(numbers.iter().flat_map(|number| number.to_be_bytes()));
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &self.secret), &message).as_ref().to_vec()
    }
}

/// Returns true if a connection begins with the frame of a [`Resume`]: its head, and the tag and length of its first field.
#[must_use]
pub fn begins_resume(head: [u8; 6]) -> bool {
    matches!(head, [MAGIC, kind, 0, _, 0x0A, 16] if kind == Kind::Resume as u8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame;

    const KEY: StreamKey = StreamKey { id: [1; 16], secret: [2; 32] };
    const STRANGER: StreamKey = StreamKey { id: [1; 16], secret: [3; 32] };

    #[test]
    fn a_request_holds_only_unchanged_and_under_its_key() {
        let position = Position { received: 7, oldest: 5, hands_over: Some(0) };
        let request = KEY.request(1, position);
        assert!(begins_resume(*frame::encode(Kind::Resume, &request).unwrap().first_chunk().unwrap()));
        assert_eq!(KEY.verify_request(&request), Some(position));
        for changed in [
            STRANGER.request(1, position),
            Resume { leg: 2, ..request.clone() },
            Resume { received: 8, ..request.clone() },
            Resume { oldest: 0, ..request.clone() },
            Resume { hands_over: None, ..request.clone() },
            Resume { mac: vec![], ..request },
        ] {
            assert_eq!(KEY.verify_request(&changed), None, "{changed:?}");
        }
    }

    #[test]
    fn a_response_holds_only_unchanged_and_for_its_leg() {
        let response = KEY.response(1, Move::Repair, 7);
        assert_eq!(KEY.verify_response(1, &response), Some(Move::Repair));
        assert_eq!(KEY.verify_response(2, &response), None);
        assert_eq!(STRANGER.verify_response(1, &response), None);
        assert_eq!(KEY.verify_response(1, &ResumeResponse { received: 8, ..response.clone() }), None);
        assert_eq!(KEY.verify_response(1, &ResumeResponse { handover: true, ..response }), None);
    }
}
