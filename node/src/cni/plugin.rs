//! The plugin as the container runtime runs it (CNI specification 1.1.0, section 2). It passes the result of the previous
//! plugin on unchanged.

use std::{
    fs::File,
    io::{self, Read},
    os::unix::net::UnixStream,
    path::PathBuf,
    time::Duration,
};

use serde::Deserialize;
use serde_json::{Value, json};

use super::{
    NAME, VERSIONS, WRAPPER_NAME,
    delegation::{Delegation, try_again},
    request::Request,
};

/// The longest wait for the agent. If the agent hangs, every pod of the node waits this long.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns true if the kernel has started this program as the interpreter of the plugin's file.
#[must_use]
pub fn is_this_process() -> bool {
    let file = std::env::args_os().nth(1).map(PathBuf::from);
    file.is_some_and(|path| path.is_absolute() && (path.ends_with(NAME) || path.ends_with(WRAPPER_NAME)))
}

/// The variables with which the runtime calls a plugin.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// `CNI_COMMAND`.
    pub command: String,
    /// `CNI_NETNS`: the path of the sandbox's network namespace.
    pub namespace: PathBuf,
    /// `CNI_ARGS`: pairs of the form `KEY=VALUE`, separated by semicolons.
    pub arguments: String,
}

/// What the plugin prints.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// The result for the runtime.
    pub result: Option<Value>,
    /// Why the agent was not asked, for the runtime's log.
    pub warning: Option<String>,
}

impl Output {
    /// Returns true if the result is an error, so that the plugin must not exit with 0.
    #[must_use]
    pub fn is_error(&self) -> bool {
        self.result.as_ref().is_some_and(|result| result.get("code").is_some())
    }
}

/// The plugin's entry in the configuration, with the additions of the runtime.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Configuration {
    cni_version: Option<String>,
    prev_result: Option<Value>,
    socket: PathBuf,
    /// The directory with a file for each held pod.
    held: Option<PathBuf>,
    /// The directory with the configuration whose plugins this plugin has to run first.
    wraps: Option<PathBuf>,
}

impl Call {
    /// Reads the variables of this process.
    #[must_use]
    pub fn from_environment() -> Self {
        let variable = |name| std::env::var(name).unwrap_or_default();
        Self {
            command: variable("CNI_COMMAND"),
            namespace: variable("CNI_NETNS").into(),
            arguments: variable("CNI_ARGS"),
        }
    }

    /// Answers the call. `input` has the configuration.
    pub fn answer(&self, input: impl Read) -> Output {
        // The runtime has parsed the same text, so it is valid. Otherwise there would be no result to pass on either.
        let request: Value = serde_json::from_reader(input).unwrap_or_default();
        let mut configuration = Configuration::deserialize(&request).unwrap_or_default();
        if let Some(directory) = configuration.wraps.as_ref().filter(|_| self.command != "VERSION") {
            let search_path = std::env::var_os("CNI_PATH").unwrap_or_default();
            let delegation = Delegation { command: &self.command, search_path: &search_path, request: &request };
            match delegation.run(directory) {
                Ok(result) => configuration.prev_result = result,
                Err(error) => return Output { result: Some(error), warning: None },
            }
        }
        let version = configuration.cni_version.as_deref().or(VERSIONS.last().copied());
        match self.command.as_str() {
            "VERSION" => {
                Output { result: Some(json!({ "cniVersion": version, "supportedVersions": VERSIONS })), warning: None }
            }
            "ADD" => {
                let answer = self.call_agent(&configuration);
                if !matches!(answer, Ok(true)) && self.is_held(&configuration) {
                    let message = "the pod is in the mesh, and the node agent has not captured it yet; if the mesh was \
                                   removed, delete the pod";
                    return Output { result: Some(try_again(&request, message)), warning: None };
                }
                let warning = answer.err().map(|error| {
                    format!("the node agent did not answer ({error}); a pod of the mesh waits at its gate")
                });
                let empty = json!({ "cniVersion": version });
                Output { result: Some(configuration.prev_result.unwrap_or(empty)), warning }
            }
            // The rules end with their namespace, so DEL, CHECK, GC and STATUS have nothing to do.
            _ => Output::default(),
        }
    }

