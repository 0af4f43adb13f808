//! Formats times and durations for tables and messages.

use std::time::Duration;

use chrono::{DateTime, Local};

/// Returns a duration in its two largest units: `45s`, `3m 20s`, `2h 5m`, `1d 3h`.
pub fn format_duration(seconds: u64) -> String {
    let join = |large: u64, large_unit: &str, small: u64, small_unit: &str| match small {
        0 => format!("{large}{large_unit}"),
        small => format!("{large}{large_unit} {small}{small_unit}"),
    };
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => join(seconds / 60, "m", seconds % 60, "s"),
        3600..86_400 => join(seconds / 3600, "h", seconds % 3600 / 60, "m"),
        _ => join(seconds / 86_400, "d", seconds % 86_400 / 3600, "h"),
    }
}

/// Returns a time in Unix milliseconds as local time, with the date if it is not today.
pub fn format_time(at_ms: u64) -> String {
    let at = i64::try_from(at_ms).ok().and_then(DateTime::from_timestamp_millis);
    at.map_or_else(|| "-".into(), |at| format_time_relative_to(at.with_timezone(&Local), Local::now()))
}

/// Returns a time in Unix milliseconds as local date and time, in whole seconds.
pub fn format_date_time(at_ms: u64) -> String {
    let at = i64::try_from(at_ms).ok().and_then(DateTime::from_timestamp_millis);
    at.map_or_else(|| "-".into(), |at| at.with_timezone(&Local).format("%Y-%m-%d %H:%M:%S").to_string())
}

fn format_time_relative_to(at: DateTime<Local>, now: DateTime<Local>) -> String {
    let format = if at.date_naive() == now.date_naive() { "%H:%M:%S%.3f" } else { "%Y-%m-%d %H:%M:%S%.3f" };
    at.format(format).to_string()
}

/// Returns the local date and time after this duration from now.
pub fn format_time_from_now(duration: Duration) -> String {
    let duration = chrono::Duration::from_std(duration).ok();
    let at = duration.and_then(|duration| Local::now().checked_add_signed(duration));
    at.map_or_else(|| "-".into(), |at| at.format("%Y-%m-%d %H:%M:%S").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_formatted_in_its_two_largest_units() {
        let texts = [0, 45, 60, 200, 3600, 7500, 86_400, 97_200].map(format_duration);
        assert_eq!(texts, ["0s", "45s", "1m", "3m 20s", "1h", "2h 5m", "1d", "1d 3h"]);
    }

    #[test]
    fn time_of_another_day_has_its_date() {
        let at = |text: &str| DateTime::parse_from_rfc3339(text).unwrap().with_timezone(&Local);
        let noon = at("2026-11-27T12:00:00.5Z");
        let same_day = format_time_relative_to(noon, noon);
        assert!(same_day.ends_with(":00.500") && !same_day.contains("2026"), "{same_day}");
        assert!(format_time_relative_to(noon, at("2026-12-01T12:00:00Z")).starts_with("2026-11-2"));
    }
}
