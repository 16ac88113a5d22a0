//! Counts failed requests while services die, restart or close idle connections, beside nginx and haproxy. All proxies
//! work at the same time, and their services fail at the same moment.

use std::time::Duration;

use nix::sys::signal::Signal;

use crate::Plan;
use crate::clock::pause;
use crate::lab::Lab;
use crate::load::{BenchReport, RunningLoad};
use crate::members::Members;
use crate::rivals::{self, Rival};
use crate::table::Row;

/// Duration of the load before the first event.
const BEFORE: Duration = Duration::from_secs(1);
/// Time between the end and the start of a restarted service.
const AWAY: Duration = Duration::from_millis(500);
/// Pause between two rounds, in which every proxy notices that all services are back.
const SETTLE: Duration = Duration::from_secs(2);

/// A row of the table: behaviour of the services, load of the clients, and an event.
struct Trial {
    what: &'static str,
    services: usize,
    service_options: &'static [&'static str],
    /// Arguments of `kengerctl bench http`.
    load: &'static [&'static str],
    seconds: u32,
    happens: Event,
    under: &'static str,
}

#[derive(Clone, Copy)]
enum Event {
    /// Kills one service for good.
    Death,
    /// Ends one service after the other with this signal and starts it again.
    Restarts(Signal),
    Nothing,
}

pub(crate) fn dead_node(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    let trial = Trial {
        what: "one of two nodes dies",
        services: 2,
        service_options: &[],
        load: &["--clients", "64"],
        seconds: 12,
        happens: Event::Death,
        under: "kill -9 after 1 s of full load, 64 connections, GET",
    };
    Ok(vec![trial.run("death", lab, members, plan)?])
}

pub(crate) fn restarts(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    let trial = |what, signal| Trial {
        what,
        services: 3,
        service_options: &[],
        load: &["--clients", "16", "--jitter", "10ms"],
        seconds: 6,
        happens: Event::Restarts(signal),
        under: "one of three nodes each second, away for 0.5 s, not deregistered; 16 connections, GET",
    };
    Ok(vec![
        trial("restarts by SIGTERM", Signal::SIGTERM).run("term", lab, members, plan)?,
        trial("restarts by kill -9", Signal::SIGKILL).run("kill", lab, members, plan)?,
    ])
}

pub(crate) fn closing(lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Vec<Row>, String> {
    let requests = Trial {
        what: "nodes close after 20 answers",
        services: 3,
        service_options: &["--requests", "20"],
        load: &["--clients", "16", "--body", "{}", "--jitter", "10ms"],
        seconds: 6,
        happens: Event::Nothing,
        under: "without announcing it; 16 connections, POST",
    };
    let idle = Trial {
        what: "nodes close after 200 ms idle",
        service_options: &["--idle", "200"],
        load: &["--clients", "64", "--body", "{}", "--pause", "197ms"],
        under: "64 connections, POST 197 ms after each answer",
        ..requests
    };
    Ok(vec![requests.run("count", lab, members, plan)?, idle.run("idle", lab, members, plan)?])
}

impl Trial {
    fn run(&self, name: &str, lab: &Lab, members: &Members<'_>, plan: &Plan) -> Result<Row, String> {
        let mut rivals = rivals::start(lab, members, name, self.services, self.service_options)?;
        let seconds = plan.loss_seconds.unwrap_or(self.seconds);
        let duration = format!("{seconds}s");
        let start_load = |rival: &Rival<'_>| {
            let target = format!("http://{}", rival.address);
            let words = [&["http", "--targets", &target, "--duration", &duration], self.load].concat();
            RunningLoad::start(lab, &members.endpoints(), &words)
        };

        let mut counted = vec![Vec::new(); rivals.len()];
        for round in 0..plan.loss_rounds {
            let loads: Vec<_> = rivals.iter().map(start_load).collect::<Result<_, _>>()?;
            self.happens.make(&mut rivals, members, round, seconds)?;
            for (load, counted) in loads.into_iter().zip(&mut counted) {
                counted.push(load.finish()?);
            }
            rivals.iter_mut().try_for_each(|rival| rival.restart(members))?;
            if !matches!(self.happens, Event::Nothing) {
                pause(SETTLE);
            }
        }
        let summaries: Vec<String> = counted.iter_mut().map(|runs| summary(runs)).collect();
        let theirs: Vec<String> = rivals
            .iter()
            .zip(&summaries)
            .skip(1)
            .map(|(rival, summary)| format!("{} {summary}", rival.name))
            .collect();
        let conditions = format!("{}; {} × {seconds} s, at the same time", self.under, plan.loss_rounds);
        let row = Row::new(format!("failed requests: {}", self.what), &*summaries[0]).conditions(conditions);
        Ok(Row { theirs: theirs.join("; "), ..row })
    }
}

impl Event {
    /// Lets the event happen during a load of `seconds` seconds that has just begun.
    fn make(
        self,
        rivals: &mut [Rival<'_>],
        members: &Members<'_>,
        round: usize,
        seconds: u32,
    ) -> Result<(), String> {
        pause(BEFORE);
        match self {
            Event::Nothing => Ok(()),
            Event::Death => rivals.iter_mut().try_for_each(|rival| rival.end(round, Signal::SIGKILL)),
            Event::Restarts(signal) => {
                // The last second shows the requests after the last restart.
                for turn in 0..seconds.saturating_sub(2) as usize {
                    rivals.iter_mut().try_for_each(|rival| rival.end(turn, signal))?;
                    pause(AWAY);
                    rivals.iter_mut().try_for_each(|rival| rival.restart(members))?;
                    pause(BEFORE - AWAY);
                }
                Ok(())
            }
        }
    }
}

/// Describes the run with the median share of failures.
fn summary(runs: &mut [BenchReport]) -> String {
    let share = |run: &BenchReport| run.failed() as f64 / run.attempted() as f64;
    runs.sort_by(|a, b| share(a).total_cmp(&share(b)));
    let Some(median) = runs.get(runs.len().saturating_sub(1) / 2) else { return "nothing".to_owned() };
    format!("{} of {} ({:.2}%)", median.failed(), median.attempted(), 100.0 * share(median))
}
