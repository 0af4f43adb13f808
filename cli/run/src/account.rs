//! The account of `isthmus run --user`. Only root may add a workload to a machine's service, but its program needs no root.

use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use isthmus_runtime::users::current_user_id;
use rustix::thread::{Gid, Uid, set_thread_gid, set_thread_groups, set_thread_uid};

/// A user of this machine.
pub(crate) struct Account {
    name: String,
    pub(crate) user: u32,
    group: u32,
    groups: Vec<Gid>,
    home: String,
}

impl Account {
    /// Finds a user by name or number. The system's tools also know the users of a directory service.
    pub(crate) fn find(user: &str) -> Result<Self> {
        let entry = output("getent", &["passwd", "--", user])?;
        let fields: Vec<_> = entry.split(':').collect();
        let [name, _, id, group, _, home, _] = fields.as_slice() else {
            bail!("this machine has no user {user:?}; give --user a name or a number that `getent passwd` lists");
        };
        let id = id.parse()?;
        ensure!([0, id].contains(&current_user_id()), "only root can run a program as {name}; use sudo");
        let groups = output("id", &["-G", "--", name])?;
        let groups = groups.split_whitespace().map(|group| group.parse().map(Gid::from_raw));
        Ok(Self {
            name: (*name).into(),
            user: id,
            group: group.parse()?,
            groups: groups.collect::<Result<_, _>>()?,
            home: (*home).into(),
        })
    }

    /// Gives up root for good, and sets the user's variables for the program. The process must have only one thread.
    pub(crate) fn assume(&self, program: &mut Command) -> Result<()> {
        program.env("USER", &self.name).env("LOGNAME", &self.name).env("HOME", &self.home);
        if current_user_id() == self.user {
            return Ok(());
        }
        set_thread_groups(&self.groups)
            .and_then(|()| set_thread_gid(Gid::from_raw(self.group)))
            .and_then(|()| set_thread_uid(Uid::from_raw(self.user)))
            .with_context(|| format!("cannot become the user {}; in a container, try --no-namespaces", self.name))
    }
}

/// Returns the output of a tool, which is empty for an unknown user.
fn output(tool: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(tool).args(arguments).output().with_context(|| format!("--user needs `{tool}`"))?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
