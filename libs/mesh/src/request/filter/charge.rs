//! The buckets from which a request must get a token, and the descriptors that it has.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};

use super::Call;
use crate::{
    model::filter::{
        Action, Bucket, Descriptor, DescriptorEntry, DescriptorRule, Direction, Filter, Level, LocalLimit, Property,
        Rejection, Sharing,
    },
    request::route::is_sampled,
};

/// One token that a request needs.
#[derive(Clone, Copy, Debug)]
pub struct Charge<'a> {
    /// Names the bucket, alike in all proxies. It is a hash, so that no header's value is kept or sent to control.
    pub key: u64,
    /// The size and rate of the bucket.
    pub bucket: Bucket,
    /// `None`: the bucket is the proxy's own.
    pub sharing: Option<Sharing>,
    /// The response if there is no token. `None`: the request passes all the same.
    pub rejection: Option<&'a Rejection>,
}

/// Returns the charges of a request under the filters that apply to it. Those of the proxy's own buckets come first.
pub fn charges<'a>(filters: &[&'a Filter], request: &Call<'_>, mut random: impl FnMut() -> u32) -> Vec<Charge<'a>> {
    let mut charges = vec![];
    for filter in filters {
        match &filter.action {
            Action::Limit(limit) => {
                let key = hash((key_of(filter, &limit.per, request), limit.bucket));
                charges.push(Charge {
                    key,
                    bucket: limit.bucket,
                    sharing: limit.sharing,
                    rejection: Some(&limit.rejection),
                });
            }
            Action::LocalLimit(own) if filter.level == Level::Listener => {
                let (filter, limit) = replacement(filters, &own.name).unwrap_or((filter, own));
                if !is_sampled(limit.enabled_percent, random()) {
                    continue;
                }
                let rejection = is_sampled(limit.enforced_percent, random()).then_some(&limit.rejection);
                let base = key_of(filter, instances(filter.level, request.arrival.direction), request);
                charges.extend(local_buckets(limit, filters, request).into_iter().map(|(descriptor, bucket)| {
                    let key = hash((base, request.arrival.direction, &limit.name, descriptor, bucket));
                    Charge { key, bucket, sharing: None, rejection }
                }));
            }
            _ => {}
        }
    }
    charges.sort_by_key(|charge| charge.sharing.is_some());
    charges
}

/// Returns the most specific settings for the listener's local limit with this name.
fn replacement<'a>(filters: &[&'a Filter], name: &str) -> Option<(&'a Filter, &'a LocalLimit)> {
    let all = filters.iter().filter_map(|filter| match &filter.action {
        Action::LocalLimit(limit) if filter.level > Level::Listener && limit.name == name => Some((*filter, limit)),
        _ => None,
    });
    all.max_by_key(|(filter, _)| filter.level)
}

/// Each listener, host or route that a patch of Envoy's configuration matches has its own buckets. An inbound port has
/// one host with one route there.
fn instances(level: Level, direction: Direction) -> &'static [Property] {
    match (level, direction) {
        (Level::Listener | Level::Port, _) | (_, Direction::Inbound) => &[Property::TargetPort],
        (Level::Host, _) => &[Property::Port, Property::RouteTable],
        (Level::Route, _) => &[Property::Port, Property::RouteTable, Property::Route],
    }
}

fn local_buckets(limit: &LocalLimit, filters: &[&Filter], request: &Call<'_>) -> Vec<(Descriptor, Bucket)> {
    let of_request = match limit.rules.as_slice() {
        [] => descriptors(filters, limit.stage, request),
        rules => rules.iter().filter_map(|rule| describe(rule, request)).collect(),
    };
    let bucket_of = |descriptor: Descriptor| {
        let covers = |own: &Descriptor| {
            own.len() == descriptor.len()
                && own.iter().zip(&descriptor).all(|(own, entry)| own == entry || own.0 == entry.0 && own.1.is_empty())
        };
        let (_, bucket) =
            limit.descriptors.iter().filter(|(own, _)| covers(own)).min_by_key(|(own, _)| *own != descriptor)?;
        Some((descriptor, *bucket))
    };
    let mut buckets: Vec<_> = of_request.into_iter().filter_map(bucket_of).collect();
    buckets.sort_by_key(|(_, bucket)| std::cmp::Reverse(bucket.period / bucket.requests.max(1)));
    if buckets.is_empty() || limit.always_uses_bucket {
        buckets.extend(limit.bucket.map(|bucket| (vec![], bucket)));
    }
    buckets
}

/// Returns the descriptors of a request for a limit of this stage.
#[must_use]
pub fn descriptors(filters: &[&Filter], stage: u32, request: &Call<'_>) -> Vec<Descriptor> {
    let all = filters.iter().filter_map(|filter| match &filter.action {
        Action::Describe(rules) => Some((filter.level, rules)),
        _ => None,
    });
    let most_specific = all.clone().map(|(level, _)| level).max();
    let rules = all.filter(|(level, _)| Some(*level) == most_specific).flat_map(|(_, rules)| rules);
    rules.filter(|rule| rule.stage == stage).filter_map(|rule| describe(rule, request)).collect()
}

fn describe(rule: &DescriptorRule, request: &Call<'_>) -> Option<Descriptor> {
    let mut descriptor = vec![];
    for (key, entry) in &rule.entries {
        let value = match entry {
            DescriptorEntry::Required(property) => Some(request.value(property)?),
            DescriptorEntry::Optional(property) => request.value(property),
            DescriptorEntry::If(conditions, value) if request.meets(conditions) => Some(value.into()),
            DescriptorEntry::Unless(conditions, value) if !request.meets(conditions) => Some(value.into()),
            _ => return None,
        };
        descriptor.extend(value.map(|value| (key.clone(), value.into_owned())));
    }
    (!descriptor.is_empty()).then_some(descriptor)
}

/// Of a repeated header only the first value counts, so that a client gets no new bucket by adding a second one.
fn key_of(filter: &Filter, per: &[Property], request: &Call<'_>) -> u64 {
    per.iter().fold(hash(&filter.origin), |key, property| {
        let (value, is_list) = (request.value(property), matches!(property, Property::Header(_)));
        hash((key, value.as_ref().map(|value| value.split(|letter| is_list && letter == ',').next())))
    })
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}
