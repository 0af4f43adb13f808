//! Turns the messages of the YAML parser into advice for the author of a mesh file. Mistakes of syntax get the messages of
//! `isthmus analyze`.

use anyhow::anyhow;
use isthmus_config::resource::internal::first_syntax_error;

use super::source::Mistake;

const REWORDINGS: [(&str, &str); 14] = [
    ("invalid boolean (strict mode expects true/false)", "expected `true` or `false`"),
    ("invalid u64", "expected a whole number, such as 2,"),
    ("unknown variant", "unknown value"),
    ("duplicate mapping key:", "remove one of the two fields named"),
    ("cannot deserialize tagged scalar into string", "expected a value without a tag such as `!!int`"),
    ("YAML merge value must be mapping or sequence of mappings", "expected the `*anchor` of some fields after `<<:`"),
    (
        "multiple YAML documents detected; use from_str_multiple or from_str_multiple_with_options",
        "a mesh file is one YAML document, so remove the `---` above, and list other files under `config`; the second \
         document begins",
    ),
    ("invalid type: ", "unexpected "),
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

const TOO_LARGE: &str = "the file is nested too deeply, or is too large once its aliases are expanded; the limits are \
                         64 levels, 250,000 values, 64 MiB of text and 50,000 aliases";

/// Returns the mistake in a text that the parser has refused.
pub(super) fn explain(text: &str, error: &serde_saphyr::Error) -> Mistake {
    let line = error.location().map_or(0, |at| at.line());
    let message = error.without_snippet().to_string().replace(&format!("at line {line}, column"), "at column");
    // These limits come first, because those of `isthmus analyze` are different.
    let limits = ["budget breached", "alias replay", "alias expansion", "recursion limit"];
    if limits.iter().any(|start| message.starts_with(start)) {
        return Mistake { line, reason: anyhow!(TOO_LARGE) };
    }
    let (line, reason) = first_syntax_error(text).unwrap_or_else(|| (line, reword(&message)));
    Mistake { line, reason: anyhow!(reason) }
}

fn reword(message: &str) -> String {
    // Compose has no section `ingress`, so an unknown key there is a slip of the pen.
    let is_of_ingress = ["expected one of `zone`", "expected `dns`"].iter().any(|words| message.contains(words));
    if let Some((key, _)) = message.strip_prefix("unknown field `").and_then(|rest| rest.split_once('`'))
        && !is_of_ingress
        && let Some((_, advice)) = COMPOSE_KEYS.iter().find(|(keys, _)| keys.split(' ').any(|known| known == key))
    {
        return format!("a mesh file does not have the `{key}` of Docker Compose; {advice}");
    }
    REWORDINGS.iter().fold(message.into(), |text, (words, better)| text.replace(words, better))
}
