//! What Linux can tell about TCP beyond the bytes of a connection. On other systems the crate is empty.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`probe`] | whether a port is open, without a connection that its server would see |
//! | [`peer`] | which user has opened a connection, even if that user has closed it since |
//! | [`source`] | a source address that a server on loopback does not take for a local one |
//! | [`nftables`], [`netlink`] | messages to the kernel |

#![cfg(target_os = "linux")]

#[doc(hidden)]
pub mod internal;
pub mod netlink;
pub mod nftables;
pub mod peer;
pub mod probe;
mod saved_syn;
pub mod source;
