//! The listeners in force: those of an ingress, from the Gateways that select it, or the ports that a Sidecar object
//! describes. Connections look them up for each handshake and each request, so a change closes none that it still admits.

mod acceptor;
mod client_certificate;
mod client_verifier;
mod distinguished_name;
mod files;
mod handshake;
mod signatures;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use arc_swap::ArcSwap;
use isthmus_core::{
    model::{
        InboundListener, Resource,
        ingress::{CredentialSource, Ingress, ServerTls, Settings},
    },
    request::ingress::{self, Address, Listener},
    statement::Protocol,
};
use isthmus_runtime::{feed::Upsert, identity::Identity};
use parking_lot::Mutex;
use tokio::sync::watch;

pub(crate) use self::{acceptor::Acceptor, client_certificate::ClientCertificate, handshake::Handshake};
use self::{acceptor::Material, files::Files};
use crate::{
    config::{self, Config},
    tls::credentials::Credentials,
};

/// All listeners, with the settings.
#[derive(Default)]
pub(crate) struct Table {
    pub(crate) ports: BTreeMap<Address, Port>,
    pub(crate) settings: Settings,
    pub(crate) inbound: BTreeMap<u16, InboundPort>,
}

/// A port of a sidecar's workload.
pub(crate) struct InboundPort {
    pub(crate) listener: InboundListener,
    /// `None`: it terminates no TLS, or lacks a certificate.
    pub(crate) acceptor: Option<Arc<Acceptor>>,
}

impl Table {
    /// Returns a port of the workload if it terminates TLS.
    pub(crate) fn inbound_tls(&self, port: u16) -> Option<&InboundPort> {
        self.inbound.get(&port).filter(|port| port.listener.tls != ServerTls::None)
    }
}

/// A listener, with the TLS configuration of each server.
pub(crate) struct Port {
    pub(crate) listener: Listener,
    acceptors: Vec<Option<Arc<Acceptor>>>,
}

impl Port {
    /// Returns the TLS configuration of a server. `None`: it terminates no TLS, or lacks a certificate.
    pub(crate) fn acceptor(&self, server: usize) -> Option<&Arc<Acceptor>> {
        self.acceptors.get(server)?.as_ref()
    }
}

/// The table in force, and what the next one is built from.
#[derive(Default)]
pub(crate) struct Servers {
    pub(crate) table: ArcSwap<Table>,
    changes: watch::Sender<()>,
    inputs: Mutex<Inputs>,
}

/// By the settings, and by whether the server reads HTTP.
type Acceptors = HashMap<(ServerTls, bool), Arc<Acceptor>>;

#[derive(Default)]
struct Inputs {
    gateways: BTreeMap<Arc<str>, Ingress>,
    settings: Settings,
    inbound: Vec<InboundListener>,
    files: Files,
    acceptors: Acceptors,
    has_changed: bool,
}

impl Servers {
    /// Changes with each new table.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Takes note of an update of the feed.
    pub(crate) fn stage(&self, upserts: &[Upsert], removals: &[String]) {
        let inputs = &mut *self.inputs.lock();
        for Upsert { key, resource, .. } in upserts {
            match resource {
                Resource::Ingress(gateway) => drop(inputs.gateways.insert(Arc::clone(key), Ingress::clone(gateway))),
                Resource::IngressSettings(settings) => inputs.settings = *settings,
                Resource::Credential(_) => {}
                _ => continue,
            }
            inputs.has_changed = true;
        }
        for key in removals.iter().filter(|key| isthmus_wire::buckets::is_scoped(key)) {
            inputs.gateways.remove(key.as_str());
            if key == Settings::KEY {
                inputs.settings = Settings::default();
            }
            inputs.has_changed = true;
        }
    }

    /// Takes note of the ports that the workload's Sidecar object describes.
    pub(crate) fn stage_inbound(&self, listeners: &[InboundListener]) {
        let mut inputs = self.inputs.lock();
        if inputs.inbound != listeners {
            (inputs.inbound, inputs.has_changed) = (listeners.to_vec(), true);
        }
    }

