//! Reports how long something took. No test judges these times, because they depend on the machine and on what else it
//! runs. `benches/failover/measure` reads them from a release build, and compares them with `benches/failover/bounds.py`.
//! It also reports the checks that a stall of the machine has made impossible.

use std::{env, fs::OpenOptions, io::Write, thread, time::Duration};

/// Prints a time under the name of its bound. `stall` is the highest latency of the control load, which shows what the
/// machine itself has added.
pub fn report(bound: &str, time: Duration, stall: Duration) {
    println!("TIME|{bound}|{}|{}", time.as_millis(), stall.as_millis());
}

/// Reports a check that the test leaves out, because the machine has stalled for this long.
///
/// Nextest hides the output of a test that passes. So the line is also added to the file of skipped tests, which
/// `./test.sh` names in `ISTHMUS_SKIPPED_FILE`, and from which it and the gate take their last lines.
pub fn report_skipped_check(check: &str, stall: Duration) {
    let test = env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| thread::current().name().unwrap_or("?").to_owned());
    let line = format!(
        "SKIPPED part of test isthmus-scenarios::it {test}: the machine stalled for {stall:.1?}, too long to check that \
         {check}\n"
    );
    print!("{line}");
    if let Some(path) = env::var_os("ISTHMUS_SKIPPED_FILE") {
        let mut file = OpenOptions::new().append(true).open(path).expect("the file of skipped tests exists");
        // Other tests may add a line at the same time, so the line is written in one piece.
        file.write_all(line.as_bytes()).expect("the file of skipped tests is writable");
    }
}
