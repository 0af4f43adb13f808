//! Fuzz targets for what the mesh parses before it knows the sender, or takes from other clusters. `.ci/fuzz` runs them under libFuzzer.
//!
//! A target checks more than the absence of panics: what is accepted must be what was signed, or must have the form that
//! the caller relies on.

#![allow(clippy::unwrap_used, reason = "a target reports a finding by a panic")]

mod certificates;
mod datagrams;
mod http1;
mod istio_metadata;
mod jwts;
mod movable_streams;
mod offers;
mod paths;
mod proxy_protocol;
mod scripts;
mod sni;
mod statements;
mod target;
mod tokens;
mod tunnel_headers;

pub use target::Target;

type Constructor = fn() -> Target;

/// All targets by name.
pub const TARGETS: &[(&str, Constructor)] = &[
    ("certificates", certificates::target),
    ("datagrams", datagrams::target),
    ("http1", http1::target),
    ("istio_metadata", istio_metadata::target),
    ("jwts", jwts::target),
    ("movable_streams", movable_streams::target),
    ("offers", offers::target),
    ("paths", paths::target),
    ("proxy_protocol", proxy_protocol::target),
    ("scripts", scripts::target),
    ("sni", sni::target),
    ("statements", statements::target),
    ("tokens", tokens::target),
    ("tunnel_headers", tunnel_headers::target),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_target_accepts_its_seeds_and_holds_for_their_prefixes() {
        for (name, target) in TARGETS {
            let target = target();
            for (index, seed) in target.seeds.iter().enumerate() {
                assert!(target.run(seed), "{name} refuses seed {index}");
                for length in (0..seed.len()).step_by(7) {
                    target.run(seed.split_at(length).0);
                }
            }
        }
    }
}
