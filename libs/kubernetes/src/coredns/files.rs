//! Pure: what the files in the ConfigMaps of CoreDNS say about the zone, and which of them have to change.
//!
//! CoreDNS does not start with two server blocks for one zone, and then no name in the cluster resolves. So the mesh's block
//! is written only if all files are understood and nothing else serves the zone.

use std::{collections::BTreeMap, net::IpAddr};

use isthmus_mesh::hash::fnv1a;
use serde_json::Value;

use super::{
    CorednsConfig, ZONE,
    block::{self, Listener, Stage},
    name_of,
    pods::Pods,
    syntax::{self, Key, Server},
};

/// The ending of the entries that AKS and k3s import as server blocks.
pub(super) const SERVER_SUFFIX: &str = ".server";
/// The ending of the entries that they import into the block of the root zone.
const OVERRIDE_SUFFIX: &str = ".override";
/// Plugins that answer for the zones in their arguments, whatever block they stand in.
const ANSWERING_PLUGINS: [&str; 5] = ["forward", "grpc", "kubernetes", "lighthouse", "multicluster"];

/// The new texts of a ConfigMap's entries. `None` deletes an entry.
pub type Changes = BTreeMap<String, Option<String>>;

/// Why the mesh's block is not written. Each variant has the name of a file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The Corefile is not where the configuration says.
    #[error("{0} does not exist; set dns.coredns.namespace, configMap and key to the place of the Corefile")]
    Missing(String),
    /// A file is not a series of complete server blocks.
    #[error("{0} has a quote or a brace that is not closed, or a server block without braces; correct that")]
    Unreadable(String),
    /// The configured entry cannot contain a server block.
    #[error("{0} is imported into another server block; set dns.coredns.key to a name that ends with .server")]
    Override(String),
    /// The addresses of CoreDNS cannot be copied.
    #[error(
        "the directive bind in {0} has a block of options; add the lines that `isthmus check` prints yourself, with that directive"
    )]
    Bind(String),
    /// Someone else serves the zone.
    #[error(
        "{0} already serves {ZONE}, and CoreDNS does not start with a zone twice; remove it there, or set dns.coredns.enabled=false"
    )]
    Served(String),
}

/// What control does with the configured ConfigMap.
#[derive(Debug, PartialEq, Eq)]
pub struct Plan {
    /// What it writes.
    pub changes: Changes,
    /// Why the ConfigMap does not get the block.
    pub refusal: Option<Refusal>,
}

/// A place that serves the zone.
#[derive(Debug, PartialEq, Eq)]
pub struct Source {
    /// The name of the file, for messages.
    pub file: String,
    /// The addresses to which it forwards, as they are written. A plugin that answers by itself has none.
    pub upstreams: Vec<String>,
}

struct File<'a> {
    config_map: &'a str,
    key: &'a str,
    text: &'a str,
}

/// The entries of ConfigMaps that CoreDNS reads as configuration.
pub struct Files<'a> {
    config: &'a CorednsConfig,
    config_maps: &'a [Value],
    files: Vec<File<'a>>,
    serves_stale: bool,
    /// The images of CoreDNS.
    images: Vec<String>,
    /// True if a trial would meet neither a rollout nor an outage of CoreDNS.
    may_retry: bool,
}

