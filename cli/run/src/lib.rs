//! `isthmus run`: makes an unmodified program a workload of the mesh on this machine (docs/architecture/run.md).
//!
//! The command starts a second process, the relay, and then replaces itself with the program. The relay holds the
//! workload's lease, and connects the program's network namespace with the sidecar and with the machine.
//!
//! | module | content |
//! | --- | --- |
//! | `args` | the options of the command, which are all that the crate has on other systems than Linux |
//! | `launch` | the command, until it becomes the program |
//! | `relay` | the relay, from its start to its end |
//! | `handshake` | what the two tell each other |
//! | `namespace` | creates and enters the namespaces |
//! | `account` | the user of `--user` |
//! | `apparmor` | the remedy where AppArmor forbids namespaces |
//! | `translation`, `moved_ports` | what takes the place of forbidden namespaces |
//! | `sys` | the system calls that need unsafe code |
//! | `inbound` | connects the sidecar to the program |
//! | `outbound` | the program's connections, datagrams and DNS queries |
//! | `environment` | the program's variables |
//! | `processes` | ends what the program has started |
//! | `watchdog` | ends the program if the relay is killed |
//! | `compat` | released forms that Isthmus no longer uses |

#![cfg_attr(not(target_os = "linux"), allow(unused, reason = "some items serve only the modules for Linux"))]

#[cfg(target_os = "linux")]
mod account;
#[cfg(target_os = "linux")]
mod apparmor;
mod args;
mod compat;
#[cfg(target_os = "linux")]
mod environment;
#[cfg(target_os = "linux")]
mod handshake;
#[cfg(target_os = "linux")]
mod inbound;
#[doc(hidden)]
pub mod internal;
#[cfg(target_os = "linux")]
mod launch;
#[cfg(target_os = "linux")]
mod moved_ports;
#[cfg(target_os = "linux")]
mod namespace;
#[cfg(target_os = "linux")]
mod outbound;
#[cfg(target_os = "linux")]
mod processes;
#[cfg(target_os = "linux")]
mod relay;
#[cfg(target_os = "linux")]
mod sys;
#[cfg(target_os = "linux")]
mod translation;
#[cfg(target_os = "linux")]
mod watchdog;

#[cfg(target_os = "linux")]
#[doc(hidden)]
#[allow(deprecated)]
pub use self::compat::launch::{launch, launch_with};
#[cfg(target_os = "linux")]
pub use self::relay::relay;

#[cfg(all(test, target_os = "linux"))]
mod tests {
    mod compat;
}
