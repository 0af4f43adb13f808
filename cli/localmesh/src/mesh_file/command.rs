//! What a program runs: its command, its directory and its variables.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::{
    format::{EnvFiles, EnvironmentEntry, ProgramEntry},
    shapes::Shape,
    source::{Mistake, at, at_given},
    variables::{Environment, Variables, check_name},
};

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Command {
    pub(super) words: Vec<String>,
    pub(super) directory: PathBuf,
    pub(super) environment: Environment,
}

impl Command {
    /// `base` is the directory of the mesh file.
    pub(super) fn read(entry: &ProgramEntry, base: &Path, variables: &Variables<'_>) -> Result<Self, Mistake> {
        let mut environment = Environment::new();
        at_given(&entry.env_file, |files| add_files(files, base, variables, &mut environment))?;
        environment.extend(entry.env.clone());
        let added = at_given(&entry.environment, |added| read_environment(added, variables, &environment))?;
        environment.extend(added.into_iter().flatten());
        let directory = at_given(&entry.working_dir, |path| {
            let directory = base.join(variables.substitute(path, &environment)?);
            ensure!(directory.is_dir(), "the working_dir {} is no directory of this machine", directory.display());
            Ok(directory.canonicalize()?)
        })?;
        let words = at(&entry.command, |command| match command {
            Shape::List(words) => Ok(words.clone()),
            Shape::Text(line) => split(&variables.substitute(line, &environment)?),
            Shape::Map(_) => bail!("a command is a text or a list; put a text with a colon in quotes"),
        })?;
        Ok(Self { words, directory: directory.unwrap_or_else(|| base.into()), environment })
    }

    /// Checks that the program exists, unless it has a path and an earlier job may build it.
    pub(super) fn check_program(&self, follows_job: bool) -> Result<()> {
        let Self { words, directory, environment } = self;
        let program = words.first().context("the command is empty; write it as [PROGRAM, ARGUMENT, ...]")?;
        if program.contains('/') {
            let is_found = directory.join(program).is_file();
            ensure!(is_found || follows_job, "no program {program:?} in {}", directory.display());
        } else if let Some(path) = environment.get("PATH").map(Into::into).or_else(|| std::env::var_os("PATH")) {
            let is_found = std::env::split_paths(&path).any(|dir| directory.join(dir).join(program).is_file());
            ensure!(is_found || !program.contains('='), "no shell runs the command, so set variables in `environment`");
            ensure!(is_found, "no program {program:?} in PATH; a command is written [PROGRAM, ARGUMENT, ...]");
        }
        Ok(())
    }
}

fn split(line: &str) -> Result<Vec<String>> {
    // The program would get the rest of such a line as arguments, and might well ignore them.
    if let Some(operator) = find_shell_operator(line) {
        bail!("the command has {operator:?}, but no shell runs it; write it as sh -c '...', or quote that character");
    }
    shlex::split(line).context("the command lacks a closing quote")
}

fn find_shell_operator(line: &str) -> Option<char> {
    let mut quote = None;
    let mut starts_word = true;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match (quote, character) {
            (None | Some('"'), '\\') => drop(characters.next()),
            (None, '\'' | '"') => quote = Some(character),
            (None, '&' | '|' | ';' | '<' | '>' | '`' | '(') => return Some(character),
            // The splitting would drop the rest of the line as a comment.
            (None, '#') if starts_word => return Some(character),
            (Some(open), _) if open == character => quote = None,
            _ => {}
        }
        starts_word = character.is_whitespace();
    }
    None
}

fn add_files(files: &EnvFiles, base: &Path, variables: &Variables<'_>, environment: &mut Environment) -> Result<()> {
    const USAGE: &str = "env_file is a path, or a list of paths or of {path: PATH, required: false}";
    let mut add = |path: &str, is_required: bool| {
        let path = base.join(variables.substitute(path, environment)?);
        let is_skipped = !is_required && matches!(path.try_exists(), Ok(false));
        if is_skipped { Ok(()) } else { variables.read_file(&path, environment) }
    };
    match files {
        Shape::Text(path) => add(path, true),
        Shape::List(files) => files.iter().try_for_each(|file| match file {
            Shape::Text(path) => add(path, true),
            Shape::Map(file) => add(&file.path, file.required.unwrap_or(true)),
            Shape::List(_) => bail!(USAGE),
        }),
        Shape::Map(_) => bail!(USAGE),
    }
}

fn read_environment(entry: &EnvironmentEntry, variables: &Variables<'_>, earlier: &Environment) -> Result<Environment> {
    let mut environment = Environment::new();
    let mut add = |name: &str, value: Option<&str>| -> Result<()> {
        check_name(name)?;
        let value = value.map(|value| variables.substitute(value, earlier)).transpose()?;
        environment.extend(value.or_else(|| (variables.inherited)(name)).map(|value| (name.into(), value)));
        Ok(())
    };
    match entry {
        Shape::Map(map) => map.iter().try_for_each(|(name, value)| add(name, value.as_deref()))?,
        Shape::List(list) => list.iter().try_for_each(|item| match item.split_once('=') {
            Some((name, value)) => add(name, Some(value)),
            None => add(item, None),
        })?,
        Shape::Text(_) => bail!("environment is a map, or a list such as [NAME=VALUE]"),
    }
    Ok(environment)
}
