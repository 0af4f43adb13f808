//! Finds the Ingresses that the mesh serves. Those of other controllers become no documents, so their changes cost no
//! compilation, and their Secrets are never written to disk.

use std::collections::BTreeMap;

use isthmus_config::resource::{Body, ingress::Class, parse_documents};

/// The classes of Ingresses, and the controllers of IngressClasses, by document name.
#[derive(Clone, Debug, Default)]
pub(crate) struct IngressClasses {
    of_ingresses: BTreeMap<String, Option<Class>>,
    controllers: BTreeMap<String, String>,
}

impl IngressClasses {
    /// Takes note of the document of an Ingress or an IngressClass.
    pub(crate) fn apply(&mut self, name: &str, document: &str) {
        for object in parse_documents(name, document).into_iter().flatten() {
            match object.body {
                Body::Ingress(spec) => drop(self.of_ingresses.insert(name.into(), Class::of(&object.metadata, &spec))),
                Body::IngressClass(spec) => drop(self.controllers.insert(name.into(), spec.controller)),
                _ => {}
            }
        }
    }

    pub(crate) fn remove(&mut self, name: &str) {
        self.of_ingresses.remove(name);
        self.controllers.remove(name);
    }

    /// Returns true for the document of an Ingress that the mesh does not serve.
    pub(crate) fn is_foreign(&self, name: &str) -> bool {
        let is_of_mesh = |class: &Class| class.is_of_mesh(|name| self.controller_of(name));
        name.starts_with("Ingress/") && !self.class_of(name).is_some_and(is_of_mesh)
    }

    /// Returns true for the document of an Ingress that Istio would serve too.
    pub(crate) fn is_of_istio(&self, name: &str) -> bool {
        self.class_of(name).is_some_and(|class| class.is_of_istio(|name| self.controller_of(name)))
    }

    fn class_of(&self, name: &str) -> Option<&Class> {
        self.of_ingresses.get(name)?.as_ref()
    }

    fn controller_of(&self, class: &str) -> Option<&str> {
        self.controllers.get(&format!("IngressClass/{class}")).map(String::as_str)
    }
}
