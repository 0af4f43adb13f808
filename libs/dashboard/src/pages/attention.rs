//! What needs a person: burning objectives, rejected configuration, certificates that expire, and unused join tokens.

use std::cmp::Reverse;

use super::trust::root;
use crate::{
    api::{Attention, ConfigState, Level, RootRole},
    state::State,
    words::clip,
};

/// A signing certificate is mentioned this long before it expires.
const EXPIRY_NOTICE_MS: u64 = 30 * 24 * 3_600_000;
/// The number of items. The pages have the rest.
const MAX_ITEMS: usize = 20;

pub(crate) fn attention(state: &State) -> Vec<Attention> {
    let mut items = vec![];
    let mut add = |level, page: &str, at_ms, text: String| {
        items.push(Attention { level, text: clip(&text, 400), page: page.into(), at_ms });
    };
    state.budgets.burning().for_each(|(_, text)| add(Level::Warning, "services", None, text));
    for (cluster, summary) in state.last_summaries() {
        for object in summary.config.objects.iter().take_while(|object| object.state == ConfigState::Rejected) {
            let instead = object.note.as_ref().map(|note| format!("; {note}")).unwrap_or_default();
            add(Level::Warning, "config", None, format!("{} is rejected in {cluster}{instead}", object.name));
        }
        let expiry = root(&summary.trust.domain, RootRole::Signing).map(|signer| signer.not_after_ms);
        if expiry.is_some_and(|at| at.saturating_sub(state.now_ms) < EXPIRY_NOTICE_MS) {
            let (level, successor) = match root(&summary.trust.domain, RootRole::Announced) {
                Some(_) => (Level::Info, "its successor is announced"),
                None => (Level::Warning, "it has no successor"),
            };
            add(level, "trust", expiry, format!("The signing certificate of {cluster} expires; {successor}"));
        }
        if let omitted @ 1.. = summary.catalog.omitted {
            add(Level::Info, "services", None, format!("{omitted} services of {cluster} do not fit into its summary"));
        }
    }
    for token in state.membership.federation.iter().flat_map(|federation| &federation.tokens) {
        let cluster = token.for_cluster.as_deref().unwrap_or("any cluster");
        add(Level::Info, "federation", Some(token.expires_ms), format!("The join token for {cluster} expires unused"));
    }
    items.sort_by_key(|item| Reverse(item.level));
    items.truncate(MAX_ITEMS);
    items
}
