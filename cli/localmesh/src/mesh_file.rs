//! The file of `isthmus up -f`: a user's own clusters, programs and configuration.

mod format;
mod start;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    fs::File,
    io::Read,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, anyhow, ensure};
use serde_saphyr::Spanned;

use self::format::{ClusterEntry, Document, ProgramEntry};
use crate::{
    address_plan::NetworkMode,
    plan::{
        ClusterPlan, Plan, bookinfo,
        workload_spec::{DEFAULT_NAMESPACE, PortForward, WorkloadSpec},
    },
};

const MAX_FILE_BYTES: u64 = 1 << 20;
const MAX_CLUSTERS: usize = 50;
const MAX_REPLICAS: usize = 20;

/// A mesh file that has been checked.
#[derive(Debug, Default)]
pub struct MeshFile {
    /// The directory of the file, in which the programs run.
    directory: PathBuf,
    clusters: Vec<ClusterPlan>,
    programs: Vec<Program>,
    /// The texts that every cluster gets as its configuration, by file name.
    config: BTreeMap<String, String>,
}

#[derive(Debug)]
struct Program {
    name: String,
    copies: Vec<WorkloadSpec>,
    command: Vec<String>,
    environment: BTreeMap<String, String>,
    forwards: Vec<PortForward>,
}

impl MeshFile {
    /// Reads and checks a file.
    ///
    /// # Errors
    /// Fails with the first mistake and its line.
    pub fn load(path: &Path) -> Result<Self> {
        let document = Document::parse(path, &read_text(path)?)?;
        let mut file = Self { directory: std::path::absolute(path)?, ..Self::default() };
        file.directory.pop();
        file.add(&document).map_err(|Mistake { line, reason }| anyhow!("{}:{line}: {reason:#}", path.display()))?;
        Ok(file)
    }

    /// Returns the plan of its clusters. The first cluster gets `first_number` in the address plan.
    ///
    /// # Errors
    /// Fails if the addresses do not suffice.
    pub fn plan(&self, first_number: u8) -> Result<Plan> {
        let numbered = self.clusters.iter().zip(first_number..u8::MAX - 1);
        let clusters: Vec<_> = numbered.map(|(cluster, number)| ClusterPlan { number, ..cluster.clone() }).collect();
        ensure!(
            clusters.len() == self.clusters.len(),
            "the clusters do not fit into the addresses from {first_number} on; choose a lower --first-number"
        );
        Ok(Plan { clusters, ..bookinfo::without_workloads(0, first_number)? })
    }

    fn add(&mut self, document: &Document) -> Result<(), Mistake> {
        at(&document.clusters, |clusters| {
            ensure!((1..=MAX_CLUSTERS).contains(&clusters.len()), "a mesh has 1 to {MAX_CLUSTERS} clusters");
            Ok(())
        })?;
        document.clusters.value.iter().try_for_each(|entry| at(entry, |entry| self.add_cluster(entry)))?;
        document.programs.iter().try_for_each(|entry| self.add_program(entry))?;
        document.config.iter().try_for_each(|path| at(path, |path| self.add_config(path)))
    }

    fn add_cluster(&mut self, entry: &ClusterEntry) -> Result<()> {
        let name = entry.name.clone();
        ensure!(self.clusters.iter().all(|other| other.name != name), "the cluster {name} is listed twice");
        ensure!(name.as_str() != bookinfo::WITNESS, "the name {name} is reserved for the cluster that --witness adds");
        let region = entry.region.clone().unwrap_or_else(|| name.to_string());
        let zones = if entry.zones.is_empty() { vec![format!("{region}-a")] } else { entry.zones.clone() };
        for place in [&region].into_iter().chain(&entry.zones) {
            let is_plain = place.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            ensure!(
                is_plain && (1..=63).contains(&place.len()),
                "{place:?} is not a region or a zone: it has 1 to 63 letters, digits, '-', '_' and '.'"
            );
        }
        let network_mode = NetworkMode::Loopback;
        self.clusters.push(ClusterPlan {
            name,
            number: 0,
            network_mode,
            region,
            zones,
            gateways: 1,
            workloads: vec![],
        });
        Ok(())
    }

