//! `kenger`: one program for members, gateways and the command line.

#![cfg(feature = "server")]

mod dev;
mod doctor;
mod files;
mod gateway;
mod logging;
mod machine;
mod man_pages;
mod pin;
mod process;
mod restore;
mod run;
mod serve;
mod settings;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Command, CommandFactory, FromArgMatches, Parser, Subcommand};
use kenger_deploy::process::child::allow_huge_pages;
use kenger_deploy::process::exit;
use kenger_deploy::units;

use settings::{Arguments, Member};

macro_rules! exit_codes {
    () => {
        "\
Exit codes: 0 stopped on request · 64 invalid configuration · 69 address not available ·
70 fatal error, see the log · 74 data directory not usable · 75 disk full, try again ·
130 stopped by a second signal"
    };
}

/// Service registry, HTTPS reverse proxy and canary release controller
#[derive(Parser)]
#[command(version, about, max_term_width = 100, arg_required_else_help = true)]
#[command(after_help = format!("{}\n{}", ctl_summary(), exit_codes!()))]
struct Cli {
    #[command(subcommand)]
    task: Task,
}

/// A link to this program with this name stands for `kenger ctl`.
const CTL_NAME: &str = "kengerctl";

const INIT_EXAMPLES: &str = "\
Examples:
  kenger init --acme-agree-terms
  kenger init --acme-agree-terms --acme-directory https://ca.lan/acme --acme-directory-ca ca.pem
  kenger init --foreground
";

const DEPLOY_EXAMPLES: &str = "\
Examples:
  kenger deploy shop --version v1 -- gunicorn app:app
  kenger deploy shop --version v2 --env-file .env -- sh -c 'exec ./server --port \"$PORT\"'
  kenger deploy shop --version v3 --before './manage.py migrate' --worker 'jobs=rq worker'
  kenger deploy shop --rollback

Exit codes: 0 the version serves, or its rollout waits for other machines · 76 it did not start,
or was rolled back · 75 the deployment has paused, or its rollout is blocked or no longer watched ·
64 invalid command line · 73 not possible now · 77 this machine was not invited for the namespace
";

const INVITE_EXAMPLES: &str = "\
Examples:
  kenger invite --address 192.0.2.1
  kenger invite --role gateway
  kenger invite --role app --ns shop,cart
";

const SERVE_EXAMPLES: &str = concat!(
    "\
Examples:
  A registry with one member, to try it:
    kenger serve --data-dir data --insecure-no-auth
  The first of three members; the others have another --member-id:
    export KENGER_TOKEN=… KENGER_PEER_SECRET=…
    export KENGER_MEMBERS=1=m1:5001@m1:5000,2=m2:5001@m2:5000,3=m3:5001@m3:5000
    kenger serve --member-id 1 --data-dir /var/lib/kenger \\
      --listen-api 0.0.0.0:5000 --listen-peer 0.0.0.0:5001
  Check a configuration file:
    kenger serve --config /etc/kenger.toml --check

",
    exit_codes!()
);

const GATEWAY_EXAMPLES: &str = concat!(
    "\
Example:
  export KENGER_GATEWAY_TOKEN=…
  kenger gateway --registry http://m1:5000,http://m2:5000,http://m3:5000 --listen 0.0.0.0:18080=web

",
    exit_codes!()
);

const RUN_EXAMPLES: &str = "\
Examples:
  export KENGER_ENDPOINTS=http://m1:5000,http://m2:5000,http://m3:5000 KENGER_TOKEN=…
  kenger run --ns web --port 8080 -- gunicorn --bind 0.0.0.0:8080 app:app
  kenger run --ns web --port 8080 --health-path /healthz --version 1.4.2 -- ./server
  kenger run --ns web --port auto --version 1.4.3 --exit-when-lost -- gunicorn app:app
  kenger run --sidecar --ns web --host web-v1 --port 80 --version v1

Exit codes: 64 invalid settings · 126 the program cannot be executed · 127 the program does not
exist · 128 + N signal N ended the program · otherwise that of the program
";

const RESTORE_EXAMPLES: &str = "\
Examples:
  On a new server:
    kenger restore kenger.backup --secret peer-secret
  On a machine of `kenger init`:
    kenger restore kenger.backup
  For a member whose settings you have written:
    kenger restore kenger.backup --config member.toml

