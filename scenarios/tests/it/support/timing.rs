//! Reports how long something took. No test judges these times, because they depend on the machine and on what else it
//! runs. `benches/failover/measure` reads them from a release build, and compares them with `benches/failover/bounds.py`.

use std::time::Duration;

/// Prints a time under the name of its bound. `stall` is the highest latency of the control load, which shows what the
/// machine itself has added.
pub fn report(bound: &str, time: Duration, stall: Duration) {
    println!("TIME|{bound}|{}|{}", time.as_millis(), stall.as_millis());
}
