//! The policies of the ServiceEntries that this workload calls. They are prepared at the first call.

use std::{
    collections::BTreeMap,
    sync::{Arc, Weak},
};

use isthmus_mesh::{
    model::{
        HostPolicies,
        security::{MtlsMode, Settings},
    },
    name::ServiceName,
    request::authorization::Engine,
};

use super::{
    port::{PortPolicies, StagePolicies},
    prepare::trust_domains,
};
use crate::{
    config,
    jwt::{Authenticator, KeyStore},
    snapshot::{HostRules, ServiceState},
};

/// The prepared policies by host and port.
#[derive(Default)]
pub(super) struct Hosts(BTreeMap<(ServiceName, u16), Prepared>);

struct Prepared {
    source: Weak<HostRules>,
    policies: Arc<PortPolicies>,
}

impl Hosts {
    pub(super) fn policies(
        &mut self,
        host: &ServiceState,
        port: u16,
        settings: &Settings,
        config: &config::Settings,
        keys: &KeyStore,
    ) -> Arc<PortPolicies> {
        let key = (host.service.name.clone(), port);
        let source = host.host_rules.as_ref().map(Arc::downgrade).unwrap_or_default();
        if let Some(known) =
            self.0.get(&key).filter(|known| known.source.ptr_eq(&source) && known.policies.settings == *settings)
        {
            return Arc::clone(&known.policies);
        }
        let stage = |own: &HostPolicies| {
            let engine = Engine::new(&own.authorization, trust_domains(config, settings));
            let authenticator = Authenticator::new(own.jwt.iter(), keys);
            Arc::new(StagePolicies { engine: engine.with_normalization(settings.normalization), authenticator })
        };
        let stages =
            host.host_rules.iter().flat_map(|rules| HostPolicies::at(&rules.policies, port)).map(stage).collect();
        let policies =
            Arc::new(PortPolicies { mtls: MtlsMode::Permissive, stages, settings: settings.clone(), waypoints: None });
        self.0.retain(|_, known| known.source.strong_count() > 0);
        self.0.insert(key, Prepared { source, policies: Arc::clone(&policies) });
        policies
    }
}