Exit codes: 0 success · 1 not confirmed · 64 invalid settings, the wrong member or secret, or no
choice about later tokens · 74 the backup or the data directory cannot be used
";

const RECOVER_EXAMPLES: &str = "\
Examples:
  kenger recover --config /etc/kenger/member.toml --dry-run
  kenger recover --config /etc/kenger/member.toml

Exit codes: 0 success · 1 not confirmed · 64 invalid settings, or nothing is lost ·
74 the data directory cannot be used
";

const DOCTOR_EXAMPLES: &str = "\
Example:
  kenger doctor --config /etc/kenger/member.toml

Exit codes: 0 no problem · 1 a problem, with advice · 64 invalid settings
";

#[derive(Subcommand)]
enum Task {
    /// Set up this machine for production: a member, a gateway, secrets, TLS, systemd units and a context for kengerctl.
    ///
    /// It is safe to run again: it creates what is missing, and changes only what its flags name.
    #[command(after_help = INIT_EXAMPLES)]
    Init(Box<machine::init::InitCommand>),
    /// Start a version of an application under systemd, and roll it out.
    ///
    /// The program must listen on the port in the variable PORT. The version that loses is stopped automatically, even if
    /// this command is interrupted.
    #[command(after_help = DEPLOY_EXAMPLES)]
    Deploy(Box<units::DeployCommand>),
    /// Inspect and manage the applications that are deployed on this machine.
    #[command(subcommand, after_help = "Example: kenger app status shop")]
    App(units::app::AppCommand),
    /// Print the command that adds another machine, and open this one for it.
    #[command(after_help = INVITE_EXAMPLES)]
    Invite(machine::invite::InviteCommand),
    /// Add this machine to a cluster, with the command that `kenger invite` has printed.
    #[command(after_help = "Example: kenger join 192.0.2.1:5000 kenger1.…")]
    Join(Box<machine::join::JoinCommand>),
    /// Take a machine out of its cluster: its applications, gateway, member and tokens.
    ///
    /// Remove its address from your DNS records first. Applications and the gateway finish their requests.
    #[command(after_help = "Examples:\n  kenger retire\n  kenger retire 192.0.2.3")]
    Retire(machine::retire::RetireCommand),
    /// Run a member of the registry.
    ///
    /// Each setting is a flag (--node-ttl 30s), an environment variable (KENGER_NODE_TTL=30s) and a line of
    /// a TOML file (node_ttl = "30s"). Flags override variables, which override the file.
    #[command(after_help = exit_codes!(), after_long_help = SERVE_EXAMPLES)]
    Serve(Box<Arguments<Member>>),
    /// Run a gateway, which terminates TLS and forwards requests to nodes by route and weight.
    ///
    /// Each setting is a flag (--workers 4), an environment variable (KENGER_GATEWAY_WORKERS=4) and a line of
    /// a TOML file (workers = 4). Flags override variables, which override the file.
    #[command(after_help = exit_codes!(), after_long_help = GATEWAY_EXAMPLES)]
    Gateway(Box<gateway::GatewayCommand>),
    /// Run any program as a node: register it while it serves, and drain it before it stops.
    ///
    /// Each setting is a flag (--port 8080), an environment variable (KENGER_REGISTRY_PORT=8080) and a line of
    /// a TOML file (port = 8080). Flags override variables, which override the file.
    #[command(after_help = RUN_EXAMPLES)]
    Run(Box<run::RunCommand>),
    /// Serve static files: a site, a single-page application, or an application's assets and uploads.
    ///
    /// Hidden files, and symbolic links that lead out of their directory, are never served.
    #[command(after_help = files::EXAMPLES)]
    Files(files::FilesCommand),
    /// Create a new cluster from a backup.
    ///
    /// It sets this machine up as `kenger init` does, and lists the applications to deploy. With settings of `kenger serve`, such
    /// as --config, it only prepares that member's data directory: run it on the member with the lowest id, while all are stopped.
    #[command(after_help = RESTORE_EXAMPLES)]
    Restore(Box<restore::RestoreCommand>),
    /// Create a new cluster from this member's state, after the permanent loss of a majority.
    ///
    /// Stop the member first. It takes all settings of `kenger serve`, from the same flags, variables and file.
    #[command(after_help = RECOVER_EXAMPLES)]
    Recover(Box<restore::RecoverCommand>),
    /// Check the disk, the limits and the connections of a member, before its first start or while it runs.
    ///
    /// It takes all settings of `kenger serve`, from the same flags, variables and file.
    #[command(after_help = DOCTOR_EXAMPLES)]
    Doctor(Box<doctor::DoctorCommand>),
    /// Print the pin by which clients recognize this member's cluster.
    ///
    /// It finds the data directory as `kenger serve` does, and needs no token.
    #[command(after_help = "Example: export KENGER_PIN=$(kenger pin --config /etc/kenger/member.toml)")]
    Pin(Box<Arguments<Member>>),
    /// Run a whole system on this machine, to try Kenger: three members, a gateway, two services.
    #[command(after_help = "Example: kenger dev --data-dir data")]
    Dev(dev::DevArgs),
    /// Show and change a cluster. `kengerctl` does the same.
    Ctl(Box<kengerctl::Cli>),
    /// Run a service of the Compose files.
    #[command(subcommand, hide = true)]
    Compose(machine::compose::ComposeCommand),
    /// Run the small web service of the demo.
    #[command(hide = true)]
    DemoService(Box<dev::demo_service::DemoServiceArgs>),
    /// Check a URL: exit code 0 if it responds with status 200, else 1.
    #[command(hide = true)]
    Healthcheck(dev::healthcheck::HealthcheckArgs),
    /// Write the man pages of all commands into a directory.
    #[command(hide = true)]
    ManPages { directory: PathBuf },
}

