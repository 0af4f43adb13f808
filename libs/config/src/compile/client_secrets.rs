//! Hands the Secrets that DestinationRules name to the proxies that may read them.

use isthmus_mesh::model::{
    Resource,
    credential::READERS_ANNOTATION,
    ingress::{EGRESS_ACCOUNT, INGRESS_ACCOUNT},
};

use super::{
    finding::Kind,
    ingress::credentials::Secrets,
    shared_sources::{SharedOutput, SharedSources},
};
use crate::resource::Body;

pub(crate) fn compile(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let secrets = Secrets::new(sources);
    for located in sources.objects.shared() {
        let Body::DestinationRule(rule) = &located.object.body else { continue };
        for (field, name) in rule.credential_names() {
            let mut report = |reason| output.findings.push(located.finding(Kind::NoSecret, &field, reason));
            let resolved = secrets.resolve(located.namespace(), &name, &[EGRESS_ACCOUNT, INGRESS_ACCOUNT]);
            let Ok(credentials) = resolved.map_err(&mut report) else { continue };
            if rule.workload_selector.is_some() && credentials.iter().all(|one| one.namespace != located.namespace()) {
                report(format!(
                    "no sidecar of this namespace may read the Secret {name}, so their connections fail; list their \
                     service accounts in its annotation {READERS_ANNOTATION}, or give them a Role that lists Secrets"
                ));
            }
            output.resources.extend(credentials.into_iter().map(|credential| Resource::Credential(credential.into())));
        }
    }
}
