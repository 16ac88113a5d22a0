//! The messages of `kenger dev`: progress, the running processes, commands to try, and processes that ended.

use std::io::IsTerminal;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;

use indicatif::ProgressBar;
use kenger_types::MemberId;

use super::components::Component;
use super::layout::{MEMBERS, NAMESPACE, Ports, TOKEN};
use super::processes::Processes;

const SPINNER_INTERVAL: Duration = Duration::from_millis(100);

/// Shows a stage of the start. On a terminal, it returns a spinner that clears its line when it is dropped.
pub(super) fn progress(waiting_for: &str) -> Option<ProgressBar> {
    let text = format!("waiting for {waiting_for} …");
    if !std::io::stderr().is_terminal() {
        eprintln!("{text}");
        return None;
    }

    let spinner = ProgressBar::new_spinner().with_message(text);
    spinner.enable_steady_tick(SPINNER_INTERVAL);
    Some(spinner)
}

/// Lists the processes, and commands to try.
pub(super) fn welcome(processes: &Processes, ports: Ports, leader: Option<MemberId>, took: Duration) {
    let leader = leader.map(|id| format!("member {id}"));
    let leads = |component: &Component| Some(&component.name) == leader.as_ref();
    println!("\nKenger is up, after {:.1} seconds. Ctrl-C stops everything.\n", took.as_secs_f32());
    println!("{:<18}{:<9}ADDRESS", "PROCESS", "PID");
    for (component, pid) in processes.components() {
        let mark = if leads(component) { " (leader)" } else { "" };
        println!("{:<18}{pid:<9}{}", format!("{}{mark}", component.name), component.addresses);
    }
    let leading = processes.components().find(|(component, _)| leads(component));
    let Some((leader, pid)) = leading.or_else(|| processes.components().next()) else { return };
    let directory = leader.log.parent().unwrap_or(&leader.log);
    println!("\nWatch it in the dashboard: http://{}/#token={TOKEN}", ports.admin());
    println!("Data and logs: {}\n\nTry, in another terminal:", directory.display());

    println!("\n  # 90 % of the requests go to v1, 10 % to v2.");
    println!("  for i in $(seq 100); do curl -s http://{}/; done | sort | uniq -c", ports.gateway());
    let endpoints = (1..=MEMBERS).map(|id| ports.api(id).to_string()).collect::<Vec<_>>().join(",");
    let program = leader.program_word();
    let ctl = format!("{program} ctl --endpoints {endpoints} --token {TOKEN}");
    println!(
        "\n  # Release a v3 that fails every request, then run the loop for some seconds: v3 is rolled back."
    );
    println!("  {ctl} rollout start {NAMESPACE} --from v1 --to v3 --steps 10,50,100");
    println!(
        "  {program} demo-service --version v3 --fails --listen {} --registry {endpoints} --token {TOKEN}",
        ports.service(2)
    );
    println!("\n  # Give v2 the same weight as v1, then run the loop again.");
    println!("  {ctl} node weight {NAMESPACE} {} 90", ports.service(1));
    println!(
        "\n  # Kill the leader ({}) while the loop runs: no request fails, and no node is lost.",
        leader.name
    );
    println!("  kill -9 {pid}\n");
}

/// Reports that a process has ended, with the command that starts it again.
pub(super) fn process_ended(component: &Component, status: ExitStatus) {
    let how = match status.signal() {
        Some(signal) => format!("was killed by signal {signal}"),
        None => format!("ended ({status})"),
    };
    eprintln!(
        "{} {how}. To start it again, run in another terminal:\n\n  {}\n",
        component.name,
        component.command_line()
    );
}
