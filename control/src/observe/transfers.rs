//! Enters the bytes that gateways report into the ledger. Gateways know zones, and only control knows regions.

use std::collections::HashMap;

use isthmus_dashboard::{
    Member,
    summary::{Ledger, TransferKey, Volume},
};
use isthmus_wire::feed::TransferReport;

/// `local` is the name of the local cluster.
pub(super) fn record(ledger: &mut Ledger, reports: Vec<TransferReport>, local: &str, members: &[Member]) {
    let known = members.iter().filter(|member| !member.region.is_empty());
    let regions: HashMap<_, _> = known.map(|member| (member.name.as_str(), member.region.as_str())).collect();
    let own_region = regions.get(local);
    for mut report in reports {
        let is_same_region = own_region.is_some() && regions.get(report.cluster.as_str()) == own_region;
        if report.service.is_empty() {
            // These bytes travel only between the gateways.
            report.crosses_at_caller = Some(false);
            report.crosses_at_server = Some(false);
            ledger.add_overhead(&volume(&report, is_same_region));
        } else {
            let volume = volume(&report, is_same_region);
            ledger
                .add(TransferKey { caller: report.caller, service: report.service, cluster: report.cluster }, &volume);
        }
    }
}

fn volume(report: &TransferReport, is_same_region: bool) -> Volume {
    let bytes_if = |applies: bool| if applies { report.sent.saturating_add(report.received) } else { 0 };
    // A link to another region is billed as that, and not also as a crossing of zones.
    let crosses_on_link = if is_same_region { report.crosses_on_link } else { Some(false) };
    let hops = [report.crosses_at_caller, crosses_on_link, report.crosses_at_server];
    let [at_caller, on_link, at_server] = hops.map(|crosses| bytes_if(crosses == Some(true)));
    let crosses = hops.contains(&Some(true));
    Volume {
        sent: report.sent,
        received: report.received,
        cross_region: bytes_if(!is_same_region),
        at_caller,
        on_link,
        at_server,
        cross_zone: bytes_if(crosses),
        unknown_zone: bytes_if(!crosses && hops.contains(&None)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_crosses_either_regions_or_zones() {
        let report = TransferReport { sent: 1, received: 2, crosses_on_link: Some(true), ..TransferReport::default() };
        let bytes = Volume { sent: 1, received: 2, ..Volume::default() };
        assert_eq!(volume(&report, true), Volume { on_link: 3, cross_zone: 3, ..bytes });
        assert_eq!(volume(&report, false), Volume { cross_region: 3, unknown_zone: 3, ..bytes });
    }
}
