//! What objects cost control and the proxies, and the limits on that.
//!
//! The length of a text says little about its cost. Aliases repeat values, a route is compiled once for each of its hosts,
//! and a regular expression of ten bytes can compile to a megabyte. So the limits apply to a [`Cost`].

use std::ops::{Add, Sub};

/// The largest file, in bytes. etcd stores objects of at most 1.5 MiB.
pub const MAX_FILE_BYTES: usize = 4 << 20;

/// The cost of one or more objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// The size: the bytes of all names and values with aliases written out, and a fixed amount for each value. What is
    /// compiled once for each host counts once for each host.
    pub bytes: usize,
    /// The estimated size of the regular expressions once they are compiled.
    pub pattern_bytes: usize,
}

impl Cost {
    /// The limit of a file. Ordinary YAML of [`MAX_FILE_BYTES`] has about half this size.
    pub const FILE_LIMIT: Self = Self { bytes: 32 << 20, pattern_bytes: 64 << 20 };

    /// Returns the limit of all objects of one kind in one namespace. Each kind has its own, so that the routes of a
    /// namespace displace neither its Services nor its policies.
    #[must_use]
    pub fn limit_of_kind(kind: &str) -> Self {
        // These kinds grow with the workloads, and cost little beyond their own size.
        let is_bulky = matches!(
            kind,
            "Service" | "ServiceExport" | "EndpointSlice" | "WorkloadEntry" | "Secret" | "ConfigMap" | "Namespace"
        );
        Self { bytes: if is_bulky { 64 << 20 } else { 16 << 20 }, pattern_bytes: 32 << 20 }
    }

    /// Names the part of a limit that this cost exceeds, and the remedy. The text follows the word "exceed".
    #[must_use]
    pub fn excess_over(self, limit: Self) -> Option<String> {
        if self.pattern_bytes > limit.pattern_bytes {
            let remedy = "use fewer of them, and write `+` or `*` in place of counts such as `{1,900}`";
            return Some(format!("{} MiB of compiled regular expressions; {remedy}", limit.pattern_bytes >> 20));
        }
        let counting = "in which aliases are written out and routes count once for each host";
        (self.bytes > limit.bytes)
            .then(|| format!("a size of {} MiB, {counting}; use fewer values, aliases or hosts", limit.bytes >> 20))
    }
}

impl Add for Cost {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_add(other.bytes),
            pattern_bytes: self.pattern_bytes.saturating_add(other.pattern_bytes),
        }
    }
}

impl Sub for Cost {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self {
            bytes: self.bytes.saturating_sub(other.bytes),
            pattern_bytes: self.pattern_bytes.saturating_sub(other.pattern_bytes),
        }
    }
}
