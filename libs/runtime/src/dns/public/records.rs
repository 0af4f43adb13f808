//! The records of a public zone, and the response to each question.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    sync::atomic::{AtomicBool, Ordering},
};

use hickory_proto::{
    ProtoError,
    op::ResponseCode,
    rr::{
        DNSClass, Name, RData, Record, RecordType,
        rdata::{CNAME, NS, SOA},
    },
};
use isthmus_mesh::public_dns::{Answer, DomainName, FULL_SHARE, Settings, Target};

use crate::dns::message::{Question, Response};

/// Resolvers must remember the name servers for much longer than an answer, or each failover would wait for the parent.
const NAME_SERVER_TTL: u32 = 3600;
/// The zone has no secondaries, so its serial never changes, and its timers are the usual ones without any effect.
const SERIAL: u32 = 1;
const REFRESH: i32 = 14_400;
const RETRY: i32 = 3600;
const EXPIRE: i32 = 1_209_600;

/// What became of a query. It is the label of a metric.
pub(super) type Outcome = &'static str;

/// The content of a zone at one moment.
#[derive(Debug)]
pub struct Records {
    origin: Name,
    ttl: u32,
    soa: Record,
    name_servers: Vec<RData>,
    /// A name without an entry has only names below it.
    names: HashMap<Name, Option<Entry>>,
}

#[derive(Debug)]
struct Entry {
    relative_name: DomainName,
    own: Vec<RData>,
    /// Another cluster, and the percentage of the answers that name it.
    other: Option<(Vec<RData>, u8)>,
    is_asked: AtomicBool,
}

impl Records {
    /// Builds the records of a zone.
    ///
    /// # Errors
    /// Fails if a name is too long.
    pub fn new(settings: &Settings, answers: &BTreeMap<DomainName, Answer>) -> Result<Self, ProtoError> {
        let origin = absolute(&settings.zone)?;
        let ttl = u32::try_from(settings.ttl.as_secs()).unwrap_or(u32::MAX);
        let name_servers = settings.clusters.values().map(absolute).collect::<Result<Vec<_>, _>>()?;
        let mut names = HashMap::new();
        for (relative_name, answer) in answers {
            let name = Name::from_ascii(relative_name.as_str())?.append_domain(&origin)?;
            // A resolver that minimises its queries asks for each ancestor, and takes NXDOMAIN for the end (RFC 8020).
            let ancestors = std::iter::successors(Some(name.base_name()), |below| Some(below.base_name()));
            for ancestor in ancestors.take_while(|ancestor| *ancestor != origin) {
                names.entry(ancestor).or_insert(None);
            }
            let other = match &answer.other {
                Some((target, percent)) => Some((data_of(target)?, *percent)),
                None => None,
            };
            let own = data_of(&answer.own)?;
            let entry = Entry { relative_name: relative_name.clone(), own, other, is_asked: AtomicBool::new(false) };
            names.insert(name, Some(entry));
        }
        // The zone itself gets no mail, so its contact is that of its parent.
        let contact = origin.base_name().prepend_label("hostmaster").unwrap_or_else(|_| origin.clone());
        let primary = name_servers.first().unwrap_or(&origin).clone();
        let soa = RData::SOA(SOA::new(primary, contact, SERIAL, REFRESH, RETRY, EXPIRE, ttl));
        Ok(Self {
            soa: Record::from_rdata(origin.clone(), ttl, soa),
            name_servers: name_servers.into_iter().map(|name| RData::NS(NS(name))).collect(),
            origin,
            ttl,
            names,
        })
    }

    /// Returns the names that a resolver has asked for since these records were built.
    pub fn asked(&self) -> impl Iterator<Item = &DomainName> {
        let entries = self.names.values().flatten();
        entries.filter(|entry| entry.is_asked.load(Ordering::Relaxed)).map(|entry| &entry.relative_name)
    }

    pub(super) fn respond(&self, question: &Question, random: &mut fastrand::Rng) -> (Response, Outcome) {
        let name = question.name();
        let wanted = question.record_type();
        let is_transfer = matches!(wanted, RecordType::AXFR | RecordType::IXFR);
        if question.class() != DNSClass::IN || is_transfer || !self.origin.zone_of(name) {
            return (Response::code(ResponseCode::Refused), "refused");
        }
        let (mut data, ttl, outcome) = match self.names.get(name) {
            Some(Some(entry)) => {
                let (data, outcome) = entry.choose(wanted, random);
                (data, self.ttl, outcome)
            }
            Some(None) => (vec![], self.ttl, "no_data"),
            None if *name != self.origin => return (self.without_records(ResponseCode::NXDomain), "no_name"),
            None => match wanted {
                RecordType::NS => (self.name_servers.clone(), NAME_SERVER_TTL, "zone"),
                RecordType::SOA | RecordType::ANY => (vec![self.soa.data.clone()], self.ttl, "zone"),
                _ => (vec![], self.ttl, "no_data"),
            },
        };
        // NXDOMAIN would hide the other types of the name too.
        if data.is_empty() {
            return (self.without_records(ResponseCode::NoError), "no_data");
        }
        // Many clients take only the first address.
        random.shuffle(&mut data);
        // The owner has the letter case of the question, which resolvers randomise and compare.
        let records = data.into_iter().map(|data| Record::from_rdata(name.clone(), ttl, data)).collect();
        (Response { code: ResponseCode::NoError, records, authority: vec![], authoritative: true }, outcome)
    }

    fn without_records(&self, code: ResponseCode) -> Response {
        Response { code, records: vec![], authority: vec![self.soa.clone()], authoritative: true }
    }
}

impl Entry {
    fn choose(&self, wanted: RecordType, random: &mut fastrand::Rng) -> (Vec<RData>, Outcome) {
        self.is_asked.store(true, Ordering::Relaxed);
        let (all, outcome) = match &self.other {
            Some((other, percent)) if random.u8(..FULL_SHARE) < *percent => (other, "other_cluster"),
            _ => (&self.own, "own_cluster"),
        };
        let data = match wanted {
            // One record is a valid answer, and amplifies least (RFC 8482, 4.1).
            RecordType::ANY => all.iter().take(1).cloned().collect(),
            _ => all.iter().filter(|data| [wanted, RecordType::CNAME].contains(&data.record_type())).cloned().collect(),
        };
        (data, outcome)
    }
}

fn absolute(name: &DomainName) -> Result<Name, ProtoError> {
    Name::from_ascii(format!("{name}."))
}

fn data_of(target: &Target) -> Result<Vec<RData>, ProtoError> {
    match target {
        Target::Addresses(addresses) => Ok(addresses.iter().map(|address: &IpAddr| RData::from(*address)).collect()),
        Target::Alias(name) => Ok(vec![RData::CNAME(CNAME(absolute(name)?))]),
        _ => Err("the addresses are of an unknown kind".into()),
    }
}
