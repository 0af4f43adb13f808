//! The limits on which proxies and control agree for [reports of calls](crate::feed::CallReport).

use std::time::Duration;

/// How long a call is remembered after its last use.
pub const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// The most calls of a workload. An ingress may lead to thousands of services.
pub const MAX_CALLS: usize = 4096;
/// The most calls of a workload to hosts that no object names.
pub const MAX_UNLISTED: usize = 64;
/// The host of the one TCP call, with port 0, that stands for all calls beyond [`MAX_UNLISTED`].
pub const FURTHER_HOSTS: &str = "*";
/// The methods that are reported by name.
pub const METHODS: [&str; 9] = ["GET", "POST", "PUT", "DELETE", "PATCH", "HEAD", "OPTIONS", "CONNECT", "TRACE"];
