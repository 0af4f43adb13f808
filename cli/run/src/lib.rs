//! `isthmus run`: makes an unmodified program a workload of the mesh on this machine (docs/architecture/run.md).
//!
//! The command starts a second process, the relay, and then replaces itself with the program. The relay holds the
//! workload's lease, and connects the program's network namespace with the sidecar and with the machine.
//!
//! | module | content |
//! | --- | --- |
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

mod account;
mod apparmor;
mod environment;
mod handshake;
mod inbound;
mod launch;
mod moved_ports;
mod namespace;
mod outbound;
mod processes;
mod relay;
mod sys;
mod translation;
mod watchdog;

pub use self::{
    launch::{launch, launch_with},
    relay::relay,
};
