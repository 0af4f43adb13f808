//! Copies this program to the node, where the container runtime runs it as the plugin.
//!
//! The program needs a newer glibc than many nodes have. So its dynamic loader and its libraries are copied too. Some
//! nodes have no shell, so the kernel itself starts the loader, by two files with one `#!` line each (execve(2)).

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File},
    io::{self, Read},
    path::Path,
};

use isthmus_runtime::disk::{
    internal::{Options, Staged},
    remove_temporary_files,
};

use super::{NAME, WRAPPER_NAME};

/// The directory of the copies. An agent of release 0.4 overwrites the files in its parent.
const HOME: &str = "isthmus-cni.d/v2";
/// The file that starts the loader. A `#!` line has one argument, and the kernel adds the file's own path as the next. The colon
/// makes that path a list of directories, whose first has the libraries.
const STARTER: &str = ":/isthmus-cni-loader";
/// The name of the copied program.
const PROGRAM: &str = "isthmus";

/// Copies the program into a directory that the node knows as `on_node`. The plugin's own files are written last.
pub(super) fn install(bin_dir: &Path, on_node: &Path) -> io::Result<()> {
    let directory = bin_dir.join(HOME);
    fs::create_dir_all(directory.join(":"))?;
    // An agent that was killed while it copied has left a file as large as the program.
    remove_temporary_files(&directory);
    let maps = fs::read_to_string("/proc/self/maps")?;
    let libraries = libraries(&maps);
    for (name, path) in &libraries {
        replace(&directory.join(name), File::open(path)?)?;
    }
    replace(&directory.join(PROGRAM), File::open("/proc/self/exe")?)?;
    let loader = libraries.iter().map(|(name, _)| *name).find(|name| name.starts_with("ld-"));
    write_scripts(bin_dir, on_node, loader)?;
    // The program of release 0.4, if the node has it, only takes up room now.
    let _ = fs::remove_file(directory.with_file_name(PROGRAM));
    Ok(())
}

fn write_scripts(bin_dir: &Path, on_node: &Path, loader: Option<&str>) -> io::Result<()> {
    let home = on_node.join(HOME).display().to_string();
    let script = if let Some(loader) = loader {
        replace(&bin_dir.join(HOME).join(STARTER), format!("#!{home}/{loader} --library-path\n").as_bytes())?;
        format!("#!{home}/{STARTER} {home}/{PROGRAM}\n")
    } else {
        // A program that is linked statically has no loader.
        format!("#!{home}/{PROGRAM}\n")
    };
    [WRAPPER_NAME, NAME].iter().try_for_each(|name| replace(&bin_dir.join(name), script.as_bytes()))
}

/// Returns the names and paths of the shared objects in `/proc/self/maps`.
fn libraries(maps: &str) -> BTreeSet<(&str, &Path)> {
    let paths = maps.lines().filter_map(|line| line.split_whitespace().nth(5)).map(Path::new);
    let named = paths.filter_map(|path| Some((path.file_name().and_then(OsStr::to_str)?, path)));
    named.filter(|(name, _)| name.contains(".so")).collect()
}

/// Replaces an executable file in one step. The runtime may be running the previous one.
fn replace(path: &Path, mut content: impl Read) -> io::Result<()> {
    let staged = Staged::new(path, Options::with_mode(0o755), |file| io::copy(&mut content, file).map(drop));
    staged.and_then(Staged::commit).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_loader_and_the_libraries_are_those_of_this_process() {
        let maps = "\
55d0-55d1 r-xp 00000000 00:2f 11 /usr/local/bin/isthmus
7f00-7f01 r--p 00000000 00:2f 12 /usr/lib/x86_64-linux-gnu/libc.so.6
7f01-7f02 r-xp 00001000 00:2f 12 /usr/lib/x86_64-linux-gnu/libc.so.6
7f02-7f03 rw-p 00000000 00:00 0
7f03-7f04 r-xp 00000000 00:2f 13 /usr/lib/x86_64-linux-gnu/ld-linux-x86-64.so.2
7ffd-7ffe r-xp 00000000 00:00 0 [vdso]";
        let names: Vec<_> = libraries(maps).into_iter().map(|(name, _)| name).collect();
        assert_eq!(names, ["ld-linux-x86-64.so.2", "libc.so.6"]);
    }

    #[test]
    fn the_kernel_starts_the_loader_with_the_libraries_and_the_program() {
        let bin_dir = tempfile::tempdir().unwrap();
        let home = bin_dir.path().join(HOME).display().to_string();
        fs::create_dir_all(format!("{home}/:")).unwrap();
        std::os::unix::fs::symlink("/bin/echo", format!("{home}/echo")).unwrap();
        write_scripts(bin_dir.path(), bin_dir.path(), Some("echo")).unwrap();
        for name in [NAME, WRAPPER_NAME] {
            let plugin = bin_dir.path().join(name).display().to_string();
            let arguments = String::from_utf8(std::process::Command::new(&plugin).output().unwrap().stdout).unwrap();
            assert_eq!(arguments, format!("--library-path {home}/:/isthmus-cni-loader {home}/isthmus {plugin}\n"));
        }
    }
}
