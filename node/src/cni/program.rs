//! Copies this program to the node, where the container runtime runs it as the plugin.
//!
//! The program needs a newer glibc than many nodes have. So its dynamic loader and its libraries are copied too, and the
//! plugin's own file is a shell script that starts the loader.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File, Permissions},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use super::NAME;

/// The shell of the script.
pub(super) const SHELL: &str = "/bin/sh";
/// The command of the program that is the plugin.
const COMMAND: &str = "cni-plugin";
/// The name of the copied program.
const PROGRAM: &str = "isthmus";

/// Copies the program and tries it, and returns the files. The script is written last, so that it never leads to a copy that
/// does not run.
pub(super) fn install(bin_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let directory = bin_dir.join(format!("{NAME}.d"));
    fs::create_dir_all(&directory)?;
    let maps = fs::read_to_string("/proc/self/maps")?;
    let libraries = libraries(&maps);
    for (name, path) in &libraries {
        replace(&directory.join(name), File::open(path)?)?;
    }
    replace(&directory.join(PROGRAM), File::open("/proc/self/exe")?)?;
    let loader = libraries.iter().map(|(name, _)| *name).find(|name| name.starts_with("ld-"));
    try_copy(&directory, loader)?;
    replace(&bin_dir.join(NAME), script(loader).as_bytes())?;
    let copies = libraries.iter().map(|(name, _)| *name).chain([PROGRAM]).map(|name| directory.join(name));
    Ok(copies.chain([bin_dir.join(NAME)]).collect())
}

/// Returns the names and paths of the shared objects in `/proc/self/maps`.
fn libraries(maps: &str) -> BTreeSet<(&str, &Path)> {
    let paths = maps.lines().filter_map(|line| line.split_whitespace().nth(5)).map(Path::new);
    let named = paths.filter_map(|path| Some((path.file_name().and_then(OsStr::to_str)?, path)));
    named.filter(|(name, _)| name.contains(".so")).collect()
}

/// Returns the script. It finds the copy by its own path, so it has no path of the node in it.
fn script(loader: Option<&str>) -> String {
    // A program that is linked statically has no loader.
    let loader = loader.map(|name| format!(r#""$0.d/{name}" --library-path "$0.d" "#)).unwrap_or_default();
    format!("#!{SHELL}\nexec {loader}\"$0.d/{PROGRAM}\" {COMMAND}\n")
}

/// Runs the copy as the script does. That fails, for example, on a file system that is mounted `noexec`.
fn try_copy(directory: &Path, loader: Option<&str>) -> io::Result<()> {
    let program = directory.join(PROGRAM);
    let mut command = Command::new(loader.map_or_else(|| program.clone(), |name| directory.join(name)));
    if loader.is_some() {
        command.arg("--library-path").arg(directory).arg(&program);
    }
    let output = command.arg(COMMAND).env_clear().env("CNI_COMMAND", "VERSION").stdin(Stdio::null()).output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(format!("the copy does not run: {}", String::from_utf8_lossy(&output.stderr).trim())))
}

/// Replaces an executable file in one step. The runtime may be running the previous one.
fn replace(path: &Path, mut content: impl Read) -> io::Result<()> {
    let mut temporary = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    io::copy(&mut content, temporary.as_file_mut())?;
    temporary.as_file().set_permissions(Permissions::from_mode(0o755))?;
    // After a crash of the node, an empty file would keep every pod from starting.
    temporary.as_file().sync_all()?;
    // A file that is open for writing cannot be run, so it is closed first.
    Ok(temporary.into_temp_path().persist(path)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_script_starts_the_copy_with_the_loader_and_the_libraries_of_this_process() {
        let maps = "\
55d0-55d1 r-xp 00000000 00:2f 11 /usr/local/bin/isthmus
7f00-7f01 r--p 00000000 00:2f 12 /usr/lib/x86_64-linux-gnu/libc.so.6
7f01-7f02 r-xp 00001000 00:2f 12 /usr/lib/x86_64-linux-gnu/libc.so.6
7f02-7f03 rw-p 00000000 00:00 0
7f03-7f04 r-xp 00000000 00:2f 13 /usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2
7ffd-7ffe r-xp 00000000 00:00 0 [vdso]";
        let names: Vec<_> = libraries(maps).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["ld-linux-x86-64.so.2", "libc.so.6"]);
        let expected = r#"exec "$0.d/ld-linux-x86-64.so.2" --library-path "$0.d" "$0.d/isthmus" cni-plugin"#;
        assert_eq!(script(Some(names[0])), format!("#!/bin/sh\n{expected}\n"));
    }
}
