//! `kenger` runs the commands of `kengerctl`, which names those of `kenger`.

use super::*;

#[tokio::test]
async fn kenger_runs_the_commands_of_kengerctl() {
    let member = Member::answering(error(ErrorCode::PermissionDenied, "the member was asked")).await;
    for (line, code, text) in [
        ("cluster status", 77, "the member was asked"),
        ("service ls", 77, "the member was asked"),
        ("gateway list", 77, "the member was asked"),
        ("-o json gateway ls", 77, "the member was asked"),
        ("gateway --help", 0, "Run a gateway"),
        ("route", 64, "Usage: kenger route"),
        ("help route list", 0, "Example: kenger route list"),
        ("clustr", 64, "'cluster'"),
        ("--help", 0, "rollout, split"),
    ] {
        let mut command = kengerctl(&member.url(), &Vec::from_iter(line.split(' ')));
        command.arg0("kenger");
        let ran = finish(command).await;
        let output = ran.out + &ran.err;
        assert!(ran.code == code && output.contains(text), "{line}: {} {output}", ran.code);
    }
}

#[tokio::test]
async fn kengerctl_names_the_command_of_kenger() {
    for (line, text) in [
        ("deploy shop --version v1", "run `kenger deploy`"),
        ("-o json app list", "run `kenger app`"),
        ("rollout run", "unrecognized subcommand"),
        ("aply", "'apply'"),
    ] {
        let ran = run("127.0.0.1:1", &Vec::from_iter(line.split(' '))).await;
        assert!(ran.code == 64 && ran.err.contains(text), "{line}: {}", ran.err);
    }
}
