//! CEL's accessors of times and durations, such as `getSeconds`. Expressions hold both types as nanoseconds.

use chrono::{DateTime, Datelike as _, Timelike as _, Utc};

use super::names::Type;

const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1000 * MILLISECOND;

/// Returns a part of a value in nanoseconds.
pub(super) type Accessor = fn(i64) -> i64;

/// Returns the accessor with this name, if the type has it.
pub(super) fn accessor(of: Type, name: &str) -> Option<Accessor> {
    let accessor: Accessor = match (of, name) {
        (Type::Duration, "getHours") => |duration| duration / (3600 * SECOND),
        (Type::Duration, "getMinutes") => |duration| duration / (60 * SECOND),
        (Type::Duration, "getSeconds") => |duration| duration / SECOND,
        // As in Envoy, this accessor alone leaves out the larger units: 1.2 s gives 200.
        (Type::Duration, "getMilliseconds") => |duration| duration % SECOND / MILLISECOND,
        (Type::Time, "getFullYear") => |time| utc(time).year().into(),
        (Type::Time, "getMonth") => |time| utc(time).month0().into(),
        (Type::Time, "getDate") => |time| utc(time).day().into(),
        (Type::Time, "getDayOfMonth") => |time| utc(time).day0().into(),
        (Type::Time, "getDayOfWeek") => |time| utc(time).weekday().num_days_from_sunday().into(),
        (Type::Time, "getDayOfYear") => |time| utc(time).ordinal0().into(),
        (Type::Time, "getHours") => |time| utc(time).hour().into(),
        (Type::Time, "getMinutes") => |time| utc(time).minute().into(),
        (Type::Time, "getSeconds") => |time| utc(time).second().into(),
        (Type::Time, "getMilliseconds") => |time| utc(time).timestamp_subsec_millis().into(),
        _ => return None,
    };
    Some(accessor)
}

/// Returns true if any type has an accessor with this name. A time has them all.
pub(super) fn is_accessor(name: &str) -> bool {
    accessor(Type::Time, name).is_some()
}

fn utc(nanoseconds: i64) -> DateTime<Utc> {
    DateTime::from_timestamp_nanos(nanoseconds)
}