/// Runs the command line of this process.
pub fn main() -> ExitCode {
    match kenger_mutant::from_environment() {
        Ok(None) => {}
        Ok(Some(mutant)) => eprintln!("kenger: BROKEN ON PURPOSE: this process is the mutant {mutant}"),
        Err(error) => {
            eprintln!("kenger: {error}");
            return exit::USAGE.into();
        }
    }
    if is_called(CTL_NAME) {
        allow_huge_pages();
        return kengerctl::main();
    }
    if is_ctl_command() {
        let ctl = kengerctl::name_examples(kengerctl::Cli::command().name("kenger"), "kenger");
        return parse(ctl).map_or_else(|code| code, run_ctl);
    }
    parse(with_ctl_commands(definition())).map_or_else(|code| code, run)
}

/// Returns whether the arguments are those of `kengerctl`. Without a subcommand, `kenger gateway` runs a gateway.
fn is_ctl_command() -> bool {
    let words = Vec::from_iter(std::env::args_os().skip(1).take(2));
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
    match &words[..] {
        [first, rest @ ..] if first == "gateway" => !rest.iter().all(is_flag),
        // Only `kengerctl` has options before the command.
        [first, _] if is_flag(first) => !["-h", "--help", "-V", "--version"].iter().any(|own| first == own),
        [first, ..] => kengerctl::Cli::command().find_subcommand(first).is_some(),
        [] => false,
    }
}

/// Adds the commands of `kengerctl`, for suggestions, completions and `kenger help COMMAND`.
fn with_ctl_commands(kenger: Command) -> Command {
    let ctl = kengerctl::name_examples(kengerctl::Cli::command(), "kenger");
    let commands = ctl.get_subcommands().filter(|command| command.get_name() != "gateway");
    kenger.subcommands(commands.map(|command| command.clone().args(ctl.get_arguments()).hide(true)))
}

fn ctl_summary() -> String {
    let groups = kengerctl::COMMAND_GROUPS.iter();
    let lines = groups.map(|group| format!("  {}: {}\n", group.heading, group.commands.join(", ")));
    format!(
        "The commands of kengerctl work too, as in `kenger cluster status`:\n{}",
        String::from_iter(lines)
    )
}