    fn add_program(&mut self, entry: &ProgramEntry) -> Result<(), Mistake> {
        let clusters = match &entry.clusters {
            Some(names) => at(names, |names| self.find_clusters(names))?,
            None => self.clusters.iter().collect(),
        };
        let replicas = entry.replicas.as_ref().map_or(Ok(1), |replicas| at(replicas, check_replicas))?;
        let ports = entry.ports.iter().map(|port| at(port, |port| port.parse())).collect::<Result<Vec<_>, _>>()?;
        let mut copies = vec![];
        for cluster in clusters {
            let spec = WorkloadSpec {
                namespace: entry.namespace.as_deref().unwrap_or(DEFAULT_NAMESPACE).into(),
                service_account: entry.service_account.clone(),
                labels: entry.labels.clone(),
                ports: ports.clone(),
                export: entry.export,
                ..WorkloadSpec::new(cluster.name.clone(), &entry.name.value)
            };
            let earlier = self.programs.iter().flat_map(|program| &program.copies);
            at(&entry.name, |_| spec.check().and_then(|()| spec.check_beside(earlier)))?;
            let zones = cluster.zones.iter().cycle().take(replicas);
            copies.extend(zones.map(|zone| WorkloadSpec { zone: Some(zone.clone()), ..spec.clone() }));
        }
        at(&entry.command, |command| self.check_command(command, &entry.env))?;
        self.programs.push(Program {
            name: entry.name.value.clone(),
            copies,
            command: entry.command.value.clone(),
            environment: entry.env.clone(),
            forwards: entry.forward.iter().map(|one| at(one, |one| one.parse())).collect::<Result<_, _>>()?,
        });
        Ok(())
    }

    fn find_clusters(&self, names: &[String]) -> Result<Vec<&ClusterPlan>> {
        ensure!(!names.is_empty(), "the list of clusters is empty; leave it out to run the program in all clusters");
        let known: Vec<_> = self.clusters.iter().map(|cluster| cluster.name.as_str()).collect();
        for name in names {
            ensure!(known.contains(&name.as_str()), "no cluster {name:?} in this file, only {}", known.join(", "));
        }
        Ok(self.clusters.iter().filter(|cluster| names.iter().any(|name| name == cluster.name.as_str())).collect())
    }

    fn check_command(&self, command: &[String], environment: &BTreeMap<String, String>) -> Result<()> {
        let program = command.first().context("the command is empty; write it as [PROGRAM, ARGUMENT, ...]")?;
        if program.contains('/') {
            ensure!(self.directory.join(program).is_file(), "no program {program:?} in {}", self.directory.display());
        } else if let Some(path) = environment.get("PATH").map(Into::into).or_else(|| std::env::var_os("PATH")) {
            let is_found = std::env::split_paths(&path).any(|dir| self.directory.join(dir).join(program).is_file());
            ensure!(is_found, "no program {program:?} in PATH; a command is written [PROGRAM, ARGUMENT, ...]");
        }
        Ok(())
    }

    fn add_config(&mut self, path: &Path) -> Result<()> {
        let text = read_text(&self.directory.join(path))?;
        // Control skips hidden files and unknown extensions, and a skipped policy would protect nothing.
        let stem = path.file_stem().unwrap_or_default().to_string_lossy();
        let name = format!("{}.yaml", stem.trim_start_matches('.'));
        ensure!(self.config.insert(name, text).is_none(), "two files are named {stem:?}; rename one");
        Ok(())
    }
}

fn check_replicas(replicas: &usize) -> Result<usize> {
    ensure!((1..=MAX_REPLICAS).contains(replicas), "a program has 1 to {MAX_REPLICAS} replicas in a cluster");
    Ok(*replicas)
}

struct Mistake {
    line: u64,
    reason: anyhow::Error,
}

/// Uses a value of the file, and gives an error the line of that value.
fn at<T, U>(value: &Spanned<T>, check: impl FnOnce(&T) -> Result<U>) -> Result<U, Mistake> {
    check(&value.value).map_err(|reason| Mistake { line: value.referenced.line(), reason })
}

fn read_text(path: &Path) -> Result<String> {
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_string(&mut text));
    let length = read.with_context(|| format!("cannot read {}", path.display()))?;
    ensure!(length as u64 <= MAX_FILE_BYTES, "{} is larger than 1 MiB", path.display());
    Ok(text.trim_start_matches('\u{feff}').into())
}
