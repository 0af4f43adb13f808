//! The sort keys that decide between Gateways, and between the objects at one Gateway.

use std::sync::Arc;

/// Orders Gateways, or the objects with routes at one Gateway: by age, and then by names. The default comes first.
pub(super) type Precedence = Arc<(u64, [String; 3])>;
/// A Gateway, and the index of a server in it.
pub(super) type ServerOrder = (Precedence, usize);
/// An object, and the index of a virtual host in it.
pub(super) type SourceOrder = (Precedence, usize);
