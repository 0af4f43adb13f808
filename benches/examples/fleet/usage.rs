//! What the processes of a real cluster use, and the table of the results.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use comfy_table::{Table, presets::ASCII_MARKDOWN};
use isthmus_benches::process::Process;

use crate::{network, real::Cluster};

/// What one process uses. The counters are totals in a [`Sample`], and rates in [`Figures`].
struct Usage {
    anonymous_mib: f64,
    peak_mib: f64,
    cpu_seconds: f64,
    written_bytes: f64,
    log_lines: f64,
}

impl Usage {
    fn of(process: &Process) -> Result<Self> {
        let io = fs::read_to_string(format!("/proc/{}/io", process.id()))?;
        let written = io.lines().find_map(|line| line.strip_prefix("write_bytes: "));
        Ok(Self {
            anonymous_mib: process.memory("RssAnon")? as f64,
            peak_mib: process.memory("VmHWM")? as f64,
            cpu_seconds: process.cpu()?,
            written_bytes: written.context("the kernel does not count writes")?.parse()?,
            log_lines: fs::read_to_string(process.log())?.lines().count() as f64,
        })
    }
}

/// What a cluster has used since its start.
pub struct Sample {
    at: Instant,
    totals: Figures,
}

/// What a cluster uses in a second.
pub struct Figures {
    processes: Vec<Usage>,
    tcp_bytes: f64,
    udp_bytes: f64,
}

impl Sample {
    pub fn take(cluster: &Cluster) -> Result<Self> {
        let totals = Figures {
            processes: cluster.processes.borrow().iter().map(Usage::of).collect::<Result<_>>()?,
            tcp_bytes: network::sent_bytes(cluster.gateway, "tcp")?,
            udp_bytes: network::sent_bytes(cluster.gateway, "udp")?,
        };
        Ok(Self { at: Instant::now(), totals })
    }

    pub fn since(&self, earlier: &Self) -> Figures {
        let seconds = (self.at - earlier.at).as_secs_f64();
        let rates = |(now, then): (&Usage, &Usage)| Usage {
            cpu_seconds: (now.cpu_seconds - then.cpu_seconds) / seconds,
            written_bytes: (now.written_bytes - then.written_bytes) / seconds,
            log_lines: (now.log_lines - then.log_lines) / seconds,
            ..*now
        };
        Figures {
            processes: self.totals.processes.iter().zip(&earlier.totals.processes).map(rates).collect(),
            tcp_bytes: (self.totals.tcp_bytes - earlier.totals.tcp_bytes) / seconds,
            udp_bytes: (self.totals.udp_bytes - earlier.totals.udp_bytes) / seconds,
        }
    }
}

impl Figures {
    fn each(&self, digits: usize, value: fn(&Usage) -> f64) -> String {
        self.processes.iter().map(|usage| format!("{:.digits$}", value(usage))).collect::<Vec<_>>().join("; ")
    }

    fn cores(&self) -> String {
        let without_sidecar: f64 = self.processes.iter().take(3).map(|usage| usage.cpu_seconds).sum();
        format!("{without_sidecar:.3} ({})", self.each(3, |usage| usage.cpu_seconds))
    }

    fn sent(&self, peers: u64) -> String {
        let kilobytes = |bytes: f64| bytes / 1000.0 / peers as f64;
        format!("{:.2} (UDP {:.2})", kilobytes(self.tcp_bytes + self.udp_bytes), kilobytes(self.udp_bytes))
    }
}

/// Prints the figures of the learner and of the leader.
pub fn print(at_rest: &[Figures], changing: &[Figures], peers: u64, join_time: Duration) {
    let mut table = Table::new();
    table.load_style(ASCII_MARKDOWN);
    table.set_header(["control; member; gateway; sidecar", "a learner", "the leader"]);
    let mut row = |label: &str, figures: &[Figures], cell: &dyn Fn(&Figures) -> String| {
        table.add_row(std::iter::once(label.to_owned()).chain(figures.iter().map(cell)));
    };
    for (state, figures) in [("At rest", at_rest), ("With changes", changing)] {
        row(&format!("{state}: anonymous memory, MiB"), figures, &|one| one.each(0, |usage| usage.anonymous_mib));
        row(&format!("{state}: sent to each cluster, kB/s"), figures, &|one| one.sent(peers));
        row(&format!("{state}: cores of the first three"), figures, &Figures::cores);
        row(&format!("{state}: written to disk, kB/s"), figures, &|one| one.each(0, |usage| usage.written_bytes / 1e3));
        row(&format!("{state}: log lines a second"), figures, &|one| one.each(1, |usage| usage.log_lines));
    }
    row("Peak of resident memory, MiB", changing, &|one| one.each(0, |usage| usage.peak_mib));
    table.add_row(["A new cluster has everything after", &format!("{:.1} s", join_time.as_secs_f64()), ""]);
    println!("{table}");
}
