//! Runs the target `ISTHMUS_FUZZ_TARGET` under libFuzzer, and first writes its seeds to `ISTHMUS_FUZZ_CORPUS` if that is set.

#![no_main]
#![allow(clippy::expect_used, reason = "a fuzzer stops at the first error")]

use std::{env, fs, path::Path, sync::LazyLock};

use isthmus_fuzz::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let wanted = env::var("ISTHMUS_FUZZ_TARGET").unwrap_or_default();
    let (_, target) = TARGETS.iter().find(|(name, _)| *name == wanted).expect("ISTHMUS_FUZZ_TARGET names a target");
    target()
});

fn write_seeds() {
    let Some(corpus) = env::var_os("ISTHMUS_FUZZ_CORPUS") else { return };
    for (index, seed) in TARGET.seeds.iter().enumerate() {
        fs::write(Path::new(&corpus).join(format!("seed-{index}")), seed).expect("the corpus is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: write_seeds(), |input: &[u8]| {
    TARGET.run(input);
});
