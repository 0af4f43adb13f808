//! Selects patches by `match.proxy`.
//!
//! The proxy has no version of Istio. Users pin a patch to the release that they run, or write it once for each of several
//! releases. So the proxy counts as the newest release that any patch of the object names.

use std::collections::{BTreeMap, BTreeSet};

use isthmus_mesh::model::Pattern;

use super::node::{Node, Translated};
use crate::resource::guard::{Guard, Requests};

/// The last release of Istio, 1.MINOR.PATCH, with which expressions are compared.
const MAX_MINOR: u8 = 35;
const MAX_PATCH: u8 = 20;
/// Different expressions in one object. Each is compared with all releases.
const MAX_EXPRESSIONS: usize = 16;

/// Returns the patches that apply. Each other one gets a note.
pub(super) fn select<'a>(patches: Vec<Node<'a>>, guard: Option<&Guard>) -> Translated<Vec<Node<'a>>> {
    let mut releases = BTreeMap::new();
    for patch in &patches {
        let metadata = patch.at("match.proxy.metadata");
        if !metadata.entries()?.is_empty() {
            return metadata.refuse("proxies have no metadata of Istio; select them by labels with workloadSelector");
        }
        let written = version(patch);
        let expression = written.text_or("")?;
        if expression.is_empty() || releases.contains_key(&expression) {
            continue;
        }
        if releases.len() == MAX_EXPRESSIONS {
            return written
                .refuse(format!("an object may name {MAX_EXPRESSIONS} versions; keep only the newest patches"));
        }
        let pattern = Pattern::new(&expression).or_else(|reason| written.refuse(reason))?;
        releases.insert(expression, minor_releases(&pattern));
    }
    let newest = releases.values().flatten().max();
    let applies = |patch: &Node<'_>| {
        let named = releases.get(&version(patch).text_or("").unwrap_or_default());
        named.is_none_or(|named| newest.is_some_and(|newest| named.contains(newest)))
    };
    let guarding = guard.into_iter().flat_map(|guard| &guard.requests).filter_map(|requests| match requests {
        Requests::Patch(patch) => Some((patch.filter, patches.get(patch.index)?)),
        _ => None,
    });
    let kept: BTreeSet<_> = guarding.clone().filter(|(_, patch)| applies(patch)).map(|(filter, _)| filter).collect();
    if let Some((filter, patch)) = guarding.into_iter().find(|(filter, _)| !kept.contains(filter)) {
        return version(patch).refuse(format!("it rules out the only patch for {filter}; remove proxyVersion"));
    }
    let (selected, skipped): (Vec<_>, Vec<_>) = patches.into_iter().partition(applies);
    for field in skipped.iter().map(version) {
        match newest {
            Some(minor) => {
                field.note_superfluous(&format!(
                    "this patch is skipped, because the object has patches for Istio 1.{minor}"
                ));
            }
            None => field
                .note("this patch is skipped, because the expression matches no release of Istio; remove proxyVersion"),
        }
    }
    Ok(selected)
}

fn version<'a>(patch: &Node<'a>) -> Node<'a> {
    patch.at("match.proxy.proxy_version")
}

/// As in Istio, the expression may match any part of a version.
fn minor_releases(pattern: &Pattern) -> BTreeSet<u8> {
    let matches = |version: String| pattern.unanchored().is_some_and(|regex| regex.is_match(&version));
    (0..=MAX_MINOR).filter(|minor| (0..=MAX_PATCH).any(|patch| matches(format!("1.{minor}.{patch}")))).collect()
}
