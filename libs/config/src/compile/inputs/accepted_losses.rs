//! The exports and routes that have the annotation `isthmus.dev/accept-loss`.

use std::sync::Arc;

use isthmus_mesh::{name::ServiceName, persistent_map::PersistentMap};

use super::located::Located;
use crate::{
    compile::finding::{Finding, Kind},
    resource::{Body, accept_loss},
};

/// Reasons by name, file and position. While an object moves, it is in two places.
type Reasons<Name> = PersistentMap<(Name, Arc<str>, usize), Arc<str>>;

/// The reasons for which owners accept what a failover would lose. Clones share their content.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AcceptedLosses {
    exports: Reasons<ServiceName>,
    routes: Reasons<String>,
}

impl AcceptedLosses {
    /// Returns the reason on the export of a service.
    #[must_use]
    pub fn of_service(&self, service: &ServiceName) -> Option<&str> {
        first(&self.exports, service)
    }

    /// Returns all exports that have a reason.
    pub fn services(&self) -> impl Iterator<Item = (&ServiceName, &str)> {
        self.exports.iter().map(|((service, ..), reason)| (service, &**reason))
    }

    /// Returns the reason on the object of a route, whose origin begins as in `VirtualService shop/orders`.
    #[must_use]
    pub fn of_route(&self, origin: &str) -> Option<&str> {
        first(&self.routes, &Vec::from_iter(origin.split(' ').take(2)).join(" "))
    }

    /// Takes the reason of an object. A refused reason leaves the object in force, because no note may cost traffic.
    pub(super) fn insert(&mut self, located: &Located) -> Result<(), Finding> {
        let Some(reason) = accept_loss::reason(&located.object) else { return Ok(()) };
        let field = format!("metadata.annotations[{}]", accept_loss::ANNOTATION);
        let reason = reason.map_err(|why| located.finding(Kind::Invalid, field, why))?;
        match exported(located) {
            Some(service) => self.exports.insert(key(service, located), reason.into()),
            None => self.routes.insert(key(located.describe(), located), reason.into()),
        };
        Ok(())
    }

    pub(super) fn remove(&mut self, located: &Located) {
        if accept_loss::reason(&located.object).is_some() {
            match exported(located) {
                Some(service) => self.exports.remove(&key(service, located)),
                None => self.routes.remove(&key(located.describe(), located)),
            };
        }
    }
}

fn exported(located: &Located) -> Option<ServiceName> {
    let Body::ServiceExport(_) = located.object.body else { return None };
    ServiceName::new(located.namespace(), &located.object.metadata.name).ok()
}

fn key<Name>(name: Name, located: &Located) -> (Name, Arc<str>, usize) {
    (name, Arc::clone(&located.file), located.index)
}

fn first<'a, Name: Clone + Ord>(reasons: &'a Reasons<Name>, name: &Name) -> Option<&'a str> {
    let ((found, ..), reason) = reasons.range((name.clone(), Arc::default(), 0)..).next()?;
    (found == name).then_some(reason)
}
