//! Runs the plugins of the node's network as the runtime would (CNI specification 1.1.0, sections 3 and 4), while the plugin
//! [wraps](super::conflist) their configuration. That is read for each call, so a change by its owner counts at once.

use std::{
    ffi::OsStr,
    io::{self, Write},
    path::Path,
    process::{Command, Output, Stdio},
};

use serde_json::{Value, json};

use super::conflist;

/// The error code "try again later".
const TRY_AGAIN: u32 = 11;
/// The fields that the runtime gives each plugin of a network alike. The name of the network comes from the current
/// configuration instead, because addresses are allocated by that name.
const SHARED_FIELDS: [&str; 4] = ["cniVersion", "prevResult", "cni.dev/valid-attachments", "cni.dev/attachments"];

/// Returns the error with which a plugin answers `request` if the runtime should try again.
pub(super) fn try_again(request: &Value, message: &str) -> Value {
    json!({ "cniVersion": request.get("cniVersion"), "code": TRY_AGAIN, "msg": message })
}

/// One call of the runtime. The plugins inherit its variables.
pub(super) struct Delegation<'a> {
    /// `CNI_COMMAND`.
    pub(super) command: &'a str,
    /// `CNI_PATH`: the directories of the plugins.
    pub(super) search_path: &'a OsStr,
    /// The configuration of the wrapper, with the additions of the runtime.
    pub(super) request: &'a Value,
}

impl Delegation<'_> {
    /// Runs the plugins of the first configuration in a directory. Returns the result of an ADD, or the first error.
    pub(super) fn run(&self, directory: &Path) -> Result<Option<Value>, Value> {
        let mut plugins = conflist::other_plugins(directory).map_err(|error| self.error(&error.to_string()))?;
        if self.command == "DEL" {
            plugins.reverse();
        }
        let mut result = None;
        for plugin in &plugins {
            let name = conflist::name_of(plugin).ok_or_else(|| self.error("a plugin of the network has no type"))?;
            let output = self.execute(name, &self.request_for(plugin, result.take()));
            let output = output.map_err(|error| self.error(&format!("cannot run the plugin {name}: {error}")))?;
            let printed = serde_json::from_slice::<Value>(&output.stdout).ok();
            if !output.status.success() {
                let error = printed.filter(|error| error.get("code").is_some());
                return Err(
                    error.unwrap_or_else(|| self.error(&format!("the plugin {name} failed ({})", output.status)))
                );
            }
            if self.command == "ADD" {
                result = Some(printed.ok_or_else(|| self.error(&format!("the plugin {name} printed no result")))?);
            }
        }
        Ok(result)
    }

    fn request_for(&self, plugin: &Value, previous_result: Option<Value>) -> Value {
        let mut fields = plugin.as_object().cloned().unwrap_or_default();
        for name in SHARED_FIELDS {
            fields.extend(self.request.get(name).map(|value| (name.to_owned(), value.clone())));
        }
        fields.extend(previous_result.map(|result| ("prevResult".to_owned(), result)));
        let mut arguments = self.request.get("runtimeConfig").and_then(Value::as_object).cloned().unwrap_or_default();
        arguments.retain(|name, _| plugin.get("capabilities").and_then(|all| all.get(name)?.as_bool()) == Some(true));
        if !arguments.is_empty() {
            fields.insert("runtimeConfig".into(), arguments.into());
        }
        fields.into()
    }

    fn execute(&self, name: &str, request: &Value) -> io::Result<Output> {
        let mut candidates = std::env::split_paths(self.search_path).map(|directory| directory.join(name));
        let program = candidates.find(|path| path.is_file()).ok_or(io::ErrorKind::NotFound)?;
        let mut child = Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        if let Some(mut input) = child.stdin.take() {
            // A plugin that ends without reading has its own error to tell.
            let _ = input.write_all(request.to_string().as_bytes());
        }
        child.wait_with_output()
    }

    fn error(&self, message: &str) -> Value {
        try_again(self.request, message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(command: &str, plugins: Value) -> Result<Option<Value>, Value> {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("10.conflist"), json!({"name": "pods", "plugins": plugins}).to_string())
            .unwrap();
        let request = json!({"name": "stale", "socket": "/a", "runtimeConfig": {"portMappings": [], "dns": {}}});
        Delegation { command, search_path: "/nowhere:/bin".as_ref(), request: &request }.run(directory.path())
    }

    #[test]
    fn each_plugin_gets_the_previous_result_and_what_it_asks_for() {
        // The result of `cat` is its request.
        let plugins = json!([{"type": "cat"}, {"type": "isthmus-cni"}, {"type": "cat", "capabilities": {"dns": true}}]);
        let result = run("ADD", plugins).unwrap().unwrap();
        assert_eq!(result["prevResult"], json!({"type": "cat", "name": "pods"}));
        assert_eq!(result["runtimeConfig"], json!({"dns": {}}));
    }

    #[test]
    fn the_first_error_ends_a_call_and_a_deletion_runs_backwards() {
        let plugins = json!([{"type": "false"}, {"type": "absent"}]);
        assert!(run("ADD", plugins.clone()).unwrap_err().to_string().contains("the plugin false failed"));
        assert!(run("DEL", plugins).unwrap_err().to_string().contains("cannot run the plugin absent"));
        assert!(run("ADD", json!([{"type": "true"}])).is_err());
        assert_eq!(run("DEL", json!([{"type": "true"}])), Ok(None));
    }
}
