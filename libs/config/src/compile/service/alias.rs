//! ExternalName Services that name another service of the mesh. Routes for the alias apply to its callers, but its
//! endpoints, subsets and traffic policy are those of the service that it names.

use isthmus_mesh::name::ServiceName;

use super::{
    compiled_service::{CompiledService, Services},
    destinations::exists,
};
use crate::compile::finding::{Finding, Kind};

impl CompiledService {
    fn external_name(&self) -> Option<&str> {
        self.definitions().first()?.alias_of.as_deref()
    }

    /// Returns the service that its `externalName` would be. `None`: it is not an ExternalName Service.
    pub(crate) fn alias_target(&self) -> Option<ServiceName> {
        let host = self.external_name()?;
        ServiceName::from_host(host).map(|(name, _)| name).or_else(|| ServiceName::of_host(host).ok())
    }

    /// Reports an alias of a hidden Service, and the DestinationRules that have no effect on an alias.
    pub(super) fn check_alias(&self, services: &Services, findings: &mut Vec<Finding>) {
        let Some((host, target)) = self.external_name().zip(self.alias_target()) else { return };
        // DNS does not complete an `externalName`, so `name.namespace` can only be the host of a ServiceEntry.
        let is_entry = || services.get(&target).is_some_and(|service| !service.definitions().is_empty());
        let is_known = exists(services, &target) && (ServiceName::from_host(host).is_some() || is_entry());
        if let Some(named) = services.get(&target).filter(|_| is_known)
            && let Some(reason) = named.visibility().why_hidden(&target, self.visibility())
            && let Some(draft) = &self.draft
        {
            let (file, position) = draft.defined_at.clone();
            let field = "spec.externalName".into();
            findings.push(Finding {
                file,
                position,
                line: 0,
                field,
                kind: Kind::Unsupported,
                reason,
                is_advice: false,
            });
        }
        let name = &self.service.name;
        let reason = if is_known {
            format!(
                "Service {name} is an ExternalName for {host}, whose own subsets and policy apply; write the rule for that host"
            )
        } else if self.service.ports.is_empty() {
            format!("Service {name} lists no ports, so the rule applies to no call; add the ports of {host}")
        } else {
            return;
        };
        let rules = self.draft.iter().flat_map(|draft| &draft.rule_locations);
        findings.extend(rules.map(|at| at.finding(Kind::Unsupported, reason.clone())));
    }
}
