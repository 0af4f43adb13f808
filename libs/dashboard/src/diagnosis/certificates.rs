//! Certificate authorities and certificates that expire. The last summary of a cluster counts however old it is, because
//! a cluster whose certificates have expired sends none.

use super::symptom::Symptom;
use crate::{
    api::{RootRole, TrustDomain, overview::ProblemKind},
    state::State,
    summary::ClusterStatus,
};

/// An authority is mentioned this long before it expires, at the earliest.
const WARNING_MS: u64 = 30 * 24 * 3_600_000;
/// A certificate is renewed while at least this percentage of its lifetime is left.
const LEFT_AT_RENEWAL: u64 = 45;
/// Certificates are mentioned once their cluster has been silent for this percentage of their lifetime.
const NOTABLE_SILENCE: u64 = 5;

pub(super) fn symptoms(state: &State) -> Vec<Symptom> {
    let mut symptoms = vec![];
    // A machine renews its certificates when it wakes up.
    for name in state.names().filter(|name| !state.is_offline(name)) {
        let Some(received) = state.received.get(name) else { continue };
        let domain = &received.summary.trust.domain;
        symptoms.extend(authority(name.as_str(), domain, state.now_ms));
        symptoms.extend(state.current(name).and_then(|summary| refused(name.as_str(), &summary.status)));
        if state.current(name).is_none() {
            let silent_ms = state.now_ms.saturating_sub(received.at_ms);
            symptoms.extend(not_renewed(name.as_str(), domain.leaves.lifetime_ms, silent_ms));
        }
    }
    symptoms
}

fn authority(cluster: &str, domain: &TrustDomain, now_ms: u64) -> Option<Symptom> {
    let signer = domain.roots.iter().find(|root| root.role == RootRole::Signing)?;
    let left_ms = signer.not_after_ms.saturating_sub(now_ms);
    // An intermediate authority may live for days only, and its issuer usually renews it when a third of that is left.
    let quarter_ms = signer.not_after_ms.saturating_sub(signer.not_before_ms) / 4;
    if left_ms > WARNING_MS.min(quarter_ms) {
        return None;
    }
    let remedy = if signer.source == "own" {
        format!("run `isthmus trust rotate {cluster}`")
    } else {
        format!("put a new CA into the Secret or the directory cacerts of {cluster}")
    };
    let subject = format!("the certificate authority of {cluster}");
    let symptom = |kind, text| Symptom::new(kind, text).cluster(cluster).remedy(&remedy).after_ms(0);
    if left_ms == 0 {
        let ago = span(now_ms.saturating_sub(signer.not_after_ms));
        let text = format!("{subject} expired {ago} ago, so new connections in, from and to {cluster} fail");
        return Some(symptom(ProblemKind::AuthorityExpired, text));
    }
    let expiring = symptom(ProblemKind::AuthorityExpiring, format!("{subject} expires in {}", span(left_ms)));
    Some(if domain.roots.iter().any(|root| root.role == RootRole::Announced) {
        expiring.remedy("its successor is announced, and signs once the other clusters trust it").notice()
    } else {
        expiring
    })
}

fn refused(cluster: &str, status: &ClusterStatus) -> Option<Symptom> {
    let reasons: Vec<_> = status.authority_faults().collect();
    if reasons.is_empty() {
        return None;
    }
    let text = format!("in {cluster}, {}", reasons.join("; also, "));
    let remedy = "correct cacerts; until then the last valid authority signs, and what was revoked stays revoked";
    Some(Symptom::new(ProblemKind::AuthorityRefused, text).cluster(cluster).remedy(remedy).after_ms(0))
}

fn not_renewed(cluster: &str, lifetime_ms: u64, silent_ms: u64) -> Option<Symptom> {
    let percent_ms = lifetime_ms / 100;
    if lifetime_ms == 0 || silent_ms < percent_ms * NOTABLE_SILENCE {
        return None;
    }
    let consequence = match (percent_ms * LEFT_AT_RENEWAL).checked_sub(silent_ms) {
        Some(left_ms) => format!("its certificates begin to expire in {}", span(left_ms)),
        None if silent_ms < lifetime_ms => {
            format!("its certificates are expiring, the last in {}", span(lifetime_ms - silent_ms))
        }
        None => "its certificates have expired, and new connections fail".into(),
    };
    let text =
        format!("{cluster} has not reported for {}; if its control plane is down, {consequence}", span(silent_ms));
    let remedy = format!("start the control plane of {cluster}, which renews them");
    Some(Symptom::new(ProblemKind::CertificatesExpiring, text).cluster(cluster).remedy(remedy))
}

/// Formats a time in its largest suitable unit.
pub(super) fn span(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds @ 7_200..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_that_certificates_have_left_without_control_is_named() {
        const HOUR_MS: u64 = 3_600_000;
        let after = |hours: u64| not_renewed("west", 24 * HOUR_MS, hours * HOUR_MS).map(|one| one.to_problem(0).text);
        assert_eq!(after(1), None);
        assert!(after(2).unwrap().ends_with("begin to expire in 8 h"));
        assert!(after(12).unwrap().ends_with("the last in 12 h"));
        assert!(after(24).unwrap().contains("have expired"));
    }
}
