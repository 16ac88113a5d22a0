//! Applies the [links] of a version to its arguments, variables, workers and `--before`.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use super::definition::Definition;
use super::environment::Variable;
use super::links::{self, Link, Syntax};
use crate::process::terminal::{say, warn};

/// The names of the settings that have a link's path.
#[derive(Default)]
struct Uses {
    pinned: BTreeSet<String>,
    /// The variables that name a [shared directory](Link::shared_directory).
    shared: BTreeSet<String>,
    unpinned: BTreeSet<String>,
}

impl Definition {
    pub(super) fn links(&self) -> &[Link] {
        &self.invocation.links
    }

    /// Adds the links whose paths are new. No others are left to find then.
    pub(super) fn adopt_links(&mut self, known: Vec<Link>) {
        self.invocation.has_unknown_links = false;
        let links = &mut self.invocation.links;
        for link in known {
            if links.iter().all(|other| other.path != link.path) {
                links.push(link);
            }
        }
    }

    /// Returns the links by which the settings reach a directory now.
    pub(super) fn links_to(&self, directory: &Path) -> Vec<Link> {
        // A program in the version's directory is recorded without the link.
        let program = self.invocation.typed_program.iter();
        let mut found: Vec<_> = program.filter_map(|path| Link::in_path(path, directory)).collect();
        self.map_texts(|_, text, _| {
            found.extend(Link::in_text(&text.to_string_lossy(), directory));
            None
        });
        found
    }

    /// Returns the settings as the units get them.
    pub(super) fn pinned(&self) -> Self {
        self.map_texts(|_, text, syntax| {
            let text = text.to_str()?;
            let shared = self.links().iter().find_map(|link| shared_directory(link, text, syntax));
            shared.or_else(|| Some(links::pin(self.links(), text, syntax)))
        })
    }

    /// Returns the variables that differ in the units.
    pub(super) fn pinned_variables(&self) -> Vec<Variable> {
        self.pinned().variables.into_iter().filter(|variable| !self.variables.contains(variable)).collect()
    }

    pub(super) fn names_a_link(&self) -> bool {
        self.links()
            .iter()
            .map(|link| self.uses(link))
            .any(|uses| [uses.pinned, uses.shared, uses.unpinned].iter().any(|names| !names.is_empty()))
    }

    pub(super) fn report_links(&self) {
        let version = &self.unit.version;
        let list = |names: BTreeSet<String>| names.into_iter().reduce(|a, b| format!("{a}, {b}"));
        for link in self.links() {
            let Link { path, target } = link;
            let Uses { pinned, shared, unpinned } = self.uses(link);
            if let Some(names) = list(pinned) {
                say(&format!("{version} gets {} instead of the link {path} in: {names}", target.display()));
            }
            if let Some(names) = list(shared) {
                say(&format!(
                    "{version} gets the shared directory to which {} links in: {names}",
                    target.display()
                ));
            }
            if let Some(names) = list(unpinned) {
                warn(&format!(
                    "cannot safely replace the link {path} in: {names}. Once it is switched, {version} may run another \
                     version's files; use a path without the link, such as one relative to the version's directory"
                ));
            }
        }
    }

    fn uses(&self, link: &Link) -> Uses {
        let mut uses = Uses::default();
        self.map_texts(|name, text, syntax| {
            let typed = text.to_string_lossy();
            if shared_directory(link, &typed, syntax).is_some() {
                uses.shared.insert(name.to_owned());
                return None;
            }

            let pinned = link.pin(&typed, syntax);
            if pinned.text != typed {
                let names = if text.to_str().is_some() { &mut uses.pinned } else { &mut uses.unpinned };
                names.insert(name.to_owned());
            }
            if !pinned.is_complete {
                uses.unpinned.insert(name.to_owned());
            }
            None
        });
        uses
    }

    /// Calls `replace` with the name, text and syntax of each setting that may have a path. Returns a copy with the replacements.
    pub(super) fn map_texts(&self, mut replace: impl FnMut(&str, &OsStr, Syntax) -> Option<String>) -> Self {
        let mut copy = self.clone();
        let mut syntax = Syntax::Argument;
        for argument in &mut copy.invocation.arguments {
            if let Some(text) = replace("the command", argument, syntax) {
                *argument = text.into();
            }
            // As in `sh -ec SCRIPT`.
            syntax = if matches!(argument.as_bytes(), [b'-', .., b'c']) {
                Syntax::Shell
            } else {
                Syntax::Argument
            };
        }
        if let Some(text) = replace("PATH", &self.invocation.search_path, Syntax::Variable) {
            copy.invocation.search_path = text.into();
        }

        let variables = copy
            .variables
            .iter_mut()
            .map(|Variable { name, value, .. }| (name.clone(), value, Syntax::Variable));
        let workers = copy
            .lifecycle
            .workers
            .iter_mut()
            .map(|(name, script)| (format!("--worker {name}"), script, Syntax::Shell));
        let before =
            copy.lifecycle.before.iter_mut().map(|script| ("--before".to_owned(), script, Syntax::Shell));
        for (name, text, syntax) in variables.chain(workers).chain(before) {
            if let Some(replacement) = replace(&name, OsStr::new(text), syntax) {
                *text = replacement;
            }
        }
        copy
    }
}

/// An application may store the paths that it builds from a variable, and use them after its release is deleted.
fn shared_directory(link: &Link, text: &str, syntax: Syntax) -> Option<String> {
    if syntax == Syntax::Variable { link.shared_directory(text) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn naming(path: &str) -> Definition {
        let mut definition = Definition::example("/shop/v1".as_ref());
        definition.invocation.arguments = vec![format!("--chdir={path}").into()];
        definition.invocation.search_path = format!("{path}/bin:/bin").into();
        definition.variables =
            [&format!("LIB={path}/lib"), "A=1"].map(|flag| Variable::from_flag(flag).unwrap()).into();
        definition.lifecycle.before = Some(format!("{path}/migrate"));
        definition.lifecycle.workers.insert("jobs".to_owned(), format!("cd {path}; rq"));
        definition.adopt_links(vec![Link { path: "/shop/current".to_owned(), target: "/shop/v1".into() }]);
        definition
    }

    #[test]
    fn each_kind_of_setting_is_pinned() {
        let typed = naming("/shop/current");
        let plain = naming("/shop/v1");
        assert_eq!(typed.pinned().settings(), plain.settings());
        assert_eq!(typed.pinned_variables(), plain.variables[..1]);
        assert!(typed.sandbox().contains("PATH=/shop/v1/bin:") && typed.sandbox().contains("+pinned.env"));
        assert!(!plain.names_a_link() && !plain.sandbox().contains("+pinned.env"));

        let names = Vec::from_iter(typed.uses(&typed.links()[0]).pinned);
        assert_eq!(names, ["--before", "--worker jobs", "LIB", "PATH", "the command"]);
    }
}
