//! The federation: a Raft-replicated store that clusters share without sharing keys.
//!
//! Raft trusts its leader, and in a small mesh every cluster is a voter. So a log entry proves nothing by itself. Each
//! cluster has a federation key, which its join entry names, and every member verifies each statement with it before
//! applying it. A compromised member can stop writes, and cannot forge anything.
//!
//! ```text
//!  control ─ publish ─► store ─ statement ─► sessions ═══► store of every other member ─ watch ─► its control
//!                         └─── batch ───► Raft log ═══► state ──┘
//! ```
//!
//! | module | what it does |
//! | --- | --- |
//! | [`state`] | The replicated state machine: pure, and verifies everything |
//! | [`mod@raft`] | Runs openraft with redb files, over sessions |
//! | [`log_check`] | Keeps a member with an older copy of its log out of votes and replication |
//! | [`session`] | One stream between two members, opened by either side |
//! | `dialer` | Connects to another member, over TCP or QUIC |
//! | `address_hints` | Addresses of moved clusters, from an operator or a token |
//! | `membership` | Decides who is a member, from the log and from what is known ahead of it: pure |
//! | [`store`], [`watcher`] | What this member knows now, and the history that watchers resume from |
//! | [`repair`] | Anti-entropy: two members compare their states, and fetch what they lack |
//! | [`batch`] | Decides which statements go into the log, and when |
//! | [`voters`] | Decides which members vote |
//! | [`token`], [`join`] | Join tokens, and how a cluster joins |
//! | [`member`] | The running member and its background tasks |
//! | [`exchange`] | Carries summaries and calls between control planes, outside the log |
//! | [`problems`] | What the member reports to `isthmus status` and `isthmus check` |
//! | [`backup`] | The file of a backup |
//! | [`grpc`], [`admin`] | The gRPC service, and the HTTP routes for operators |
//! | `compat` | The forms of earlier releases, which the member itself does not use |

mod address_hints;
pub mod admin;
pub mod backup;
pub mod batch;
mod blocking;
mod compat;
mod config;
mod dialer;
mod error;
pub mod exchange;
pub mod grpc;
pub mod join;
pub mod log_check;
pub mod member;
mod membership;
pub mod metrics;
pub mod problems;
pub mod raft;
pub mod repair;
mod run;
pub mod session;
pub mod state;
pub mod store;
pub mod token;
pub mod voters;
pub mod watcher;

pub use config::{Admit, Config, Fleet, Timing};
pub use error::{Error, Refusal};
pub use run::{run, serve};
