//! The room that is left for the state directory. It is measured here, because a full disk may have stopped control.

use std::path::Path;

use isthmus_base::disk::internal::lack_of_space;

use crate::{finding::Finding, problems::DISK};

pub(super) fn finding(directory: &Path) -> Option<Finding> {
    let lack = lack_of_space(directory)?;
    let message = format!("the disk of {} is full: {lack}", directory.display());
    Some(Finding::error(DISK, message).remedy("free some space; changes wait until then"))
}
