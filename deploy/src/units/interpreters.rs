//! Finds the scripts of a version that would run with another version's libraries, as in a copied virtual environment.

use std::collections::BTreeSet;
use std::env;
use std::path::{Path, PathBuf};

use super::copied_environments::{self, Copied};
use super::definition::Definition;
use super::links::{self, Link, Syntax};
use super::python::{head, interpreter, is_environment, is_python};

/// What is wrong with a version's scripts and environments.
#[derive(Default)]
pub(super) struct Findings {
    /// These would run another version's code or libraries.
    pub(super) errors: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Checks the scripts that the command, the workers and `--before` name, those that their shell scripts name, and the
/// version's environments. `versions` has the directories of the application's versions.
pub(super) fn inspect(definition: &Definition, versions: &[PathBuf]) -> Findings {
    let definition = &definition.pinned();
    let lifecycle = &definition.lifecycle;
    let mut scripts = BTreeSet::from_iter(definition.invocation.program.clone());
    for command in lifecycle.workers.values().chain(&lifecycle.before).chain([&definition.command()]) {
        scripts.extend(named_files(command, definition));
    }

    let mut found = Findings::default();
    for wrapper in scripts.clone() {
        let Some(commands) = shell_commands(&wrapper) else { continue };
        scripts.extend(named_files(&commands, definition));
        let known =
            definition.links().iter().filter(|link| link.pin(&commands, Syntax::Shell).text != commands);
        let named = known.cloned().chain(Link::in_text(&commands, &definition.directory)).next();
        found.warnings.extend(named.map(|Link { path, .. }| {
            let wrapper = wrapper.display();
            format!("{wrapper} names the link {path}, so it may run another version's files; use relative paths in it")
        }));
    }

    let copied = copied_environments::find(definition, versions);
    let others = versions.iter().filter(|version| !definition.directory.starts_with(version));
    let others = Vec::from_iter(others.chain(copied.iter().map(|copied| &copied.origin)));
    for script in &scripts {
        let Some(python) = interpreter(script) else { continue };
        let is_of_other = !python.starts_with(&definition.directory)
            && others.iter().any(|other| python.starts_with(other));
        let list = if is_of_other { &mut found.errors } else { &mut found.warnings };
        list.extend(check(script, &python, definition));
    }

    if let Some(Copied { environment, file, origin, is_editable }) = copied {
        let remedy = recreate(&environment);
        let fact = format!("{} names {}", file.display(), origin.display());
        if !is_editable && starts_only_python(definition, &environment) {
            found
                .warnings
                .push(format!("{fact}, so that script would run the libraries of that version. {remedy}"));
        } else if !found.errors.iter().any(|error| error.ends_with(&remedy)) {
            let version = &definition.unit.version;
            found.errors.push(format!(
                "{fact}, so {version} would run the code or libraries of that version. {remedy}"
            ));
        }
    }
    found
}

/// Returns true if each command is the environment's own Python, which finds its libraries wherever it is.
fn starts_only_python(definition: &Definition, environment: &Path) -> bool {
    let lifecycle = &definition.lifecycle;
    let commands = lifecycle.workers.values().chain(&lifecycle.before);
    let first_words =
        commands.map(|command| definition.directory.join(links::words(command).next().unwrap_or_default()));
    let mut programs = first_words.chain(definition.invocation.program.clone());
    programs.all(|program| is_python(&program) && program.starts_with(environment))
}

fn recreate(environment: &Path) -> String {
    format!("Delete {} and create it again at that path, instead of copying it", environment.display())
}

fn named_files(command: &str, definition: &Definition) -> Vec<PathBuf> {
    let own_path = definition.variables.iter().find(|variable| variable.name == "PATH");
    let search_path = own_path.map_or(&*definition.invocation.search_path, |path| path.value.as_ref());

    let mut files = Vec::new();
    let mut is_argument_of_python = false;
    for word in links::words(command).filter(|word| !word.starts_with('-')) {
        // `python SCRIPT` and `python -m MODULE` read no `#!` line.
        if !std::mem::replace(&mut is_argument_of_python, is_python(word.as_ref())) {
            let entries =
                env::split_paths(search_path).filter(|_| !word.contains('/')).chain([PathBuf::new()]);
            let found =
                entries.map(|entry| definition.directory.join(entry).join(word)).find(|path| path.is_file());
            files.extend(found.map(|path| PathBuf::from_iter(&path)));
        }
    }
    files
}

/// Returns a shell script without its comments.
fn shell_commands(path: &Path) -> Option<String> {
    let text = head(path)?;
    let first = text.lines().next()?;
    let is_shell = path.extension().is_some_and(|extension| extension == "sh")
        || (first.starts_with("#!") && first.split_whitespace().any(|word| word.ends_with("sh")));
    is_shell
        .then(|| Vec::from_iter(text.lines().filter(|line| !line.trim_start().starts_with('#'))).join("\n"))
}

fn check(script: &Path, interpreter: &Path, definition: &Definition) -> Option<String> {
    let named = interpreter.ancestors().nth(2)?;

    // The script is either a part of the version's environment, or lies beside it, like `manage.py`.
    let beside = definition.directory.join(named.file_name()?);
    let own = [script.ancestors().nth(2)?, &beside].into_iter().find(|path| is_environment(path))?;
    let is_foreign =
        (is_environment(named) || !named.exists()) && named.canonicalize().ok() != own.canonicalize().ok();
    let is_switched = Link::in_path(named, &definition.directory).is_some();

    let remedy = match script.starts_with(own) {
        true => recreate(own),
        false => "Correct its #! line".to_owned(),
    };
    (script.starts_with(&definition.directory) && (is_foreign || is_switched)).then(|| {
        format!(
            "{} runs {}, so it may get other libraries than those of {}. {remedy}",
            script.display(),
            interpreter.display(),
            definition.unit.version
        )
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Counts the errors and the warnings for a worker of `@/v2`, whose gunicorn begins with this text.
    fn findings(command: &str, gunicorn: &str) -> (usize, usize) {
        let temporary = tempfile::tempdir().unwrap();
        let root = temporary.path().canonicalize().unwrap();
        for (name, text) in [
            ("v1/.venv/pyvenv.cfg", ""),
            ("v2/.venv/pyvenv.cfg", ""),
            ("v2/.venv/bin/gunicorn", gunicorn),
            ("v2/.venv/bin/activate", "VIRTUAL_ENV=\"@/v1/.venv\""),
            ("v2/manage.py", "#!@/v1/.venv/bin/python"),
            ("v2/start", "#!/bin/sh\n# in @/current\nexec .venv/bin/gunicorn"),
            ("v2/linked.sh", "cd @/current"),
        ] {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text.replace('@', root.to_str().unwrap())).unwrap();
        }
        std::os::unix::fs::symlink("v2", root.join("current")).unwrap();

        let mut definition = Definition::example(&root.join("v2"));
        definition.invocation.program = None;
        definition.invocation.search_path = root.join("v2/.venv/bin").into();
        definition.lifecycle.workers.insert("jobs".to_owned(), command.to_owned());
        let found = inspect(&definition, &[root.join("v1")]);
        (found.errors.len(), found.warnings.len())
    }

    #[test]
    fn a_copied_environment_is_an_error_wherever_its_scripts_run() {
        // A second finding is about the script itself.
        for (command, count) in [
            (".venv/bin/gunicorn app:app", (1, 0)),
            ("true && A=1 flock x ./.venv/bin/gunicorn; gunicorn", (1, 0)),
            ("gunicorn", (1, 0)),
            ("./start", (1, 0)),
            ("./manage.py migrate", (2, 0)),
            (". .venv/bin/activate; python app.py", (1, 0)),
            ("sh linked.sh", (1, 1)),
            (".venv/bin/python -m gunicorn", (0, 1)),
            (".venv/bin/python x.py && .venv/bin/gunicorn", (1, 1)),
            ("uv run --no-sync serve", (1, 0)),
            ("./.venv/bin/python3 manage.py", (0, 1)),
        ] {
            assert_eq!(findings(command, "#!@/v1/.venv/bin/python3\n"), count, "{command}");
        }
    }

    #[test]
    fn an_interpreter_that_belongs_to_no_other_version_is_no_error() {
        for (text, count) in [
            ("#!/bin/sh\n'''exec' \"@/v 0/.venv/bin/python\" \"$0\"", (0, 1)),
            ("#!@/current/.venv/bin/python", (0, 1)),
            ("#!@/v2/.venv/bin/python -u", (0, 0)),
            ("#!/usr/bin/env python3", (0, 0)),
            ("#!/usr/bin/python3", (0, 0)),
            ("\x7fELF", (0, 0)),
        ] {
            assert_eq!(findings("gunicorn", text), count, "{text}");
        }
    }
}