impl<'a> Files<'a> {
    /// Selects the files from the result of [`CorednsConfig::read`].
    #[must_use]
    pub fn new(config: &'a CorednsConfig, config_maps: &'a [Value]) -> Self {
        let all = config_maps.iter().flat_map(|config_map| {
            entries(config_map).map(move |(key, text)| File { config_map: name_of(config_map), key, text })
        });
        let is_configuration = |file: &File<'_>| {
            [config.key.as_str(), "Corefile"].contains(&file.key)
                || file.key.ends_with(SERVER_SUFFIX)
                || file.key.ends_with(OVERRIDE_SUFFIX)
        };
        Self {
            config,
            config_maps,
            files: all.filter(is_configuration).collect(),
            serves_stale: false,
            images: vec![],
            may_retry: false,
        }
    }

    /// Lets the block use what these pods of CoreDNS understand. Otherwise it is written for the oldest versions.
    #[must_use]
    pub fn read_by(self, pods: &Pods) -> Self {
        Self {
            serves_stale: pods.know_stale_options() == Some(true),
            images: pods.images().into_iter().map(String::from).collect(),
            may_retry: pods.are_settled(),
            ..self
        }
    }

    /// Returns the stage of the mesh's block, if the configured entry has the block.
    #[must_use]
    pub fn stage(&self) -> Option<Stage> {
        Stage::of(self.configured()?.text)
    }

    /// Returns the lines of the mesh's block that the files have, and that need CoreDNS 1.10.
    #[must_use]
    pub fn stale_options(&self) -> Vec<&'static str> {
        let lines = || self.files.iter().flat_map(|file| file.text.lines());
        block::STALE_OPTIONS.into_iter().filter(|option| lines().any(|line| line.trim() == *option)).collect()
    }

    /// Returns the port of the mesh's block, if the files name it.
    pub(super) fn port(&self) -> Option<u16> {
        self.listener().ok()?.port?.parse().ok()
    }

    fn configured(&self) -> Option<&File<'a>> {
        self.files.iter().find(|file| file.config_map == self.config.config_map && file.key == self.config.key)
    }

    /// Returns true if there is no file, as in a cluster with another DNS server.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns true if CoreDNS applies a change without a restart.
    #[must_use]
    pub fn has_reload(&self) -> bool {
        self.servers().any(|(_, server)| server.has("reload"))
    }

    /// Returns all places that serve the zone, with the mesh's own block.
    #[must_use]
    pub fn sources(&self) -> Vec<Source> {
        let source = |(file, server): (&File<'_>, Server)| {
            upstreams_of_zone(&server).map(|upstreams| Source { file: self.name(file.config_map, file.key), upstreams })
        };
        self.servers().filter_map(source).collect()
    }

    /// Returns the server block that a user adds, which forwards the zone to this address.
    #[must_use]
    pub fn lines_to_add(&self, address: IpAddr) -> String {
        block::server_lines(&self.listener().unwrap_or_default(), address, self.serves_stale).join("\n")
    }

    /// Decides what to write, so that the configured entry forwards the zone to this address.
    #[must_use]
    pub fn plan(&self, address: IpAddr) -> Plan {
        self.plan_at(address, Stage::Confirmed)
    }

    /// Returns the stage in which the block is kept. A new or changed block is on trial. A withdrawn block gets
    /// another trial only if that would differ from the failed trial, because no pod of CoreDNS may start meanwhile.
    pub(super) fn stage_for(&self, address: IpAddr) -> Stage {
        let has_failed = || self.configured().is_some_and(|file| file.text.contains(&self.withdrawal_comment(address)));
        match self.stage() {
            Some(Stage::Withdrawn) if !self.may_retry || has_failed() => Stage::Withdrawn,
            Some(Stage::Confirmed) if self.plan(address).changes.is_empty() => Stage::Confirmed,
            _ => Stage::Trial,
        }
    }

    /// Returns the comment of a withdrawn block. It ends with a hash of what was tried: the block and the images.
    fn withdrawal_comment(&self, address: IpAddr) -> String {
        let tried = format!("{} {}", self.lines_to_add(address), self.images.join(" "));
        format!("{} ({:016x})", Stage::Withdrawn.comment(), fnv1a(tried.bytes()))
    }

    pub(super) fn plan_at(&self, address: IpAddr, stage: Stage) -> Plan {
        let CorednsConfig { config_map, key, .. } = self.config;
        // This also covers a block under the key of an earlier configuration.
        let target = self.config_maps.iter().find(|found| name_of(found) == config_map);
        let mut changes = target.map(without_blocks).unwrap_or_default();
        let file = self.configured();
        let listener = match self.check_place(file.is_some()).and_then(|()| self.listener()) {
            Ok(listener) => listener,
            // The mesh's block gives way to that of someone else.
            Err(refusal @ Refusal::Served(_)) => return Plan { changes, refusal: Some(refusal) },
            Err(refusal) => return Plan { changes: Changes::new(), refusal: Some(refusal) },
        };
        let old = file.map_or("", |file| file.text);
        let new = if stage == Stage::Withdrawn {
            block::with_block(old, &[], self.withdrawal_comment(address))
        } else {
            block::with_block(old, &block::server_lines(&listener, address, self.serves_stale), stage.comment())
        };
        if new == old {
            changes.remove(key);
        } else {
            changes.insert(key.clone(), Some(new));
        }
        Plan { changes, refusal: None }
    }

    fn check_place(&self, exists: bool) -> Result<(), Refusal> {
        let target = self.name(&self.config.config_map, &self.config.key);
        if self.config.key.ends_with(OVERRIDE_SUFFIX) {
            return Err(Refusal::Override(target));
        }
        if !exists && !self.config.is_imported() {
            return Err(Refusal::Missing(target));
        }
        for file in &self.files {
            let name = self.name(file.config_map, file.key);
            // Control cannot remove its earlier block from another ConfigMap, so that one counts as someone else's.
            let is_writable = file.config_map == self.config.config_map;
            let text = if is_writable { block::without_block(file.text) } else { file.text.to_owned() };
            let Some(servers) = parse(file.key, &text) else { return Err(Refusal::Unreadable(name)) };
            if servers.iter().any(|server| upstreams_of_zone(server).is_some()) {
                return Err(Refusal::Served(name));
            }
        }
        Ok(())
    }

    /// Returns where the block for the cluster's own names listens, or else the block of the root zone.
    fn listener(&self) -> Result<Listener, Refusal> {
        let mut servers = vec![];
        for file in self.files.iter().filter(|file| !file.key.ends_with(OVERRIDE_SUFFIX)) {
            let of_file = syntax::parse(&block::without_block(file.text)).into_iter().flatten();
            servers.extend(of_file.filter(|server| plain_keys(server).next().is_some()).map(|server| (file, server)));
        }
        let for_cluster = servers.iter().find(|(_, server)| server.has("kubernetes"));
        let for_root = || servers.iter().find(|(_, server)| plain_keys(server).any(|key| key.zone.is_empty()));
        let Some((file, server)) = for_cluster.or_else(for_root) else { return Ok(Listener::default()) };
        if server.arguments("bind").flatten().any(|word| word == "{") {
            return Err(Refusal::Bind(self.name(file.config_map, file.key)));
        }
        let port = plain_keys(server).next().and_then(|key| key.port).map(String::from);
        Ok(Listener { port, binds: server.arguments("bind").map(|arguments| arguments.join(" ")).collect() })
    }

    fn servers(&self) -> impl Iterator<Item = (&File<'a>, Server)> {
        self.files.iter().flat_map(|file| parse(file.key, file.text).into_iter().flatten().map(move |one| (file, one)))
    }

    fn name(&self, config_map: &str, key: &str) -> String {
        format!("{key} of ConfigMap {}/{config_map}", self.config.namespace)
    }
}

