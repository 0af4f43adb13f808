//! Runs the scripts of Envoy's Lua filter, so that a script harms only its own request. `docs/architecture/scripts.md` has
//! the reasons for this design, and `docs/traffic/lua.md` the API.
//!
//! ```text
//!  Engine ─► Program ─► Instance ─► envoy_on_request(handle) ─► api ─► Host
//!  a thread  a script   a Lua state        on a fiber                  the proxy
//! ```
//! A *run* is one call of `envoy_on_request` or `envoy_on_response`. It has an instance to itself until it ends, and runs
//! on a stack of its own. So it can be suspended anywhere: while it waits for a body or a call, and whenever it has used up
//! a time slice. An instance that has hit a limit is dropped, and no other request notices.
//!
//! The crate knows Envoy's API, but neither HTTP nor the mesh. What a script may change or call is up to the [`Host`].
//!
//! | module | purpose |
//! | --- | --- |
//! | [`check`] | finds syntax errors and uses of what is not offered, without running a script |
//! | `engine` | the programs of one thread, their idle instances, and the loop of a run |
//! | `instance`, `sandbox` | a Lua state with a script, and the standard library that it gets |
//! | `execution` | the state of a run: its time, its stack, and why it must stop |
//! | `fiber` | a stack on which a run can be suspended |
//! | `address_space` | keeps the heap at the addresses that LuaJIT can use |
//! | `api` | the objects of Envoy's API |
//! | `pattern` | Lua's patterns, in a form that can be interrupted |
//! | `host` | what a proxy provides |
//! | [`limits`], `failure` | the limits, and how a run can fail |

#[cfg(target_os = "linux")]
mod address_space;
mod api;
pub mod check;
mod engine;
mod execution;
mod failure;
mod fiber;
mod host;
mod instance;
pub mod limits;
mod pattern;
mod sandbox;
mod tokens;

pub use self::{
    engine::{Callback, Engine, Program},
    failure::Failure,
    host::{Call, Change, Ended, Host, LogLevel, Message, Property, Section, Wait},
};
