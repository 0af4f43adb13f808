//! The firewall rules that redirect a pod's traffic through its sidecar.
//!
//! The init container `isthmus capture` and the node agent both use this crate, so a pod gets the same rules from either.
//! Everything acts on the network namespace of the calling thread. Applying the rules again has the same result.
//!
//! ```text
//!  Options ─► Settings ─► rules ─┬─► nft        `nft -f -`
//!                                └─► iptables   `iptables-restore --noflush`, if the kernel has no nf_tables
//! ```
//! Both texts are rendered from one list of rules, so they cannot differ.
//!
//! | module | content |
//! | --- | --- |
//! | [`options`], [`settings`] | what is captured, as a command line and as a value |
//! | `rules` | the rules |
//! | [`nft`], [`iptables`] | the rules as text |
//! | [`mod@apply`], `program` | runs nft or iptables, and checks the result |
//! | [`ambient`], [`probes`] | the rules of a pod without a sidecar, and those on its node for its probes; nftables only |
//! | `refusals` | the rules that refuse connections to pods that are down; nftables only |
//! | `netlink` | the address and routes that the sidecar needs |
//! | [`gate`] | lets a pod without privileges learn that its rules are active |
//! | [`error`] | the failures, each with its remedy |

pub mod ambient;
pub mod apply;
pub mod error;
pub mod gate;
pub mod iptables;
mod netlink;
pub mod nft;
pub mod options;
pub mod probes;
mod program;
mod refusals;
mod rules;
pub mod settings;

pub use self::{
    apply::{Backend, Ensured, Program, apply, ensure},
    error::Error,
    options::Options,
    settings::Settings,
};
