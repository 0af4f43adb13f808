//! Compares this checkout with the last release, and shows on small crates what the comparison notices.
#![cfg(test)]

mod additions;
mod fixture;
mod harmless;
mod old_forms;
mod planted;

use std::path::Path;

#[test]
fn this_checkout_keeps_the_released_interface() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let current = isthmus_interfaces::list(&root).unwrap();
    let found = isthmus_interfaces::check(&root, &current).unwrap();
    let lines: Vec<String> = found.iter().map(ToString::to_string).collect();
    assert!(
        lines.is_empty(),
        "these changes break programs that use our crates, or bind later releases:\n{}",
        lines.join("\n")
    );
    assert!(current == current.to_string().parse().unwrap(), "the text of the list loses a part of the interface");
}
