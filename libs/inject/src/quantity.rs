//! Quantities of CPU and memory in Kubernetes' format: `250m`, `1.5`, `64Mi`, `1e3`.
//!
//! Source: Kubernetes API reference, "Quantity". The original text is kept; the parsed amount is only for comparisons.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

/// A quantity that is not negative.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Quantity {
    text: String,
    nano: i128,
}

/// The error for a text that is not a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not an amount; write a number with a unit, such as 250m, 2, 64Mi or 1G")]
pub struct InvalidQuantity;

/// The maximum length of a quantity's text.
const MAX_TEXT: usize = 24;
/// One in billionths.
const NANO: i128 = 1_000_000_000;

/// Units below one in billionths, and the others in ones.
const SMALL: [(&str, i128); 3] = [("n", 1), ("u", 1_000), ("m", 1_000_000)];
const LARGE: [(&str, i128); 13] = [
    ("Ki", 1 << 10),
    ("Mi", 1 << 20),
    ("Gi", 1 << 30),
    ("Ti", 1 << 40),
    ("Pi", 1 << 50),
    ("Ei", 1 << 60),
    ("k", 1_000),
    ("M", 1_000_000),
    ("G", NANO),
    ("T", 1_000_000_000_000),
    ("P", 1_000_000_000_000_000),
    ("E", 1_000_000_000_000_000_000),
    ("", 1),
];

impl Quantity {
    /// Returns the amount in billionths of its unit, for sums and ratios.
    #[must_use]
    pub fn billionths(&self) -> i128 {
        self.nano
    }
}

impl FromStr for Quantity {
    type Err = InvalidQuantity;
    fn from_str(text: &str) -> Result<Self, InvalidQuantity> {
        let nano = parse_nano(text).ok_or(InvalidQuantity)?;
        Ok(Self { text: text.to_owned(), nano })
    }
}

fn parse_nano(text: &str) -> Option<i128> {
    if text.len() > MAX_TEXT {
        return None;
    }
    let end = text.find(|char: char| !char.is_ascii_digit() && char != '.').unwrap_or(text.len());
    let (number, unit) = text.split_at_checked(end)?;
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    if integer.is_empty() && fraction.is_empty() || fraction.contains('.') {
        return None;
    }
    let digits: i128 = format!("{integer}{fraction}").parse().ok()?;
    let unit_size = unit_nano(unit)?;
    let divisor = 10i128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    digits.checked_mul(unit_size)?.checked_div(divisor)
}

/// Returns the size of a unit in billionths.
fn unit_nano(unit: &str) -> Option<i128> {
    let find = |units: &[(&str, i128)]| units.iter().find(|(name, _)| *name == unit).map(|(_, size)| *size);
    if let Some(nano) = find(&SMALL).or_else(|| find(&LARGE)?.checked_mul(NANO)) {
        return Some(nano);
    }
    let exponent: i32 = unit.strip_prefix(['e', 'E'])?.parse().ok()?;
    // Smaller amounts than a billionth are rounded to 0.
    10i128.checked_pow(u32::try_from(exponent.checked_add(9)?).ok()?)
}

impl PartialEq for Quantity {
    fn eq(&self, other: &Self) -> bool {
        self.nano == other.nano
    }
}

impl Eq for Quantity {}

impl PartialOrd for Quantity {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Quantity {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.nano.cmp(&other.nano)
    }
}

impl fmt::Display for Quantity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl TryFrom<String> for Quantity {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse().map_err(|error: InvalidQuantity| format!("{text:?} {error}"))
    }
}

impl From<Quantity> for String {
    fn from(quantity: Quantity) -> Self {
        quantity.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quantity(text: &str) -> Quantity {
        text.parse().unwrap_or_else(|_| panic!("{text}"))
    }

    #[test]
    fn quantities_equal_those_of_kubernetes() {
        for (left, right) in [
            ("1", "1000m"),
            ("0.5", "500m"),
            (".5", "500m"),
            ("5.", "5"),
            ("1Ki", "1024"),
            ("1e3", "1k"),
            ("1E3", "1k"),
            ("2E", "2000P"),
            ("1.5Gi", "1536Mi"),
            ("1000u", "1m"),
            ("1e-3", "1m"),
        ] {
            assert_eq!(quantity(left), quantity(right), "{left} {right}");
        }
        assert!(quantity("1M") < quantity("1Mi") && quantity("999m") < quantity("1"));
        assert_eq!(quantity("0064Mi").to_string(), "0064Mi", "the text stays");
        for bad in ["", "lots", ".", "-1", "+1", "1 Gi", "1gi", "1KiB", "1e", "1.2.3", "1e99", "0x10", "½", "1é"] {
            assert!(bad.parse::<Quantity>().is_err(), "{bad}");
        }
    }
}
