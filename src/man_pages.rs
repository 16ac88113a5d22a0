//! `kenger man-pages`: writes the help of every command as a man page, for packages.

use std::path::Path;
use std::process::ExitCode;
use std::{fs, io};

use clap::{Command, CommandFactory};
use clap_mangen::Man;
use kenger_deploy::process::exit;

pub(crate) fn run(kenger: Command, directory: &Path) -> ExitCode {
    let kenger = without_ctl_commands(kenger);
    let written = [kenger, kengerctl::Cli::command()].into_iter().try_for_each(|program| {
        let mut program = program.disable_help_subcommand(true);
        program.build();
        write_pages(&program, directory)
    });
    if let Err(error) = written {
        eprintln!("kenger: cannot write man pages to {}: {error}", directory.display());
        return exit::IO.into();
    }
    exit::OK.into()
}

/// Removes the subcommands of `kenger ctl`, which are documented under the name `kengerctl`.
pub(crate) fn without_ctl_commands(kenger: Command) -> Command {
    kenger.mut_subcommand("ctl", |ctl| {
        let about = ctl.get_about().cloned().unwrap_or_default();
        Command::new("ctl").about(about).after_help("See kengerctl(1).")
    })
}

/// Writes the pages of `command` and of its visible subcommands.
fn write_pages(command: &Command, directory: &Path) -> io::Result<()> {
    let name = command.get_display_name().unwrap_or(command.get_name());
    // roff drops empty arguments, which would shift the source into the place of the date.
    let page = Man::new(command.clone())
        .title(name.to_uppercase())
        .date(" ")
        .source(concat!("Kenger ", env!("CARGO_PKG_VERSION")));
    let mut roff = Vec::new();
    page.render(&mut roff)?;

    // Examples and exit codes need their line breaks, which `.nf` keeps until the next heading.
    let roff = String::from_utf8_lossy(&roff).replace(".SH EXTRA\n", ".SH NOTES\n.nf\n");
    fs::write(directory.join(page.get_filename()), roff)?;

    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(subcommand, directory))
}
