//! The room that is left for the state directory. It is measured here, because a full disk may have stopped control.

use std::path::Path;

use isthmus_base::disk::internal::lack_of_space;

use crate::{finding::Finding, problems::DISK};

pub(super) fn finding(directory: &Path) -> Option<Finding> {
    let message = lack_of_space(directory)?.diagnosis();
    Some(Finding::error(DISK, message).remedy("free some space; changes wait until then"))
}
