//! Compiles the Ingresses of the mesh's classes for its ingress. They become one resource, because the paths of a host
//! are ordered across all of them.

mod hosts;

use std::collections::BTreeMap;

use isthmus_core::{
    model::{
        Resource,
        ingress::{INGRESS_ACCOUNT, Ingress, Server, ServerRoutes},
    },
    name::SYSTEM_NAMESPACE,
};

use self::hosts::{ANY_HOST, Hosts};
use super::{credentials::Secrets, proxies, server_tls::TlsCompiler};
use crate::{
    compile::{
        finding::{Finding, Kind},
        inputs::located::Located,
        routing::precedence::precedence,
        shared_sources::{SharedOutput, SharedSources},
    },
    resource::{
        Body,
        ingress::{Class, IngressSpec, IngressTls},
        istio::gateway::{ServerTlsSettings, TlsMode},
    },
};

/// The name of the resource. No Gateway has a capital letter.
const NAME: &str = "Ingress";
/// The prefixes of annotations by which other controllers restrict or change requests.
const FOREIGN_ANNOTATIONS: [&str; 3] = ["nginx.ingress.kubernetes.io/", "nginx.org/", "ingress.kubernetes.io/"];

type Entry<'a> = (&'a Located, &'a IngressSpec);

pub(crate) fn compile(sources: &SharedSources<'_>, output: &mut SharedOutput) {
    let ingresses = of_mesh(sources);
    if ingresses.is_empty() {
        return;
    }
    output.findings.extend(ingresses.iter().flat_map(|(located, _)| foreign_annotations(located)));
    let mut hosts = Hosts::new(sources, &ingresses, &mut output.findings);
    let all = hosts.all();
    let names = all.iter().flat_map(|host| host.hosts.clone()).collect();
    let mut servers = vec![Server { port: 80, hosts: names, routes: ServerRoutes::Http(all), ..Server::default() }];
    let mut https = HttpsServers { secrets: Secrets::new(sources), owners: BTreeMap::new() };
    for (located, spec) in ingresses {
        for entry in spec.tls.iter().enumerate() {
            servers.extend(https.server(located, entry, &mut hosts, output));
        }
    }
    let mut selector = sources.own_gateways().ingress.labels.clone();
    selector.retain(|label, _| label == "istio");
    let services = proxies::target_ports(sources, SYSTEM_NAMESPACE, &selector, &[80, 443], |_, _| ());
    output.resources.push(Resource::Ingress(Box::new(Ingress {
        namespace: SYSTEM_NAMESPACE.into(),
        name: NAME.into(),
        // Whoever may edit a namespace may write Ingresses, so every Gateway comes first.
        created_ms: u64::MAX,
        selector,
        servers,
        services,
        ..Ingress::default()
    })));
}

/// Returns the Ingresses that the mesh serves, the oldest first.
fn of_mesh<'a>(sources: &SharedSources<'a>) -> Vec<Entry<'a>> {
    let (mut controllers, mut ingresses) = (BTreeMap::new(), vec![]);
    for located in sources.objects.shared() {
        match &located.object.body {
            Body::IngressClass(spec) => drop(controllers.insert(&*located.object.metadata.name, &*spec.controller)),
            Body::Ingress(spec) => ingresses.push((located, &**spec)),
            _ => {}
        }
    }
    let is_of_mesh = |class: Class| class.is_of_mesh(|name| controllers.get(name).copied());
    ingresses.retain(|(located, spec)| Class::of(&located.object.metadata, spec).is_some_and(is_of_mesh));
    ingresses.sort_by_key(|(located, _)| precedence(located));
    ingresses
}

fn foreign_annotations(located: &Located) -> impl Iterator<Item = Finding> {
    let names = located.object.metadata.annotations.keys();
    names.filter(|name| FOREIGN_ANNOTATIONS.iter().any(|prefix| name.starts_with(prefix))).map(|name| {
        let reason = "it is for another controller and has no effect; use a VirtualService or an AuthorizationPolicy";
        located.finding(Kind::Unsupported, format!("metadata.annotations[{name}]"), reason.into())
    })
}

/// Makes the servers of port 443.
struct HttpsServers<'a> {
    secrets: Secrets<'a>,
    /// The Ingress and the Secret that each server name has.
    owners: BTreeMap<String, (&'a Located, &'a str)>,
}

impl<'a> HttpsServers<'a> {
    /// Returns the server for an item of `tls`, unless earlier ones have all its names.
    fn server(
        &mut self,
        located: &'a Located,
        (index, entry): (usize, &'a IngressTls),
        hosts: &mut Hosts,
        output: &mut SharedOutput,
    ) -> Option<Server> {
        let mut report = |kind, field: &str, reason: String| {
            output.findings.push(located.finding(kind, format!("spec.tls[{index}].{field}"), reason));
        };
        if entry.secret_name.is_empty() {
            let reason = "the ingress has no default certificate, so these hosts get no HTTPS; name a Secret";
            report(Kind::Unsupported, "secretName", reason.into());
            return None;
        }
        let names = self.claim(located, entry, |reason| report(Kind::TakesPrecedence, "hosts", reason));
        let routes = hosts.for_names(&names).map_err(|reason| report(Kind::Invalid, "hosts", reason.into())).ok();
        let routes = ServerRoutes::Http(routes.filter(|_| !names.is_empty())?);
        let (secrets, namespace, accounts) = (&self.secrets, located.namespace(), &[INGRESS_ACCOUNT]);
        let mut compiler = TlsCompiler { secrets, namespace, accounts, credentials: vec![], problems: vec![] };
        let credential_name = entry.secret_name.clone();
        let tls =
            compiler.compile(&ServerTlsSettings { mode: TlsMode::Simple, credential_name, ..Default::default() })?;
        compiler.problems.into_iter().for_each(|(kind, _, reason)| report(kind, "secretName", reason));
        output.resources.extend(compiler.credentials.into_iter().map(|one| Resource::Credential(one.into())));
        Some(Server { port: 443, hosts: names, tls, routes, ..Server::default() })
    }

    /// Returns the names of an item that no earlier one has, and reports those that have another Secret there.
    fn claim(&mut self, located: &'a Located, entry: &'a IngressTls, mut report: impl FnMut(String)) -> Vec<String> {
        let any = entry.hosts.is_empty().then(|| ANY_HOST.to_owned());
        let mut names: Vec<_> = entry.hosts.iter().map(|host| host.to_ascii_lowercase()).chain(any).collect();
        names.retain(|name| {
            let Some((first, secret)) = self.owners.get(name) else {
                return self.owners.insert(name.clone(), (located, &entry.secret_name)).is_none();
            };
            if (first.namespace(), *secret) != (located.namespace(), &entry.secret_name) {
                report(format!("{} has the certificate of {name} already; keep it in one", first.describe()));
            }
            false
        });
        names
    }
}
