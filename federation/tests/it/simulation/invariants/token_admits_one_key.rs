//! A token admits one federation key, and no joiner with another key learns that it is a member.
//!
//! Source: docs/architecture/decisions.md, 15.

use std::collections::BTreeMap;

use isthmus_federation::state::{Blob, Command, State};
use isthmus_wire::federation::MemberRecord;
use prost::Message;

use crate::simulation::checker::{Invariant, TraceEvent, short_hex};

/// The key that redeemed each token.
#[derive(Default)]
pub struct TokenAdmitsOneKey {
    /// According to the log.
    redeemed: BTreeMap<String, Vec<u8>>,
    /// According to the responses that joiners got.
    confirmed: BTreeMap<String, Vec<u8>>,
}

impl TokenAdmitsOneKey {
    /// Checks a join entry after it was applied. If its key was admitted, it must be the first with this token.
    fn check_redeemed(&mut self, cluster: &str, token: &str, record: &Blob, state: &State) -> Result<(), String> {
        let Ok(record) = MemberRecord::decode(record.0.as_slice()) else { return Ok(()) };
        if state.member(&record.cluster).is_none_or(|member| member.federation_key != record.federation_key) {
            return Ok(());
        }
        let first = self.redeemed.entry(token.to_owned()).or_insert_with(|| record.federation_key.clone());
        if *first == record.federation_key {
            return Ok(());
        }
        let one = short_hex(first);
        let other = short_hex(&record.federation_key);
        Err(format!("token {token} admitted key {one} and, at {cluster}, also {other}"))
    }
}

impl Invariant for TokenAdmitsOneKey {
    fn name(&self) -> &'static str {
        "token_admits_one_key"
    }

    fn check(&mut self, event: &TraceEvent<'_>) -> Result<(), String> {
        match event {
            TraceEvent::Applied { cluster, command: Some(Command::Join { token, record }), state, .. } => {
                self.check_redeemed(cluster, token, record, state)
            }
            TraceEvent::Joined { token, key } => {
                let first = self.confirmed.entry((*token).to_owned()).or_insert_with(|| key.to_vec());
                if first == key { Ok(()) } else { Err(format!("two keys joined with token {token}")) }
            }
            _ => Ok(()),
        }
    }
}