fn definition() -> Command {
    Cli::command()
        .mut_subcommand("ctl", |ctl| kengerctl::name_examples(ctl, "kenger ctl"))
        .mut_subcommand("restore", hide_settings)
        .mut_subcommand("recover", hide_settings)
        .mut_subcommand("doctor", hide_settings)
        .mut_subcommand("pin", hide_settings)
        .mut_subcommand("run", |run| run.mut_arg("namespace", |namespace| namespace.visible_alias("ns")))
}

/// Shortens the help of a command that takes all settings of a member and needs few of them.
fn hide_settings(command: Command) -> Command {
    command.mut_args(|arg| {
        let is_shown = arg.get_help_heading().is_none_or(|heading| heading == "Machine")
            || ["config", "data_dir"].contains(&arg.get_id().as_str());
        arg.hide(!is_shown)
    })
}

/// Returns true if this program was started by this name, for instance through a link.
fn is_called(name: &str) -> bool {
    let called = std::env::args_os().next();
    called.is_some_and(|called| Path::new(&called).file_name().is_some_and(|called| called == name))
}

/// Parses the command line. Prints help, the version or an error, and returns the exit code then.
fn parse<T: FromArgMatches>(definition: Command) -> Result<T, ExitCode> {
    kengerctl::matches(definition).and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| {
        // Fails if the reader has closed the pipe.
        let _ = error.print();
        if error.use_stderr() { exit::USAGE } else { exit::OK }.into()
    })
}

fn run_ctl(cli: kengerctl::Cli) -> ExitCode {
    // For the programs of `config exec` and `config watch`.
    allow_huge_pages();
    kengerctl::run(cli, with_ctl_commands(definition()))
}

fn run(cli: Cli) -> ExitCode {
    match cli.task {
        Task::Init(command) => machine::init::run(&command),
        Task::Deploy(command) => units::run(&command),
        Task::App(command) => units::app::run(command),
        Task::Invite(command) => machine::invite::run(&command),
        Task::Join(command) => machine::join::run(&command),
        Task::Retire(command) => machine::retire::run(&command),
        Task::Serve(args) => serve::main(*args),
        Task::Gateway(args) => gateway::run(&args),
        Task::Run(command) => run::run(&command),
        Task::Files(command) => files::run(command),
        Task::Ctl(cli) => run_ctl(*cli),
        Task::Restore(command) => restore::restore(&command),
        Task::Recover(command) => restore::recover(&command),
        Task::Doctor(command) => doctor::run(&command),
        Task::Pin(arguments) => pin::run(&arguments),
        Task::Dev(args) => dev::run(&args),
        Task::Compose(command) => machine::compose::run(command),
        Task::DemoService(args) => dev::demo_service::run(*args),
        Task::Healthcheck(args) => dev::healthcheck::run(&args),
        Task::ManPages { directory } => man_pages::run(definition(), &directory),
    }
}

#[cfg(test)]
mod tests {
    mod command_reference;

    use super::*;

    #[test]
    fn each_list_has_ls_and_each_deletion_has_rm() {
        let program = definition();
        let mut commands = vec![&program];
        while let Some(parent) = commands.pop() {
            commands.extend(parent.get_subcommands());
            let has = |name: &str| parent.find_subcommand(name).is_some();
            assert_eq!(has("ls"), has("list"), "{parent}");
            assert_eq!(
                has("rm"),
                ["delete", "remove", "revoke", "forget", "clear"].into_iter().any(has),
                "{parent}"
            );
        }
    }

    #[test]
    fn the_programs_know_each_others_commands() {
        let program = definition();
        let visible = program.get_subcommands().filter(|command| !command.is_hide_set());
        let mut names =
            Vec::from_iter(visible.map(Command::get_name).filter(|name| !["ctl", "gateway"].contains(name)));
        names.sort_unstable();
        assert_eq!(names, kengerctl::shared::MACHINE_COMMANDS);
        with_ctl_commands(program).debug_assert();
    }

    #[test]
    fn the_usual_guesses_parse() {
        for line in [
            "kenger ctl service ls",
            "kenger app rollback shop --version v1",
            "kenger files --listen :8000",
            "kenger files --listen 8000",
            "kenger files --listen [::1]:8000",
            "kenger restore kenger.backup --secret-file secret",
        ] {
            definition().try_get_matches_from(line.split(' ')).expect(line);
        }
    }
}
