//! Turns the messages of the YAML parser into advice for the author of a mesh file.

const REWORDINGS: [(&str, &str); 6] = [
    ("expected string scalar", "expected a plain value, and no list or map,"),
    ("expected sequence start", "expected a list such as [a, b]"),
    ("expected mapping start", "expected fields such as `name: value`, with a plain space after the colon,"),
    ("cannot deserialize null into string; use Option<String>", "expected a value, or \"\" for an empty one,"),
    ("unexpected end of input", "expected a list of `clusters`"),
    (", set DuplicateKeyPolicy in Options if acceptable", ""),
];

/// The keys of Docker Compose that a mesh file lacks, and what to do instead.
const COMPOSE_KEYS: [(&str, &str); 15] = [
    ("services", "list the services under `programs`, each with a `name`, and add a list of `clusters`"),
    ("version name init tty stdin_open", "leave it out"),
    ("image build pull_policy platform", "a program runs without a container, so install it and give its `command`"),
    ("entrypoint", "put it at the start of `command`"),
    ("volumes volumes_from tmpfs configs secrets", "a program sees the files of this machine, from its `working_dir`"),
    ("networks network_mode links extra_hosts dns dns_search", "programs call each other by their `name`"),
    ("container_name hostname", "the `name` of a program is also its host name"),
    ("expose", "use `ports`"),
    ("deploy scale", "use `replicas`, `clusters` and `restart`"),
    ("healthcheck", "a server is healthy while its first port is open, and a job can wait for more"),
    ("extends include profiles", "share fields with an anchor under an `x-` key, and `<<: *anchor`"),
    ("logging", "read the output with `isthmus logs`"),
    ("user group_add privileged cap_add cap_drop security_opt read_only", "a program has the rights of `isthmus up`"),
    ("cpus mem_limit shm_size ulimits sysctls", "set limits in `command`, for example with prlimit"),
    ("post_start pre_stop", "use a job with `depends_on`, or a script as the `command`"),
];

pub(super) fn explain(message: &str) -> String {
    if ["budget breached", "alias replay", "alias expansion"].iter().any(|start| message.starts_with(start)) {
        return "the file is too large once its aliases are expanded; the limits are 250,000 values, 64 MiB of text, \
                50,000 aliases and a depth of 64"
            .into();
    }
    // Compose has no section `ingress`, so an unknown key there is a slip of the pen.
    let is_of_ingress = ["expected one of zone", "expected one of dns"].iter().any(|words| message.contains(words));
    if let Some((key, _)) = message.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`'))
        && !is_of_ingress
        && let Some((_, advice)) = COMPOSE_KEYS.iter().find(|(keys, _)| keys.split(' ').any(|known| known == key))
    {
        return format!("a mesh file does not have the `{key}` of Docker Compose; {advice}");
    }
    REWORDINGS.iter().fold(message.into(), |text, (words, better)| text.replace(words, better))
}
