//! Keeps a mesh working on a full disk.
//!
//! Most changes are refused there, or wait. The writes that cannot wait take spare files of the state directory's reserve:
//! those of a start, the renewal of enrolments that would expire, and the removal of a stored workload.

use std::{
    fs::{self, File, OpenOptions},
    io,
    path::Path,
};

use anyhow::Result;
use isthmus_runtime::disk::internal::lack_of_space;

use crate::{
    config_files::prometheus,
    plan::process::Role,
    state::{StateDir, unless_disk_is_full},
    status::ProcessStatus,
};

/// Each process has a file with its settings and a file with its enrolment.
const SPARES_PER_PROCESS: usize = 2;
/// These serve the command socket, and the logs and directories that are missing.
const EXTRA_SPARES: usize = 16;
const MIN_SPARE_BYTES: u64 = 8 << 10;
/// The spare files for the lists of all workloads, of which a removal writes two.
const LIST_SPARES: usize = 16;

/// Sets the room aside that a mesh of so many processes needs, as far as the disk has it.
pub(crate) fn fill_reserve(state: &StateDir, processes: usize) -> Result<()> {
    let lists = [state.plan_file(), state.workloads_file(), state.path().join(prometheus::CONFIG_FILE)];
    let longest = lists.iter().filter_map(|list| fs::metadata(list).ok()).map(|list| list.len()).max();
    // With whole powers of two, the spare files are seldom written anew while the lists grow.
    let list_bytes = longest.unwrap_or_default().max(2 * MIN_SPARE_BYTES).next_power_of_two();
    let reserve = state.reserve();
    let fill = || -> Result<()> {
        reserve.fill("process", SPARES_PER_PROCESS * processes + EXTRA_SPARES, MIN_SPARE_BYTES)?;
        Ok(reserve.fill("list", LIST_SPARES, list_bytes)?)
    };
    unless_disk_is_full(fill()).map(drop)
}

/// Opens a log, and creates it and its directory if they are missing. Logs are the first thing that people delete on a full
/// disk, and a process does not start without its log.
///
/// # Errors
/// Those of the system.
pub fn open_log(state: &StateDir, path: &Path, options: &mut OpenOptions) -> io::Result<File> {
    options.create(true);
    state.reserve().create(|| {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        options.open(path)
    })
}

/// Returns true for a federation member that a full disk has stopped. Requests do not need it.
#[must_use]
pub fn waits_for_room(state: &StateDir, process: &ProcessStatus) -> bool {
    process.role == Role::Federation && process.last_exit.is_some() && lack_of_space(state.path()).is_some()
}
