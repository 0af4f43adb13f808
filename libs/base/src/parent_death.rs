//! Ends a role when its supervisor ends, even if that was killed: no process outlives `isthmus up`.

/// Environment variable with the process id of the supervisor.
pub const PARENT_PID_VAR: &str = "ISTHMUS_PARENT";

/// Asks the kernel to kill this process when its parent ends, if the supervisor has set [`PARENT_PID_VAR`]. Roles call
/// this first. Returns false if the parent has ended already; then the role must exit.
#[must_use]
pub fn exit_with_parent() -> bool {
    let Some(parent) = std::env::var(PARENT_PID_VAR).ok().and_then(|id| id.parse::<i32>().ok()) else { return true };
    let result = rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL));
    result.is_ok() && rustix::process::getppid().map(rustix::process::Pid::as_raw_pid) == Some(parent)
}