    /// Takes note of changes in the files with certificates. Returns true if there are any.
    pub(crate) fn stage_files(&self) -> bool {
        let mut inputs = self.inputs.lock();
        let have_changed = inputs.files.have_changed();
        inputs.has_changed |= have_changed;
        have_changed
    }

    /// Puts the changes in force.
    pub(crate) fn publish(&self, config: &Config, credentials: &Credentials, identity: &Identity) {
        let inputs = &mut *self.inputs.lock();
        if !std::mem::take(&mut inputs.has_changed) {
            return;
        }
        let sources = Sources { previous: std::mem::take(&mut inputs.acceptors), credentials, identity };
        inputs.files = Files::default();
        self.table.store(Arc::new(match &config.ingress {
            Some(own) => inputs.ingress_table(config, own, &sources),
            None => inputs.sidecar_table(&sources),
        }));
        self.changes.send_replace(());
    }
}

/// Where the TLS configurations of a new table come from.
struct Sources<'a> {
    previous: Acceptors,
    credentials: &'a Credentials,
    identity: &'a Identity,
}

impl Inputs {
    fn ingress_table(&mut self, config: &Config, own: &config::Ingress, sources: &Sources<'_>) -> Table {
        let Config { namespace, labels, .. } = config;
        let selected = self.gateways.values().filter(|gateway| gateway.selects(namespace, labels)).collect();
        let listeners = ingress::listeners(selected, |gateway, port| {
            gateway.target_port(port, namespace, labels).unwrap_or_else(|| own.target_port(port))
        });
        let mut ports = BTreeMap::new();
        for (address, listener) in listeners {
            let acceptors =
                listener.servers.iter().map(|it| self.acceptor(it.port, &it.tls, it.streams.is_none(), sources));
            ports.insert(address, Port { acceptors: acceptors.collect(), listener });
        }
        let settings = Settings { topology: own.topology.unwrap_or(self.settings.topology), ..self.settings };
        Table { ports, settings, ..Table::default() }
    }

    fn sidecar_table(&mut self, sources: &Sources<'_>) -> Table {
        let inbound = self.inbound.clone().into_iter().map(|listener| {
            let acceptor = self.acceptor(listener.port, &listener.tls, listener.protocol == Protocol::Http, sources);
            (listener.port, InboundPort { listener, acceptor })
        });
        Table { inbound: inbound.collect(), settings: self.settings, ..Table::default() }
    }

    /// Returns the TLS configuration of a server. The previous one stays if nothing has changed, so that sessions can be
    /// resumed, and if the new certificates are invalid.
    fn acceptor(
        &mut self,
        port: u16,
        tls: &ServerTls,
        reads_http: bool,
        sources: &Sources<'_>,
    ) -> Option<Arc<Acceptor>> {
        let (Sources { previous, credentials, identity }, key) = (sources, &(tls.clone(), reads_http));
        let known = self.acceptors.get(key).or_else(|| previous.get(key)).cloned();
        let acceptor = match tls {
            ServerTls::None | ServerTls::Passthrough => return None,
            ServerTls::Mesh { clients } => {
                known.unwrap_or_else(|| Acceptor::mesh(identity, clients, reads_http).into())
            }
            ServerTls::Terminate(settings) => {
                let warn = |reason: &String| tracing::warn!(port, reason, "a server's certificates cannot be used");
                let material = Material::load(settings, |source| match source {
                    CredentialSource::Feed(name) => credentials.get(name).ok_or_else(|| {
                        format!(
                            "control has sent no Secret {name}; check that it exists and that this proxy may read it"
                        )
                    }),
                    CredentialSource::Files { chain, key, roots, revocations } => {
                        let paths = [chain, key, roots, revocations];
                        paths.iter().try_for_each(|path| credentials.check_file(path))?;
                        self.files.read(paths)
                    }
                });
                let material = material.inspect_err(warn).ok()?;
                match known {
                    Some(known) if known.material == material => known,
                    _ => {
                        Acceptor::new(settings, material, reads_http).inspect_err(warn).ok().map(Arc::new).or(known)?
                    }
                }
            }
        };
        self.acceptors.insert(key.clone(), Arc::clone(&acceptor));
        Some(acceptor)
    }
}
