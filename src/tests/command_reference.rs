//! Generates `docs/commands.md` from the definitions of `kenger` and `kengerctl`, and tests that the page is current.

use std::collections::BTreeMap;
use std::{env, fs};

use clap::{Arg, ArgAction, Command, CommandFactory};
use kengerctl::COMMAND_GROUPS;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/commands.md");
const REWRITE_VARIABLE: &str = "KENGER_REWRITE_DOCS";
const REWRITE_COMMAND: &str = "KENGER_REWRITE_DOCS=1 cargo test -p kenger --lib command_reference";

const INTRODUCTION: &str = "\
[`kenger`](#kenger) sets up machines and runs members, gateways and applications. [`kengerctl`](#kengerctl) manages a running cluster.
`kenger` accepts those commands too, so `kenger cluster status` is the same as `kengerctl cluster status`.
The same text is in `--help` and in the man pages. Durations, sizes and lists follow the common
[value syntax](settings.md#value-syntax).
[`kenger-release`](kenger-release.md) and [`kenger compose invite` and `retire`](compose-files.md#several-machines) have separate pages.";

/// A flag with a shorter description is repeated, because a link would be no shorter.
const SHARED_WORDS_MIN: usize = 7;

/// By the syntax and the description of a flag, the link to the section that describes it.
type Described = BTreeMap<(String, String), String>;

/// Returns the whole page. Its blocks are separated by blank lines.
fn page() -> String {
    let kenger = built(crate::man_pages::without_ctl_commands(crate::definition()));
    let kengerctl = built(kengerctl::Cli::command());

    let mut blocks = vec![
        "# Commands".to_owned(),
        "English | [简体中文](zh-CN/commands.md)".to_owned(),
        format!("<!-- Generated from the help of the programs: {REWRITE_COMMAND} -->"),
        INTRODUCTION.to_owned(),
    ];

    let server_commands: Vec<_> = subcommands(&kenger).collect();
    blocks.push(index("Server commands", &server_commands));
    let mut client_commands = Vec::new();
    for group in COMMAND_GROUPS {
        let commands: Vec<_> =
            group.commands.iter().map(|name| kengerctl.find_subcommand(name).expect(name)).collect();
        blocks.push(index(group.heading, &commands));
        client_commands.extend(commands);
    }

    let mut described = Described::new();
    for (program, commands) in [(&kenger, server_commands), (&kengerctl, client_commands)] {
        blocks.extend(section(program, None, &mut described));
        for command in commands {
            blocks.extend(sections(command, program, &mut described));
        }
    }
    blocks.join("\n\n") + "\n"
}

/// Completes a definition, so that subcommands know their full names and arguments their values.
fn built(program: Command) -> Command {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    program
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set())
}

/// Returns the words that call a command, such as `kengerctl node list`.
fn full_name(command: &Command) -> &str {
    command.get_bin_name().unwrap_or(command.get_name())
}

fn link(command: &Command) -> String {
    let name = full_name(command);
    format!("[`{name}`](#{})", name.replace(' ', "-"))
}

/// Returns a table with a link to the section of each command.
fn index(heading: &str, commands: &[&Command]) -> String {
    let rows = commands.iter().map(|command| {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        (link(command), about)
    });
    table(heading, rows)
}

/// Returns the blocks of a command and of all commands below it.
fn sections(command: &Command, parent: &Command, described: &mut Described) -> Vec<String> {
    let mut blocks = section(command, Some(parent), described);
    blocks.extend(subcommands(command).flat_map(|subcommand| sections(subcommand, command, described)));
    blocks
}

fn section(command: &Command, parent: Option<&Command>, described: &mut Described) -> Vec<String> {
    let name = full_name(command);
    let level = "#".repeat(name.split(' ').count() + 1);
    let mut blocks = vec![format!("{level} `{name}`")];

    let about = command.get_long_about().or(command.get_about());
    blocks.extend(about.map(|about| format!("{}.", markdown(about.to_string().trim_end_matches('.')))));
    match &Vec::from_iter(command.get_visible_aliases())[..] {
        [] => {}
        [alias] => blocks.push(format!("Alias: `{alias}`.")),
        aliases => blocks.push(format!("Aliases: `{}`.", aliases.join("`, `"))),
    }

    let usage = command.clone().render_usage().to_string();
    if parent.is_none() || !command.has_subcommands() {
        let forms: Vec<_> = usage.trim_start_matches("Usage:").lines().map(str::trim).collect();
        blocks.push(code_block(&forms.join("\n")));
    }

    let arguments: Vec<_> = command
        .get_arguments()
        .filter(|arg| is_documented(arg) && !is_inherited(arg, parent) && !is_setting(arg, command))
        .collect();
    blocks.extend(argument_blocks(command, &arguments, described));
    if takes_settings(command) {
        let owner =
            if ["gateway", "run"].contains(&command.get_name()) { command.get_name() } else { "serve" };
        blocks.push(format!("It also takes the [settings of `kenger {owner}`](settings.md#kenger-{owner})."));
    }

    let notes = command.get_after_long_help().or(command.get_after_help());
    blocks.extend(notes.map(|notes| code_block(&notes.to_string())));
    blocks
}

/// Returns a table of the arguments. Flags that an earlier section has described follow it, as links.
fn argument_blocks(command: &Command, arguments: &[&Arg], described: &mut Described) -> Vec<String> {
    let mut rows = Vec::new();
    let mut shared: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for arg in arguments {
        let row = (syntax(arg), description(arg));
        if let Some((section, flag)) = described.get(&row).zip(arg.get_long()) {
            shared.entry(section.clone()).or_default().push(format!("`--{flag}`"));
            continue;
        }

        if row.1.split(' ').count() >= SHARED_WORDS_MIN {
            described.insert(row.clone(), link(command));
        }
        rows.push(row);
    }

    let heading = if command.has_subcommands() { "option of all its commands" } else { "argument" };
    let table = (!rows.is_empty()).then(|| table(heading, rows.into_iter()));
    let links =
        Vec::from_iter(shared.iter().map(|(section, flags)| format!("{} as in {section}", flags.join(", "))));
    let links = (!links.is_empty()).then(|| format!("It takes {}.", links.join("; ")));
    table.into_iter().chain(links).collect()
}

fn is_documented(arg: &Arg) -> bool {
    !arg.is_hide_set() && !matches!(arg.get_action(), ArgAction::Help | ArgAction::Version)
}

/// Returns whether clap has copied the argument from the parent, whose section has it.
fn is_inherited(arg: &Arg, parent: Option<&Command>) -> bool {
    let mut inherited = parent.into_iter().flat_map(Command::get_arguments).filter(|arg| arg.is_global_set());
    arg.is_global_set() && inherited.any(|inherited| inherited.get_id() == arg.get_id())
}

fn takes_settings(command: &Command) -> bool {
    command.get_arguments().any(|arg| arg.get_id() == "config")
}

/// Returns whether `docs/settings.md` has the argument. In the help, settings are under the headings of their groups.
fn is_setting(arg: &Arg, command: &Command) -> bool {
    takes_settings(command)
        && arg.get_help_heading().is_some_and(|heading| heading != "Machine")
        && !["config", "check"].contains(&arg.get_id().as_str())
}

fn syntax(arg: &Arg) -> String {
    match arg.get_short() {
        Some(short) => format!("`-{short}`, `{arg}`"),
        None => format!("`{arg}`"),
    }
}

/// Returns the help of an argument, with the notes in brackets that `--help` appends.
fn description(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help());
    let mut parts: Vec<_> = help.iter().map(|help| help.to_string().replace('\n', " ")).collect();
    parts.extend(arg.get_env().map(|variable| format!("[env: {}]", variable.display())));
    parts.extend(arg.get_visible_aliases().into_iter().flatten().map(|alias| format!("[alias: --{alias}]")));

    if arg.get_action().takes_values() {
        let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
        if !defaults.is_empty() && !arg.is_hide_default_value_set() {
            parts.push(format!("[default: {}]", defaults.join(",")));
        }

        let values = arg.get_possible_values();
        let values: Vec<_> =
            values.iter().filter(|value| !value.is_hide_set()).map(|value| value.get_name()).collect();
        if !values.is_empty() && !arg.is_hide_possible_values_set() {
            parts.push(format!("[possible values: {}]", values.join(", ")));
        }
    }
    parts.join(" ")
}

