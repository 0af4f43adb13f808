//! Runs the scripts of Envoy's Lua filter, so that a script harms only its own request. `docs/architecture/scripts.md` has
//! the reasons for this design, and `docs/traffic/lua.md` the API.
//!
//! ```text
//!  Engine ─► Program ─► Instance ─► envoy_on_request(handle) ─► api ─► Host
//!  a thread  a script   a Lua state        on a fiber                  the proxy
//! ```
//! A *run* is one call of `envoy_on_request` or `envoy_on_response`. It is a coroutine, which yields the instance to other
//! runs while it waits for a body or a call. Between these waits it has the instance to itself, and computes on a fiber. So
//! it can be suspended anywhere for the thread's other work, whenever it has used up a time slice.
//!
//! The crate knows Envoy's API, but neither HTTP nor the mesh. What a script may change or call is up to the [`Host`].
//!
//! | module | purpose |
//! | --- | --- |
//! | [`check`] | finds syntax errors and uses of what is not offered, without running a script |
//! | `engine`, `callback` | the programs of one thread, their entry points, and the loop of a run |
//! | `pool` | the Lua states of a script, and their memory |
//! | `variables`, `tokens` | finds out whether a script needs all its runs in one state |
//! | `instance`, `sandbox` | a Lua state with a script, and the standard library that it gets |
//! | `run`, `execution` | what a run has used and waits for, and the checks while it computes |
//! | `fiber` | a stack on which a run can be suspended |
//! | `address_space` | keeps the heap at the addresses that LuaJIT can use |
//! | `api` | the objects of Envoy's API |
//! | `pattern` | Lua's patterns, in a form that can be interrupted |
//! | `host` | what a proxy provides |
//! | [`limits`], `failure` | the limits, and how a run can fail |

#[cfg(target_os = "linux")]
mod address_space;
mod api;
mod callback;
pub mod check;
mod engine;
mod execution;
mod failure;
mod fiber;
mod host;
mod instance;
pub mod limits;
mod pattern;
mod pool;
mod run;
mod sandbox;
mod tokens;
mod variables;

pub use self::{
    callback::Callback,
    engine::{Engine, Program},
    failure::Failure,
    host::{Call, Change, Ended, Host, LogLevel, Message, Property, Section, Subject, Wait},
};
