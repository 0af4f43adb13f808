//! Tests a chain with a text that only grows.

use std::path::Path;

use super::*;
use crate::disk::{aside, store_versioned};

/// A segment has the length of the text that it continues, and what was added.
struct Text;

impl Layout for Text {
    type Main = String;
    type Changes = (usize, String);
    type Base = usize;

    const VERSION: u32 = 1;
    const MAIN_NAME: &'static str = "a text";
    const SEGMENT_NAME: &'static str = "the end of a text";
    const SEGMENTS: usize = 3;
    const MIN_SIZE: usize = 20;
    const SIZE_PER_CHANGE: usize = 4;

    fn full_size(_total: usize) -> usize {
        2
    }

    fn apply(main: &mut String, (base, added): (usize, String)) -> bool {
        let continues = main.len() == base;
        if continues {
            main.push_str(&added);
        }
        continues
    }
}

fn stored_length(path: &Path) -> Option<usize> {
    Chain::<Text>::open(path.to_owned()).unwrap().1.into_state().map(|text| text.len())
}

/// Starts a process that saves a text at each of these lengths. Returns the names of the files that it writes.
fn save(path: &Path, lengths: &[usize]) -> Vec<String> {
    let mut chain = Chain::<Text>::open(path.to_owned()).unwrap().0;
    let mut names = vec![];
    for &length in lengths {
        let base = chain.base().copied().unwrap_or(length);
        let file = if let Some(segment) = chain.segment_for(length - base, length) {
            let file = segment.file().clone();
            assert!(file.write(Text::VERSION, &(base, "x".repeat(length - base))));
            chain.segment_written(segment, || length);
            file
        } else {
            assert!(chain.main().write(Text::VERSION, &"x".repeat(length)));
            chain.restart(Some(length));
            chain.main().clone()
        };
        assert_eq!(stored_length(path), Some(length));
        names.push(file.path().file_name().unwrap().to_str().unwrap().to_owned());
    }
    names
}

#[test]
fn a_segment_is_continued_until_it_is_full_and_the_main_file_follows_the_last_segment() {
    let directory = tempfile::tempdir().unwrap();
    let names = save(&directory.path().join("a.json"), &[40, 41, 42, 44, 46, 47, 48]);
    let first = "a.changes.json";
    assert_eq!(names, ["a.json", first, first, "a.changes.1.json", "a.changes.2.json", "a.json", first]);
}

#[test]
fn a_small_state_a_large_change_and_the_first_change_of_a_process_go_to_the_main_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.json");
    assert_eq!(save(&path, &[18, 19, 20, 40]), ["a.json", "a.json", "a.changes.json", "a.json"]);
    assert_eq!(save(&path, &[41]), ["a.json"]);
}

#[test]
fn no_segment_continues_a_main_file_that_could_not_be_written() {
    let directory = tempfile::tempdir().unwrap();
    let mut chain = Chain::<Text>::open(directory.path().join("a.json")).unwrap().0;
    chain.restart(Some(40));
    chain.segment_written(chain.segment_for(2, 42).unwrap(), || 42);
    assert!(chain.has_full_segments());
    chain.restart(None);
    assert!(chain.segment_for(1, 43).is_none() && !chain.has_full_segments());
}

#[test]
fn a_missing_or_foreign_segment_ends_the_chain() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.json");
    save(&path, &[40, 42]);
    store_versioned(path.with_extension("changes.2.json"), 1, &(42, "x")).unwrap();
    assert_eq!(stored_length(&path), Some(42));
    store_versioned(path.with_extension("changes.1.json"), 1, &(7, "x")).unwrap();
    assert_eq!(stored_length(&path), Some(42));
    assert_eq!(Chain::<Text>::open(path).unwrap().1.segments().count(), 3);
}

#[test]
fn a_damaged_segment_sets_the_main_file_aside_and_one_of_another_version_does_not() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.json");
    let segment = path.with_extension("changes.1.json");
    save(&path, &[40, 42]);
    store_versioned(&segment, 2, &(42, "x")).unwrap();
    assert!(matches!(Chain::<Text>::open(path.clone()), Err(DiskError::Version { .. })));
    assert!(path.exists());
    std::fs::write(&segment, "{").unwrap();
    assert_eq!(stored_length(&path), None);
    assert!(aside(&path).exists() && aside(&segment).exists());
}
