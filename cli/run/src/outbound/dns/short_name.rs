//! Tells which service a name may stand for: `db`, `db.shop` and `db.shop.svc` are short for the Service `db` of `shop`.

use isthmus_mesh::name::ServiceName;

use crate::namespace::search_domain;

/// A queried name that is in none of the mesh's domains.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ShortName {
    /// The service that it stands for, if that service exists.
    pub(super) service: Option<ServiceName>,
    /// True if it ends in the program's first search domain, which no other nameserver knows.
    pub(super) is_searched: bool,
}

impl ShortName {
    /// The name must be in lower case, and have no final dot.
    pub(super) fn parse(name: &str, own_namespace: &str) -> Self {
        let searched = name.strip_suffix(&format!(".{}", search_domain(own_namespace)));
        let service = ServiceName::from_short_host(searched.unwrap_or(name), own_namespace);
        Self { service, is_searched: searched.is_some() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_means_the_same_with_the_search_domain() {
        for (name, namespace) in
            [("db", Some("own")), ("db.shop", Some("shop")), ("db.shop.svc", Some("shop")), ("db.corp.example", None)]
        {
            let service = namespace.map(|namespace| ServiceName::new(namespace, "db").unwrap());
            assert_eq!(ShortName::parse(name, "own"), ShortName { service: service.clone(), is_searched: false });
            assert_eq!(ShortName::parse(&format!("{name}.own.svc"), "own"), ShortName { service, is_searched: true });
        }
    }
}