/// Returns the changes that remove the mesh's block from all entries of a ConfigMap.
pub(super) fn without_blocks(config_map: &Value) -> Changes {
    let change = |(key, text): (&str, &str)| {
        let rest = block::without_block(text);
        // Control has created an imported file that has nothing but the block.
        let is_kept = !rest.is_empty() || !key.ends_with(SERVER_SUFFIX);
        (rest != text).then(|| (key.to_owned(), is_kept.then_some(rest)))
    };
    entries(config_map).filter_map(change).collect()
}

fn entries(config_map: &Value) -> impl Iterator<Item = (&str, &str)> {
    let data = config_map.get("data").and_then(Value::as_object).into_iter().flatten();
    data.filter_map(|(key, text)| Some((key.as_str(), text.as_str()?)))
}

fn parse(key: &str, text: &str) -> Option<Vec<Server>> {
    if key.ends_with(OVERRIDE_SUFFIX) { syntax::parse(&format!(". {{\n{text}\n}}")) } else { syntax::parse(text) }
}

fn plain_keys(server: &Server) -> impl Iterator<Item = Key<'_>> {
    server.keys.iter().map(|key| Key::parse(key)).filter(|key| key.is_plain_dns)
}

/// Returns the addresses to which a server block forwards the zone. `None` if it does not serve the zone.
fn upstreams_of_zone(server: &Server) -> Option<Vec<String>> {
    // All names of imports are below `svc`, so a block for that zone gets their queries too.
    let is_zone = |word: &String| {
        let zone = Key::parse(word).zone;
        zone.strip_prefix("svc.").unwrap_or(&zone) == ZONE
    };
    let is_own_block = server.keys.iter().any(is_zone);
    let has_plugin = ANSWERING_PLUGINS.iter().any(|plugin| server.arguments(plugin).flatten().any(is_zone));
    // Without arguments, this plugin answers for the zones of its block.
    let has_multicluster = server.arguments("multicluster").any(|arguments| arguments.iter().all(|word| word == "{"));
    if !is_own_block && !has_plugin && !has_multicluster {
        return None;
    }
    let forwards = server.arguments("forward").filter_map(<[String]>::split_first);
    let of_zone = forwards.filter(|(from, _)| is_zone(from) || is_own_block && *from == ".");
    Some(of_zone.flat_map(|(_, upstreams)| upstreams).filter(|word| *word != "{").cloned().collect())
}
