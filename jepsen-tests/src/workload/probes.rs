//! Measures when each member works: dedicated clients write, send heartbeats and watch there, and never switch to another
//! member. One more client runs `kengerctl cluster status`.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use tokio::task::JoinSet;

use super::interface::{Workload, join_all, pause_for};
use crate::actors::{Client, Clients, Ctl, CtlOutput, long_ttl};
use crate::history::{Answer, Floor, Key, Outcome, PROBE_NAMESPACE, Record, StatusRecord};

const REQUEST_PAUSE: Duration = Duration::from_millis(400);
const STATUS_PAUSE: Duration = Duration::from_millis(700);
/// As long as the checker `majority` lets heartbeats fail.
const TTL_SECONDS: i64 = 10;
const WEIGHT: u32 = 100;
const WRITTEN_HOST: &str = "127.0.0.2";
const LIVE_HOST: &str = "127.0.0.3";

#[derive(Debug, Default)]
pub(super) struct Probes;

impl Workload for Probes {
    fn floor(&self, _seconds: u64) -> Floor {
        Floor::default()
    }

    fn run(self: Box<Self>, mut clients: Clients) -> LocalBoxFuture<'static, Result<(), String>> {
        Box::pin(async move {
            let mut tasks = JoinSet::new();
            for (port, api) in (1..).zip(clients.apis.clone()) {
                let key = |host: &str| Key { ns: PROBE_NAMESPACE.to_owned(), host: host.to_owned(), port };
                tasks.spawn(write(clients.client_of(&api), key(WRITTEN_HOST), clients.clone()).map(Ok));
                tasks.spawn(keep_alive(clients.client_of(&api), key(LIVE_HOST), clients.clone()).map(Ok));
                tasks.spawn(clients.watcher_of(&api, PROBE_NAMESPACE).map(Ok));
            }
            tasks.spawn(sample_status(clients).map(Ok));
            join_all(tasks).await
        })
    }
}

async fn write(mut client: Client, key: Key, clients: Clients) {
    while !clients.stop.is_cancelled() {
        client.register(&key, WEIGHT, clients.next_value(), None, Some(long_ttl())).await;
        pause_for(REQUEST_PAUSE, &clients).await;
    }
}

async fn keep_alive(mut client: Client, key: Key, clients: Clients) {
    let ttl = TTL_SECONDS.try_into().expect("a valid TTL");
    while !clients.stop.is_cancelled() {
        if client.heartbeat(&key).await == Outcome::Rejected(Answer::Absent) {
            client.register(&key, WEIGHT, clients.next_value(), None, Some(ttl)).await;
        }
        pause_for(REQUEST_PAUSE, &clients).await;
    }
}

async fn sample_status(clients: Clients) {
    let ctl = Ctl::new(&clients.apis, &clients.token);
    loop {
        let called = clients.recorder.now();
        let sample = clients.stop.run_until_cancelled(ctl.run("cluster status")).await;
        let Some(CtlOutput { exit_code, text }) = sample else { return };

        let returned = clients.recorder.now();
        clients.recorder.note(Record::Status(StatusRecord { called, returned, exit_code, output: text }));
        pause_for(STATUS_PAUSE, &clients).await;
    }
}
