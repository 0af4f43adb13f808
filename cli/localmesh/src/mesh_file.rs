//! The file of `isthmus up -f`: a user's own clusters, programs and configuration.
//!
//! | module | content |
//! | --- | --- |
//! | `source`, `format`, `shapes`, `explanations` | the file as it is written, and its mistakes |
//! | `program`, `command`, `variables`, `order` | a checked program, and the order of the starts |
//! | `ingress` | the ingresses, and their public zone |
//! | `programs`, `deployment`, `reload` | the programs of a running mesh |

mod command;
mod config_check;
mod deployment;
mod explanations;
mod format;
mod ingress;
mod order;
mod program;
mod programs;
mod reload;
mod shapes;
mod source;
#[cfg(test)]
mod tests;
mod variables;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use isthmus_mesh::public_dns::Settings;
use isthmus_runtime::disk::{
    internal::{Options, Transaction},
    make_dir,
};
use serde_json::{Value, json};

pub use self::reload::reload;
use self::{
    command::Command,
    format::{ClusterEntry, Document, ProgramEntry},
    program::Program,
    source::{Mistake, at, read_text},
    variables::Variables,
};
pub(crate) use self::{programs::Programs, reload::ReloadRequest};
use crate::{
    address_plan::NetworkMode,
    plan::{ClusterPlan, Plan, bookinfo, workload_spec::WorkloadSpec},
    public_dns,
    state::StateDir,
};

const MAX_CLUSTERS: usize = 50;
const MAX_PROGRAMS: usize = 1000;
/// A cluster has addresses for so many added workloads.
const MAX_COPIES_IN_CLUSTER: usize = 150;
/// The folder in a cluster's configuration that has the copies of the file's `config`.
const CONFIG_FOLDER: &str = "mesh-file";

/// A mesh file that has been checked.
#[derive(Debug, Default)]
pub struct MeshFile {
    path: PathBuf,
    /// The paths in the file start here.
    directory: PathBuf,
    clusters: Vec<ClusterPlan>,
    /// True if every cluster has an ingress.
    has_ingress: bool,
    /// The zone that the ingresses serve.
    pub(crate) public_dns: Option<Settings>,
    /// In the order of their starts.
    programs: Vec<Program>,
    /// The texts that every cluster gets as its configuration, by file name.
    config: BTreeMap<String, String>,
}

impl MeshFile {
    /// Reads and checks a file.
    ///
    /// # Errors
    /// Fails with the first mistake and its line.
    pub fn load(path: &Path) -> Result<Self> {
        Self::read_and_expand(path, &|name| std::env::var(name).ok())
    }

    /// Returns what the demo has beside its plan: a public name, if it has ingresses.
    ///
    /// # Errors
    /// Fails if the name of a cluster does not fit into DNS.
    pub fn of_demo(plan: &Plan) -> Result<Self> {
        Ok(Self { public_dns: public_dns::of_demo(plan).map_err(anyhow::Error::msg)?, ..Self::default() })
    }

    fn read_and_expand(path: &Path, inherited: &dyn Fn(&str) -> Option<String>) -> Result<Self> {
        let document = Document::parse(&read_text(path)?);
        let absolute = std::path::absolute(path)?;
        let mut file = Self { path: absolute.clone(), directory: absolute, ..Self::default() };
        file.directory.pop();
        let added = document.and_then(|document| file.add(&document, &Variables::new(inherited)));
        added.map_err(|mistake| mistake.in_file(path))?;
        Ok(file)
    }

    /// Returns the texts of its `config`, by file name.
    #[must_use]
    pub fn config(&self) -> &BTreeMap<String, String> {
        &self.config
    }

    /// Returns a list of its programs as they were understood, in the order of their starts.
    #[must_use]
    pub fn describe_programs(&self) -> Value {
        let describe = |program: &Program| {
            json!({
                "name": program.name,
                "job": program.is_job,
                "clusters": program.clusters(),
                "copies": program.copies.len(),
                "ports": program.copies.first().map(|spec| &spec.ports),
                "command": program.command.words,
                "working_dir": program.command.directory.to_string_lossy(),
                "environment": program.command.environment,
            })
        };
        self.programs.iter().map(describe).collect()
    }

    /// Returns the change that replaces the configuration that was copied earlier. Old files go last, so that no policy
    /// lapses in between.
    pub(crate) fn stage_config(&self, state: &StateDir) -> Result<Transaction> {
        let mut change = Transaction::default();
        for cluster in &self.clusters {
            let folder = state.config_dir(&cluster.name).join(CONFIG_FOLDER);
            make_dir(&folder)?;
            // The folder is read before it has the temporary files of this change.
            let present = fs::read_dir(&folder)?.collect::<Result<Vec<_>, _>>()?;
            for (name, text) in &self.config {
                change.write(&folder.join(name), text.as_bytes(), Options::KEEP_MODE)?;
            }
            for entry in present.iter().filter(|entry| !entry.path().is_dir()) {
                if !self.config.contains_key(&*entry.file_name().to_string_lossy()) {
                    change.remove(&entry.path());
                }
            }
        }
        Ok(change)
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
        Ok(Plan { clusters, ..bookinfo::without_workloads(0, first_number)? }.with_ingress(self.has_ingress))
    }

    fn add(&mut self, document: &Document, variables: &Variables<'_>) -> Result<(), Mistake> {
        at(&document.clusters, |clusters| {
            ensure!((1..=MAX_CLUSTERS).contains(&clusters.len()), "a mesh has 1 to {MAX_CLUSTERS} clusters");
            Ok(())
        })?;
        document.clusters.value.iter().try_for_each(|entry| at(entry, |entry| self.add_cluster(&entry.0)))?;
        if let Some(entry) = &document.ingress {
            self.has_ingress = at(entry, ingress::is_wanted)?;
            self.public_dns = ingress::zone(&entry.value, &self.clusters)?;
        }
        let entries: Vec<_> = document.programs.iter().map(|entry| &entry.0).collect();
        self.programs = order::sort(self.read_programs(&entries, variables)?, &entries)?;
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

    fn read_programs(&self, entries: &[&ProgramEntry], variables: &Variables<'_>) -> Result<Vec<Program>, Mistake> {
        let mut programs = vec![];
        let mut copies = BTreeMap::<_, Vec<WorkloadSpec>>::new();
        for entry in entries {
            let program = Program::read(entry, Command::read(entry, &self.directory, variables)?, &self.clusters)?;
            at(&entry.name, |_| {
                ensure!(programs.len() < MAX_PROGRAMS, "a file has up to {MAX_PROGRAMS} programs");
                for spec in &program.copies {
                    let earlier = copies.entry(spec.cluster.clone()).or_default();
                    ensure!(
                        earlier.len() < MAX_COPIES_IN_CLUSTER,
                        "{} has more than {MAX_COPIES_IN_CLUSTER} programs, counting replicas; spread them with `clusters`",
                        spec.cluster
                    );
                    spec.check_beside(earlier.iter())?;
                    earlier.push(spec.clone());
                }
                Ok(())
            })?;
            programs.push(program);
        }
        Ok(programs)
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
