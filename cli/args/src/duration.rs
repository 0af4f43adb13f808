//! Parses durations.

use std::time::Duration;

use isthmus_mesh::duration;

/// Parses a positive whole number with one of the units `s`, `m`, `h` and `d`.
pub fn parse_simple_duration(text: &str) -> Result<Duration, String> {
    let malformed = || format!("{text:?} is not a duration; write a number and one of s, m, h, d, such as 1h");
    let (number, unit) = text.split_at_checked(text.len().saturating_sub(1)).ok_or_else(malformed)?;
    let seconds = match unit {
        "s" => 1,
        "m" => 60,
        "h" => 3600,
        "d" => 86_400,
        _ => return Err(malformed()),
    };
    let number = number.parse::<u64>().map_err(|_| malformed())?;
    number.checked_mul(seconds).filter(|total| *total > 0).map(Duration::from_secs).ok_or_else(malformed)
}

/// Parses a number with one of the units `s`, `m`, `h` and `d`, or a duration as Istio writes it, such as `0s` and `2m30s`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    duration::parse(text).map_or_else(|| parse_simple_duration(text), Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simple_duration_is_a_number_and_a_unit() {
        assert_eq!(parse_simple_duration("1h"), Ok(Duration::from_secs(3600)));
        assert_eq!(parse_simple_duration("7d"), Ok(Duration::from_secs(604_800)));
        for invalid in ["", "h", "1", "0s", "-1s", "1y", "99999999999999999999d", "1ü"] {
            assert!(parse_simple_duration(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_duration_may_be_zero_or_have_two_units() {
        assert_eq!(parse_duration("0s"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("2m30s"), Ok(Duration::from_secs(150)));
        assert_eq!(parse_duration("1d"), Ok(Duration::from_secs(86_400)));
        assert!(parse_duration("soon").unwrap_err().contains("is not a duration"));
    }
}
