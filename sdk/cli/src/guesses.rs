//! Names the command that a user has probably meant. It is not run, because a synonym may do more: `route set` also replaces a route.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Command, CommandFactory};

use crate::Cli;
use crate::shared::MACHINE_COMMANDS;

/// Verbs that other tools use for the same thing. The first one that a command has is suggested.
const SYNONYMS: [&[&str]; 5] = [
    &["add", "create", "register", "set", "start", "new", "put"],
    &["update", "set", "edit", "change"],
    &["delete", "remove", "clear", "revoke", "forget", "del", "rm", "unset"],
    &["status", "show", "get", "list", "ls", "info", "describe"],
    &["abort", "cancel", "stop", "undo"],
];

/// Returns a better error for an unknown command, if there is one.
pub(crate) fn explain(error: &clap::Error, arguments: &[OsString]) -> Option<clap::Error> {
    let is_unknown = error.kind() == ErrorKind::InvalidSubcommand;
    let name = error.get(ContextKind::InvalidSubcommand).filter(|_| is_unknown)?.to_string();
    let ctl = Cli::command();
    let mut before = arguments.iter().take_while(|word| **word != *name);

    let message = match before.clone().filter_map(|word| ctl.find_subcommand(word)).last() {
        Some(parent) => synonym(parent, &name)?,
        None if before.any(|word| word == "app") => return None,
        None => top_level(&name)?,
    };
    Some(clap::Error::raw(error.kind(), message + "\n"))
}

fn synonym(parent: &Command, name: &str) -> Option<String> {
    let mut verbs = SYNONYMS.into_iter().filter(|verbs| verbs.contains(&name)).flatten();
    let meant = verbs.find_map(|verb| parent.find_subcommand(verb))?.get_name();
    Some(format!("there is no command `{0} {name}`; use `kengerctl {0} {meant}`", parent.get_name()))
}

fn top_level(name: &str) -> Option<String> {
    let advice = match name {
        _ if MACHINE_COMMANDS.contains(&name) => {
            return Some(format!("`{name}` acts on this machine; run `kenger {name}` instead"));
        }
        "status" | "health" | "info" => "use `kengerctl cluster status`, or `kengerctl rollout status NS`",
        "rollback" => {
            "during a rollout, use `kengerctl rollout abort NS`. After it, use `kenger deploy NS --rollback`, \
             `kenger-release SERVICE --rollback`, or `kengerctl split set NS VERSION`"
        }
        _ => return None,
    };
    Some(format!("there is no command `{name}`; {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(line: &str) -> Option<String> {
        let arguments = Vec::from_iter(format!("kengerctl {line}").split(' ').map(OsString::from));
        let error = Cli::command().try_get_matches_from(&arguments).unwrap_err();
        explain(&error, &arguments).map(|error| error.to_string())
    }

    #[test]
    fn a_guessed_command_names_the_right_one() {
        for (guess, meant) in [
            ("status", "cluster status"),
            ("rollback web", "rollout abort NS"),
            ("ns create web", "ns add"),
            ("-o json service create web", "ns add"),
            ("route add a.test web", "route set"),
            ("member delete 2", "member remove"),
            ("node add", "node register"),
            ("token delete ci", "token revoke"),
            ("rollout cancel web", "rollout abort"),
            ("policy get web", "policy show"),
        ] {
            let message = message(guess).unwrap_or_default();
            assert!(message.contains(&format!("`kengerctl {meant}`")), "{guess}: {message}");
        }
        assert_eq!(["nodes", "node lsit", "ns deploy"].map(message), [None, None, None]);
    }
}
