//! Finds the name of the workload behind a pod, as Istio's metrics use it: the object that a user created, such as a
//! Deployment, and not the ReplicaSet that a controller made of it.

/// Labels with the hash that a Deployment (or an Argo Rollout) adds to the names of its ReplicaSets.
const POD_HASH_LABELS: [&str; 2] = ["pod-template-hash", "rollouts-pod-template-hash"];
/// Number of digits of the time that a CronJob appends to the names of its Jobs: minutes, or seconds in older releases.
const CRON_JOB_TIME_DIGITS: std::ops::RangeInclusive<usize> = 8..=10;

/// Returns the workload name of a pod from the kind and name of its controlling owner: the Deployment of a ReplicaSet,
/// the CronJob of a Job, otherwise the owner itself. `label` returns the value of one of the pod's labels.
#[must_use]
pub fn from_owner<'a>(kind: &str, owner: &'a str, label: impl Fn(&str) -> Option<&'a str>) -> &'a str {
    let without = |hash: &str| owner.strip_suffix(hash)?.strip_suffix('-').filter(|rest| !rest.is_empty());
    let made_of = match kind {
        "ReplicaSet" => POD_HASH_LABELS.iter().find_map(|name| without(label(name).filter(|hash| !hash.is_empty())?)),
        "Job" => owner
            .rsplit_once('-')
            .filter(|(name, time)| !name.is_empty() && is_cron_job_time(time))
            .map(|(name, _)| name),
        _ => None,
    };
    made_of.unwrap_or(owner)
}

fn is_cron_job_time(text: &str) -> bool {
    CRON_JOB_TIME_DIGITS.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workload_of(kind: &str, owner: &str, labels: &[(&str, &'static str)]) -> String {
        let label = |name: &str| labels.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
        // The owner's text must live as long as the labels.
        from_owner(kind, owner.to_owned().leak(), label).to_owned()
    }

    #[test]
    fn a_pod_of_a_replica_set_has_the_name_of_its_deployment() {
        assert_eq!(workload_of("ReplicaSet", "reviews-v1-7c9d4b", &[("pod-template-hash", "7c9d4b")]), "reviews-v1");
        assert_eq!(workload_of("ReplicaSet", "reviews-55", &[("rollouts-pod-template-hash", "55")]), "reviews");
        assert_eq!(workload_of("ReplicaSet", "by-hand", &[]), "by-hand", "without a hash the name stays");
        assert_eq!(workload_of("ReplicaSet", "by-hand", &[("pod-template-hash", "7c9d4b")]), "by-hand");
        assert_eq!(workload_of("ReplicaSet", "by-hand", &[("pod-template-hash", "")]), "by-hand");
    }

    #[test]
    fn a_pod_of_a_job_has_the_name_of_its_cron_job_or_of_the_job() {
        assert_eq!(workload_of("Job", "backup-29384756", &[]), "backup");
        assert_eq!(workload_of("Job", "backup-1700000000", &[]), "backup");
        assert_eq!(workload_of("Job", "backup-2024", &[]), "backup-2024");
        assert_eq!(workload_of("Job", "-29384756", &[]), "-29384756");
    }

    #[test]
    fn other_owners_keep_their_name() {
        for kind in ["StatefulSet", "DaemonSet", "ReplicationController", "Machine"] {
            assert_eq!(workload_of(kind, "db-12345678", &[("pod-template-hash", "12345678")]), "db-12345678");
        }
    }
}
