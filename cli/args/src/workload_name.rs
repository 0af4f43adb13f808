//! The notations in which a workload can be named on the command line.

/// A workload or a pod, as `NAME`, `NAMESPACE/NAME` or `NAME.NAMESPACE`, each with an optional `@CLUSTER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkloadName<'a> {
    pub namespace: Option<&'a str>,
    pub name: &'a str,
    pub cluster: Option<&'a str>,
}

impl<'a> WorkloadName<'a> {
    /// Splits off the cluster, and a namespace before a slash. See [`WorkloadName::readings`] for dots.
    pub fn parse(text: &'a str) -> Self {
        let (rest, cluster) = text.split_once('@').map_or((text, None), |(rest, cluster)| (rest, Some(cluster)));
        match rest.split_once('/') {
            Some((namespace, name)) => Self { namespace: Some(namespace), name, cluster },
            None => Self { namespace: None, name: rest, cluster },
        }
    }

    /// Returns what the text can mean. The name of a pod may contain dots, so `a.b` is first a whole name, and then `a`
    /// in the namespace `b`, as `isthmus proxy-status` and istioctl write it.
    pub fn readings(self) -> impl Iterator<Item = Self> {
        let dotted = self.name.rsplit_once('.').filter(|_| self.namespace.is_none());
        std::iter::once(self).chain(dotted.map(|(name, namespace)| Self { namespace: Some(namespace), name, ..self }))
    }

    /// Returns true if it names this namespace, or none.
    pub fn allows_namespace(self, namespace: &str) -> bool {
        self.namespace.is_none_or(|wanted| wanted == namespace)
    }

    /// Returns true if it names this cluster, or none.
    pub fn allows_cluster(self, cluster: &str) -> bool {
        self.cluster.is_none_or(|wanted| wanted == cluster)
    }

    /// Returns true if it names this pod, or the part of the pod's name before a hyphen.
    pub fn matches(self, namespace: &str, pod: &str) -> bool {
        let rest_of_pod =
            |reading: Self| pod.strip_prefix(reading.name).filter(|_| reading.allows_namespace(namespace));
        self.readings().filter_map(rest_of_pod).any(|rest| rest.is_empty() || rest.starts_with('-'))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_workload_is_found_in_every_notation() {
        let finds = |text: &str| {
            let workload = WorkloadName::parse(text);
            workload.allows_cluster("east") && workload.matches("shop", "cart-v1.2-7c9")
        };
        for text in ["cart", "cart@east", "shop/cart", "cart.shop@east", "cart-v1.2", "cart-v1.2-7c9.shop"] {
            assert!(finds(text), "{text}");
        }
        for text in ["", "car", "shop", "cart@", "cart@west", "bank/cart", "cart.bank", "bank/cart.shop"] {
            assert!(!finds(text), "{text}");
        }
    }
}
