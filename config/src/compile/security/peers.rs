//! Compiles PeerAuthentications. Of several on one level, the oldest counts, as in Istio.

use isthmus_core::model::security::{MtlsMode, PeerPolicy};

use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::{local_objects::Located, workloads::selects},
    },
    resource::istio::peer_authentication::{Mode, PeerAuthenticationSpec},
};

/// Compiles an object that comes after `earlier`, or says why it has no effect.
pub(super) fn compile(
    located: &Located,
    spec: &PeerAuthenticationSpec,
    is_root: bool,
    earlier: &[PeerPolicy],
) -> Result<PeerPolicy, Finding> {
    let labels = spec.selector.match_labels.clone();
    if is_root && !labels.is_empty() {
        let reason = "as in Istio, a PeerAuthentication with a selector is ignored in the root namespace; move it to \
                      the namespace of its workloads";
        return Err(located.finding(Kind::FullyInvalid, "spec.selector", reason.into()));
    }
    let covers = |other: &&PeerPolicy| other.labels.is_empty() == labels.is_empty() && selects(&other.labels, &labels);
    if let Some(PeerPolicy { origin, .. }) = earlier.iter().find(covers) {
        let reason = format!("PeerAuthentication {origin} comes first for the same workloads; merge the two");
        return Err(located.finding(Kind::Conflicted, "spec.selector", reason));
    }
    Ok(PeerPolicy {
        origin: located.qualified_name(),
        labels,
        mode: mode(spec.mtls.mode),
        ports: spec.ports().filter_map(|(port, own)| Some((port, mode(own)?))).collect(),
    })
}

fn mode(mode: Mode) -> Option<MtlsMode> {
    match mode {
        Mode::Unset => None,
        Mode::Disable => Some(MtlsMode::Disable),
        Mode::Permissive => Some(MtlsMode::Permissive),
        Mode::Strict => Some(MtlsMode::Strict),
    }
}
