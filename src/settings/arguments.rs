//! The command line of a program that has settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::io::{self, Write};
use std::marker::PhantomData;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Args, Command, FromArgMatches};
use kenger_deploy::process::exit;
use kenger_types::parse;

use super::gateway::Gateway;
use super::member::Member;
use super::program::{Loaded, Mistakes, Program, load, settings};
use super::reader::setting::Setting;
use super::reader::source::Given;
use super::reader::{Reader, file, names, non_empty, source};
use super::run::Run;

#[derive(Debug, Clone)]
pub(crate) struct Arguments<P> {
    flags: BTreeMap<String, Vec<String>>,
    file: Option<String>,
    check_only: bool,
    program: PhantomData<P>,
}

impl<P: Program> Arguments<P> {
    pub(crate) fn from_flags(flags: &[(&str, &str)]) -> Self {
        let flags = flags.iter().map(|&(key, value)| (key.to_owned(), vec![value.to_owned()])).collect();
        Self { flags, file: None, check_only: false, program: PhantomData }
    }

    pub(crate) fn from_file(file: String) -> Self {
        Self { file: Some(file), ..Self::from_flags(&[]) }
    }

    /// Returns true without any flag or file.
    pub(crate) fn is_empty(&self) -> bool {
        self.flags.is_empty() && self.file.is_none() && std::env::var_os(file_variable::<P>()).is_none()
    }

    pub(crate) fn is_check(&self) -> bool {
        self.check_only
    }

    /// Reads all settings for `command`. With `--check` or after a mistake, reports to the operator and returns the exit
    /// code.
    pub(crate) fn load_or_exit(&self, command: &str) -> Result<Loaded<P::Config>, ExitCode> {
        let unknown = unknown_variables();
        match self.load() {
            Ok(loaded) if self.check_only => {
                let lines: Vec<_> = loaded.settings.iter().flat_map(Setting::describe).collect();
                // Fails if the reader has closed the pipe, like `head`.
                let _ = writeln!(io::stdout(), "{}", lines.join("\n"));
                loaded.warnings.iter().chain(&unknown).for_each(|warning| warn(command, warning));
                Err(exit::OK.into())
            }
            Ok(mut loaded) => {
                loaded.warnings.extend(unknown);
                Ok(loaded)
            }
            Err(mistakes) => {
                report(command, &mistakes);
                if self.is_empty() {
                    report(command, &"there is no configuration file; name it with --config");
                }
                unknown.iter().for_each(|warning| warn(command, warning));
                Err(exit::USAGE.into())
            }
        }
    }

    /// Reads all settings: the file may have changed since the last time.
    pub(crate) fn load(&self) -> Result<Loaded<P::Config>, Mistakes> {
        load::<P>(self.given()?)
    }

    /// Reads one setting as text, and checks no other.
    pub(crate) fn load_one(&self, key: &'static str) -> Result<Option<String>, Mistakes> {
        Ok(Reader::new(P::PREFIX, self.given()?).setting(key).optional("VALUE", non_empty))
    }

    fn given(&self) -> Result<Given, Mistakes> {
        let mut environment = source::environment();
        let path = self.file.clone().or_else(|| environment.remove(&file_variable::<P>()));
        let file = path.map_or(Ok(BTreeMap::new()), |path| {
            file::read(parse::trim(&path)).map_err(|error| Mistakes(vec![format!("config: {error}")]))
        })?;
        Ok(Given { flags: self.flags.clone(), environment, file })
    }
}

/// Writes a line to standard error. Unlike `eprintln!`, it does not panic if standard error is closed.
fn report(command: &str, line: &impl Display) {
    let _ = writeln!(io::stderr(), "{command}: {line}");
}

fn warn(command: &str, warning: &str) {
    report(command, &format_args!("warning: {warning}"));
}

/// Returns the variable that names the file.
fn file_variable<P: Program>() -> String {
    format!("{}CONFIG", P::PREFIX)
}

/// Returns a warning for each environment variable that begins like a setting but belongs to no program.
fn unknown_variables() -> Vec<String> {
    let mut known =
        BTreeSet::from([file_variable::<Member>(), file_variable::<Gateway>(), file_variable::<Run>()]);
    let all = [settings::<Member>(), settings::<Gateway>(), settings::<Run>()];
    known.extend(all.into_iter().flatten().map(|setting| setting.variable));
    // A variable of `kengerctl`.
    known.insert("KENGER_CONTEXT".to_owned());
    known.insert(kenger_types::trust::variable::RUN_REGISTRY.to_owned());
    // A variable of the Python SDK, which `kenger run` passes to its program.
    known.insert("KENGER_CACHE_DIR".to_owned());
    // The units of `kenger deploy` set it for workers.
    known.insert(kenger_deploy::run::turn::VARIABLE.to_owned());
    // Makes a debug build break one of its rules, to test the tests.
    known.extend(cfg!(debug_assertions).then(|| kenger_mutant::VARIABLE.to_owned()));
    names::unknown(source::environment().keys().map(String::as_str), &known)
}

impl<P: Program> Args for Arguments<P> {
    fn augment_args(command: Command) -> Command {
        let flags = settings::<P>().into_iter().map(|setting| setting.flag());
        let file =
            Arg::new("config").long("config").value_name("FILE").help("TOML file with any of these settings");
        let check = Arg::new("check")
            .long("check")
            .action(ArgAction::SetTrue)
            .help("Check the settings, print each with its value and source, and exit");
        command.args(flags).next_help_heading("Program").arg(file).arg(check)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl<P: Program> FromArgMatches for Arguments<P> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let values = |setting: Setting| {
            let values = matches.get_many::<String>(setting.key)?;
            Some((setting.key.to_owned(), values.cloned().collect()))
        };
        Ok(Self {
            flags: settings::<P>().into_iter().filter_map(values).collect(),
            file: matches.get_one::<String>("config").cloned(),
            check_only: matches.get_flag("check"),
            program: PhantomData,
        })
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}
