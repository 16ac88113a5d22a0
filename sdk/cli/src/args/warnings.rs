//! Finds arguments that are valid, but probably do not mean what the user thinks. Scripts may rely on them, so they still work.

use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use kenger_types::policy::Period;

/// From these numbers on, a duration without a unit may be meant as milliseconds, by the end of the flag's id. Timeouts and
/// intervals are often below a second; the others are whole seconds.
const MILLISECONDS_FROM: [(&str, u64); 5] =
    [("timeout", 100), ("interval", 100), ("_time", 5_000), ("warm_up", 1_000), ("ttl", 1_000)];

/// Adds no argument. It must precede all other fields, which take their values out of the matches.
#[derive(Debug, Default)]
pub(crate) struct Warnings(pub(crate) Vec<String>);

impl FromArgMatches for Warnings {
    fn from_arg_matches(mut matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut words = Vec::new();
        while let Some((word, inner)) = matches.subcommand() {
            words.push(word);
            matches = inner;
        }

        let is_given = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
        let given: Vec<_> = matches.ids().map(clap::Id::as_str).filter(is_given).collect();
        let mut warnings = Vec::from_iter(client_timeout(&words, &given));
        warnings
            .extend(given.iter().filter_map(|id| missing_unit(id, matches.get_raw(id)?.next()?.to_str()?)));
        Ok(Self(warnings))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Warnings {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

fn client_timeout(command: &[&str], given: &[&str]) -> Option<String> {
    let meant = match command {
        ["route", "set"] => "the route's timeout, use --response-timeout",
        ["policy", "set"] => {
            "the service's timeouts, use --response-timeout, --connect-timeout or --health-timeout"
        }
        _ => return None,
    };
    let is_alone =
        given.contains(&"timeout") && !given.iter().any(|id| *id == "wait" || id.ends_with("_timeout"));
    is_alone.then(|| {
        format!("--timeout only limits how long this command waits, and is not stored; to set {meant}")
    })
}

fn missing_unit(id: &str, value: &str) -> Option<String> {
    let (_, from) = MILLISECONDS_FROM.iter().find(|(ending, _)| id.ends_with(ending))?;
    let number = value.trim().parse::<u64>().ok().filter(|number| number >= from)?;
    let meaning =
        value.parse::<Period>().map_or_else(|_| format!("{number} seconds"), |period| period.to_string());
    Some(format!(
        "--{} {number} means {meaning}, because a number without a unit is seconds; write {number}ms or {number}s",
        id.replace('_', "-")
    ))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use crate::Cli;

    fn warnings(line: &str) -> String {
        Cli::try_parse_from(format!("kengerctl {line}").split(' ')).unwrap().warnings.0.join("\n")
    }

    #[test]
    fn a_misleading_argument_is_accepted_and_explained() {
        for (line, expected) in [
            ("route set a.test web --timeout 5m", "use --response-timeout"),
            ("--timeout 5m route set a.test web", "use --response-timeout"),
            ("policy set web --manual --timeout 5m", "--connect-timeout"),
            ("policy set web --health-interval 5000", "--health-interval 5000 means 1h23m20s"),
            ("policy set web --connect-timeout=250", "write 250ms or 250s"),
            ("route set a.test --response-timeout 30000", "means 8h20m"),
            ("rollout start web v2 --step-time 60000", "--step-time 60000 means 16h40m"),
            ("node register web a.test:80 --ttl 30000", "--ttl 30000"),
            ("node list --timeout 90000", "means 90000 seconds"),
        ] {
            assert!(warnings(line).contains(expected), "{line}: {}", warnings(line));
        }
    }

    #[test]
    fn ordinary_arguments_get_no_warning() {
        for line in [
            "route set a.test web",
            "route set a.test --response-timeout 5m --timeout 30s",
            "policy set web --health-interval 5000ms --response-timeout 90 --bake-time 600",
            "route set a.test web --wait --timeout 30s",
            "node drain web a.test:80 --timeout 60",
            "node register web a.test:80 --weight 5000 --ttl 300",
        ] {
            assert_eq!(warnings(line), "", "{line}");
        }
    }
}
