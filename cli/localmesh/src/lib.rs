//! Runs a whole mesh on one machine: for `isthmus up` and for the end-to-end tests.
//!
//! Each role runs as in production: one process of the `isthmus` binary, with its own configuration file. Each process
//! has its own address in 127.0.0.0/8, which needs neither root nor containers. As root, clusters can also run in
//! network namespaces, with an emulated network between them ([`wan`]).
//!
//! On macOS and Windows the crate has only the types that the command line names, and runs nothing.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`plan`] | pure: clusters, zones, workloads and addresses |
//! | [`state`] | the state directory: its lock and its files |
//! | [`config_files`] | writes the files of every process: keys, enrolments, configuration |
//! | `full_disk` | sets room aside, with which a mesh starts on a full disk |
//! | [`supervisor`] | starts processes, restarts them with backoff, and kills them on request |
//! | [`stop`] | the signal that stops a program, and its time to stop |
//! | [`mesh`] | a running mesh: starts it, joins its clusters, restarts processes |
//! | [`workloads`] | adds workloads to a running mesh, and removes them |
//! | [`command_socket`] | the socket through which commands control a running mesh |
//! | [`lease`] | holds a workload through that socket, for `isthmus run` |
//! | [`mesh_file`] | the file of `isthmus up -f`, and the start of its programs |
//! | [`host`] | runs a machine's cluster, and changes its settings and its program |
//! | [`upkeep`] | rotates the logs and renews the enrolments of a machine's cluster |
//! | [`program_report`] | tells the control planes which programs run, and which fail |
//! | [`status`] | the data that `isthmus status` shows |
//! | [`collector`] | collects that data from the processes |
//! | [`wan`] | the emulated network between clusters in namespaces |
//! | `compat` | released forms that Isthmus no longer uses |

#![cfg_attr(not(target_os = "linux"), allow(unused, reason = "some items serve only the modules for Linux"))]

pub mod address_plan;
#[cfg(target_os = "linux")]
mod attempts;
#[cfg(target_os = "linux")]
mod channel;
pub mod collector;
#[cfg(target_os = "linux")]
pub mod command_socket;
mod compat;
pub mod config_files;
#[cfg(target_os = "linux")]
mod full_disk;
#[cfg(target_os = "linux")]
pub mod host;
#[cfg(target_os = "linux")]
mod host_change;
#[cfg(target_os = "linux")]
#[doc(hidden)]
pub mod internal;
#[cfg(target_os = "linux")]
pub mod lease;
#[cfg(target_os = "linux")]
pub mod mesh;
#[cfg(target_os = "linux")]
pub mod mesh_file;
pub mod plan;
#[cfg(target_os = "linux")]
pub mod program_report;
pub mod public_dns;
pub mod state;
pub mod status;
pub mod stop;
#[cfg(target_os = "linux")]
pub mod supervisor;
#[cfg(target_os = "linux")]
pub mod upkeep;
pub mod wan;
#[cfg(target_os = "linux")]
pub mod workloads;

// Release 0.2.0 had this module here.
#[cfg(target_os = "linux")]
pub use isthmus_runtime::parent_death;

#[cfg(all(test, target_os = "linux"))]
mod tests {
    mod compat;
}