    /// Containers that are no pods have no UID.
    fn pod_uid(&self) -> Option<&str> {
        self.arguments.split(';').find_map(|pair| pair.strip_prefix("K8S_POD_UID="))
    }

    fn is_held(&self, configuration: &Configuration) -> bool {
        configuration.held.as_ref().zip(self.pod_uid()).is_some_and(|(held, uid)| held.join(uid).is_file())
    }

    /// Returns when the agent is done with the sandbox. True: it confirms that a held pod may start.
    fn call_agent(&self, configuration: &Configuration) -> io::Result<bool> {
        let Some(uid) = self.pod_uid() else { return Ok(true) };
        let namespace = File::open(&self.namespace)?;
        let mut stream = UnixStream::connect(&configuration.socket)?;
        stream.set_read_timeout(Some(AGENT_TIMEOUT))?;
        Request { pod_uid: uid.to_owned() }.send(&stream, &namespace)?;
        Ok(stream.read(&mut [0])? > 0)
    }
}

#[cfg(test)]
mod tests {
    use std::{io::Write, os::unix::net::UnixListener};

    use super::*;

    fn call(command: &str) -> Call {
        let arguments = "IgnoreUnknown=1;K8S_POD_NAME=cart;K8S_POD_UID=a-1".into();
        Call { command: command.into(), namespace: "/dev/null".into(), arguments }
    }

    #[test]
    fn only_a_held_pod_fails_and_only_until_the_agent_confirms_it() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("cni.sock");
        let input = json!({"socket": socket, "held": directory.path()}).to_string();
        let fails = |command: &str| call(command).answer(input.as_bytes()).is_error();
        assert!(!fails("ADD"));
        File::create(directory.path().join("a-1")).unwrap();
        assert_eq!(["ADD", "DEL"].map(fails), [true, false]);

        let listener = UnixListener::bind(&socket).unwrap();
        std::thread::spawn(move || {
            for answer in ["", "1"] {
                let (mut stream, _) = listener.accept().unwrap();
                Request::receive(&stream).unwrap();
                stream.write_all(answer.as_bytes()).unwrap();
            }
        });
        assert_eq!(["ADD", "ADD"].map(fails), [true, false]);
    }

    #[test]
    fn add_passes_the_result_on_with_and_without_an_agent() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("cni.sock");
        let result = json!({"cniVersion": "1.0.0", "ips": [{"address": "10.1.0.7/24"}], "newer": 1});
        let input = json!({"cniVersion": "1.0.0", "prevResult": result, "socket": socket}).to_string();
        let alone = call("ADD").answer(input.as_bytes());
        assert_eq!(alone.result.as_ref(), Some(&result));
        assert!(alone.warning.is_some_and(|warning| warning.contains("gate")));

        let listener = UnixListener::bind(&socket).unwrap();
        let agent = std::thread::spawn(move || Request::receive(listener.accept().unwrap().0).unwrap().0);
        assert_eq!(call("ADD").answer(input.as_bytes()), Output { result: Some(result), warning: None });
        assert_eq!(agent.join().unwrap().pod_uid, "a-1");
    }

    #[test]
    fn the_other_commands_succeed_whatever_their_input_is() {
        for command in ["DEL", "CHECK", "GC", "STATUS", "NEWER"] {
            assert_eq!(call(command).answer(&b"{"[..]), Output::default());
        }
        let versions = call("VERSION").answer(&br#"{"cniVersion": "0.4.0"}"#[..]).result.unwrap();
        assert_eq!(versions, json!({"cniVersion": "0.4.0", "supportedVersions": VERSIONS}));
    }
}
