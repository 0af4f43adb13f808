//! Makes the resource records of a zone, each with the time for which it may be cached.

use std::{collections::BTreeSet, net::IpAddr, str::FromStr};

use hickory_proto::rr::{
    Name, RData, Record, RecordType,
    rdata::{A, AAAA, CNAME, PTR, SOA, SRV, TXT},
};

use super::Port;

/// The seconds for which the address of a service may be cached. Services come and go.
pub(super) const SERVICE_TTL: u32 = 5;
/// The seconds for which the address of a pod may be cached. Clients are to follow a pod that moves within two.
pub(super) const POD_TTL: u32 = 1;
/// The seconds for which a missing name may be cached. Members of a database ask for each other before they exist.
const NEGATIVE_TTL: u32 = 1;
/// The version of the DNS schema of the Multi-Cluster Services API that the zone follows.
const SCHEMA_VERSION: &str = "1.0.0";

/// Returns the records of those addresses that have the queried type.
pub(super) fn addresses<'a>(
    name: &Name,
    addresses: impl IntoIterator<Item = &'a IpAddr>,
    record_type: RecordType,
    ttl: u32,
) -> Vec<Record> {
    // Pods of two clusters may have the same address, and a set of records has no duplicates (RFC 2181, 5).
    let mut seen = BTreeSet::new();
    let distinct = addresses.into_iter().filter(|address| seen.insert(**address));
    let data = distinct.filter_map(|address| match (address, record_type) {
        (IpAddr::V4(address), RecordType::A) => Some(RData::A(A(*address))),
        (IpAddr::V6(address), RecordType::AAAA) => Some(RData::AAAA(AAAA(*address))),
        _ => None,
    });
    data.map(|data| Record::from_rdata(name.clone(), ttl, data)).collect()
}

/// Returns an SRV record for each number among the ports. A record has no protocol, so TCP and UDP may share one.
pub(super) fn srv<'a>(name: &Name, target: &str, ports: impl Iterator<Item = &'a Port>, ttl: u32) -> Vec<Record> {
    // The labels of a pod's name may add up to more than a name can have.
    let Some(target) = absolute(target) else { return vec![] };
    let mut seen = BTreeSet::new();
    let record = |port: &Port| {
        // All targets are equal. Kubernetes' DNS uses the weight 100 too.
        Record::from_rdata(name.clone(), ttl, RData::SRV(SRV::new(0, 100, port.number, target.clone())))
    };
    ports.filter(|port| seen.insert(port.number)).map(record).collect()
}

pub(super) fn cname(name: &Name, target: Name) -> Record {
    Record::from_rdata(name.clone(), SERVICE_TTL, RData::CNAME(CNAME(target)))
}

pub(super) fn ptr(name: &Name, host: &str) -> Option<Record> {
    Some(Record::from_rdata(name.clone(), SERVICE_TTL, RData::PTR(PTR(absolute(host)?))))
}

pub(super) fn schema_version(name: &Name) -> Option<Record> {
    let text = TXT::try_from(SCHEMA_VERSION.to_owned()).ok()?;
    Some(Record::from_rdata(name.clone(), SERVICE_TTL, RData::TXT(text)))
}

/// Returns the record that limits how long a negative answer is cached (RFC 2308).
pub(super) fn soa(domain: &str) -> Option<Record> {
    let server = absolute(&format!("ns.dns.{domain}"))?;
    let soa = SOA::new(server, absolute("isthmus")?, 1, 7200, 1800, 86400, NEGATIVE_TTL);
    Some(Record::from_rdata(absolute(domain)?, NEGATIVE_TTL, RData::SOA(soa)))
}

/// Parses a host name without a final dot.
pub(super) fn absolute(host: &str) -> Option<Name> {
    Name::from_str(&format!("{host}.")).ok()
}
