//! Groups the commands in the help by subject. clap itself lists all subcommands under one heading.

use clap::Command;

/// Commands that the help and the command reference list under one heading.
#[derive(Debug)]
pub struct CommandGroup {
    /// The heading, without a colon.
    pub heading: &'static str,
    /// The names of the commands, in the order of the list.
    pub commands: &'static [&'static str],
}

/// The groups of all commands of `kengerctl`.
// Each heading ends with "commands", by which `tests/compatibility/interface.py` finds the lists.
pub const COMMAND_GROUPS: &[CommandGroup] = &[
    CommandGroup { heading: "Service commands", commands: &["ns", "node", "config", "watch"] },
    CommandGroup { heading: "Release commands", commands: &["rollout", "split", "top"] },
    CommandGroup { heading: "Gateway commands", commands: &["gateway", "route", "policy", "cert", "acme"] },
    CommandGroup { heading: "Change commands", commands: &["history", "undo", "export", "apply"] },
    CommandGroup {
        heading: "Cluster commands",
        commands: &["cluster", "member", "token", "tls", "webhook", "backup", "bench"],
    },
    CommandGroup { heading: "Client commands", commands: &["context", "completions"] },
];

pub(super) const HELP_WIDTH_MAX: usize = 100;

/// The attribute `#[command(grouped_help = GROUPS)]`. clap applies it after it has added the subcommands.
pub(super) trait GroupedHelp {
    fn grouped_help(self, groups: &[CommandGroup]) -> Self;
}

impl GroupedHelp for Command {
    fn grouped_help(self, groups: &[CommandGroup]) -> Self {
        let style = *self.get_styles().get_header();
        let heading = |text: &str| format!("{style}{text}:{style:#}\n");

        let mut template = "{about-with-newline}\n{usage-heading} {usage}\n\n".to_owned();
        for group in groups {
            template += &heading(group.heading);
            template += &list(&self, group);
            template += "\n";
        }
        template += &heading("Global options");
        template += "{options}{after-help}";

        self.help_template(template)
    }
}

/// Returns the lines of a group's commands. clap renders them, so that they are styled and wrapped like all other help.
fn list(program: &Command, group: &CommandGroup) -> String {
    // Only the summaries, because clap would otherwise prepare all arguments at each start of the program.
    let summaries = group.commands.iter().filter_map(|name| program.find_subcommand(name)).map(|command| {
        Command::new(command.get_name().to_owned())
            .about(command.get_about().cloned().unwrap_or_default())
            .visible_aliases(command.get_visible_aliases().map(str::to_owned))
    });

    // clap trims the start of a help, so the heading keeps the indentation of the first line.
    let help = Command::new("group")
        .disable_help_subcommand(true)
        .max_term_width(HELP_WIDTH_MAX)
        .help_template("heading\n{subcommands}")
        .subcommands(summaries)
        .render_help();
    help.ansi().to_string().trim_start_matches("heading\n").to_owned()
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        let program = Cli::command();
        let mut defined: Vec<_> = program.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<_> = COMMAND_GROUPS.iter().flat_map(|group| group.commands).copied().collect();
        defined.sort_unstable();
        grouped.sort_unstable();

        assert_eq!(grouped, defined, "COMMAND_GROUPS must name each command once, or the help omits it");
    }

    #[test]
    fn the_help_lists_each_group_under_its_heading() {
        let help = Cli::command().render_help().to_string();

        for group in COMMAND_GROUPS {
            assert!(group.heading.ends_with(" commands"), "{}", group.heading);
            let (_, rest) = help.split_once(&format!("\n\n{}:\n", group.heading)).expect(group.heading);
            let lines = rest.lines().take_while(|line| !line.is_empty());
            // The further lines of a wrapped description are indented more deeply.
            let names: Vec<_> = lines
                .filter_map(|line| line.strip_prefix("  ")?.split(' ').next())
                .filter(|name| !name.is_empty())
                .collect();
            assert_eq!(names, group.commands, "{help}");
        }
        assert!(help.contains("namespace, service]"), "{help}");
    }
}
