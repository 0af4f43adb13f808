//! What a member needs of a cluster's information. It is parsed once, because the member asks for it all the time.

use isthmus_types::statement::{Content, GatewayAddresses, Version};
use isthmus_wire::federation::SignedStatement;
use serde::{Deserialize, Serialize};

use crate::state::version_of;

/// The property with which a cluster declines a vote.
const VOTER_PROPERTY: &str = "voter.isthmus.dev";

/// The releases whose members do not repair their stores.
const RELEASES_BEFORE_REPAIR: [&str; 3] = ["0.1.", "0.2.", "0.3."];

/// The addresses that a cluster has published for its gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublishedAddresses {
    /// The version of the statement.
    pub version: Version,
    /// The addresses.
    pub gateways: GatewayAddresses,
}

pub(super) struct Card {
    pub(super) addresses: PublishedAddresses,
    pub(super) declines_vote: bool,
    pub(super) is_before_repair: bool,
}

impl Card {
    pub(super) fn parse(statement: SignedStatement) -> Option<Self> {
        let Ok(Content::ClusterInfo(info)) = serde_json::from_slice(&statement.content) else { return None };
        let is_before_repair = |release: &str| RELEASES_BEFORE_REPAIR.iter().any(|early| release.starts_with(early));
        Some(Self {
            is_before_repair: info.release().is_none_or(is_before_repair),
            declines_vote: info.properties.get(VOTER_PROPERTY).is_some_and(|is| is == "false"),
            addresses: PublishedAddresses { version: version_of(&statement), gateways: info.gateways },
        })
    }
}