/// Returns a table of terms in Markdown, and their descriptions in plain text.
fn table(heading: &str, rows: impl Iterator<Item = (String, String)>) -> String {
    let mut lines = vec![format!("| {} | description |", heading.to_lowercase()), "|---|---|".to_owned()];
    for (term, description) in rows {
        // In a table, a bar ends the cell even within code.
        let cells = [term, markdown(&description)].map(|cell| cell.replace('|', "\\|"));
        lines.push(format!("| {} |", cells.join(" | ")));
    }
    lines.join("\n")
}

fn code_block(text: &str) -> String {
    format!("```text\n{}\n```", text.trim_end())
}

/// Escapes the characters of a help text that Markdown would interpret, except between backticks.
fn markdown(text: &str) -> String {
    let mut escaped = String::new();
    let mut is_code = false;
    for char in text.chars() {
        is_code ^= char == '`';
        if !is_code && matches!(char, '*' | '<' | '\\' | '~') {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    escaped
}

#[test]
fn the_page_is_current() {
    let expected = page();
    if env::var_os(REWRITE_VARIABLE).is_some() {
        fs::write(PAGE, &expected).unwrap();
    }

    let actual = fs::read_to_string(PAGE).unwrap_or_default();
    let difference = actual.lines().zip(expected.lines()).find(|(actual, expected)| actual != expected);
    assert!(
        actual == expected,
        "docs/commands.md is stale; regenerate it with `{REWRITE_COMMAND}`\n\
         first differing line in the page and in the programs: {difference:#?}"
    );
}

#[test]
fn the_reference_has_every_flag_of_the_help() {
    let page = page();
    let settings = include_str!("../../docs/settings.md");
    let section_of = |command: &Command| {
        let (_, rest) = page.split_once(&format!("# `{}`\n", full_name(command))).unwrap();
        rest.split("\n##").next().unwrap()
    };

    let programs = [crate::man_pages::without_ctl_commands(crate::definition()), kengerctl::Cli::command()];
    let mut commands = Vec::from(programs.map(|program| (built(program), String::new())));
    while let Some((mut command, parents)) = commands.pop() {
        let text = parents + section_of(&command);
        for line in command.render_long_help().to_string().lines() {
            // The name of a flag begins after `  -x, --`, or as many spaces.
            let Some(flag) = line.get(6..).and_then(|rest| rest.strip_prefix("--")) else { continue };
            let flag = flag.split([' ', '[']).next().unwrap();
            let is_listed = [' ', '[', '`'].iter().any(|end| text.contains(&format!("`--{flag}{end}")));
            let is_setting =
                text.contains("settings.md#") && settings.contains(&format!("`{}`", flag.replace('-', "_")));
            assert!(
                is_listed || is_setting || ["help", "version"].contains(&flag),
                "{} --{flag}",
                full_name(&command)
            );
        }
        commands.extend(subcommands(&command).map(|subcommand| (subcommand.clone(), text.clone())));
    }
}

#[test]
fn settings_and_global_options_are_not_repeated() {
    let page = page();
    assert_eq!(page.matches("`--endpoints <").count(), 1);
    assert!(!page.contains("`--node-ttl <"));
    // This flag of `kenger init` has a heading in the help, but is not a setting.
    assert!(page.contains("`--port-base <"));
}

#[test]
fn a_flag_of_several_commands_is_described_once_for_each_meaning() {
    let page = page();
    assert_eq!(page.matches("| Accept stale data; works without a leader |").count(), 1);
    assert!(page.contains("`--stale` as in [`kengerctl ns list`](#kengerctl-ns-list)"));
    assert!(page.contains("| `--wait` |") && page.contains("| `--wait[=<TIME>]` |"));
}

#[test]
fn help_texts_are_escaped_outside_of_code() {
    let rows = [("`--on <true|false>`".to_owned(), "* or `*`, not <all>".to_owned())];
    let table = table("argument", rows.into_iter());
    assert_eq!(table.lines().last(), Some(r"| `--on <true\|false>` | \* or `*`, not \<all> |"));
}
