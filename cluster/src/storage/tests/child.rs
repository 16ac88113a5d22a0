//! A child process that works on a store and reports each acknowledgement until it is killed. The test program starts
//! itself with the test [`child`].

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use kenger_mutant::{self as mutant, Mutant};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::timeout;

use super::fixtures::Engine;
use super::random::{Contents, Event, RandomWork};
use crate::config::StoreKind;

const OPTIONS_VARIABLE: &str = "KENGER_STORAGE_CHILD";
const CHILD_TEST: &str = "storage::tests::child::child";
/// Long enough to fill a disk on a busy machine.
pub(super) const RUN_MAX: Duration = Duration::from_secs(240);
const OPEN_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Options {
    pub(super) is_sled: bool,
    pub(super) directory: PathBuf,
    pub(super) seed: u64,
    /// Open the store, report its contents and close it.
    pub(super) only_open: bool,
    /// Skip all syncs of the engine after the store was opened.
    pub(super) skip_syncs: bool,
    /// Let the log grow.
    pub(super) never_purge: bool,
}

impl Options {
    pub(super) fn new(kind: StoreKind, directory: &Path) -> Self {
        Self {
            is_sled: kind == StoreKind::Sled,
            directory: directory.to_owned(),
            seed: 0,
            only_open: false,
            skip_syncs: false,
            never_purge: false,
        }
    }
}

/// A line that the child prints, as JSON. A line that was cut off by a kill is not valid JSON, and is ignored.
#[derive(Debug, Serialize, Deserialize)]
enum Line {
    Opened(Contents),
    NotOpened(String),
    Event(Event),
    /// The store has failed.
    Failed(String),
}

/// The end of a child process.
#[derive(Debug, Default)]
pub(super) struct End {
    /// The events that were not read before.
    pub(super) events: Vec<Event>,
    /// The reason, if the store has failed.
    pub(super) failure: Option<String>,
}

/// The child process, seen from the test.
pub(super) struct Worker {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
}

impl Worker {
    /// Starts the child and waits until it has opened the store. The error says why it could not.
    pub(super) async fn open(options: &Options) -> Result<(Self, Contents), String> {
        let mut worker = Self::start(options);
        match timeout(OPEN_MAX, worker.next()).await {
            Ok(Some(Line::Opened(contents))) => Ok((worker, contents)),
            Ok(Some(Line::NotOpened(reason))) => Err(reason),
            other => Err(format!("the store did not open: {other:?}")),
        }
    }

    /// Reads the contents of a store.
    pub(super) async fn read_contents(options: &Options) -> Result<Contents, String> {
        let (worker, contents) = Self::open(&Options { only_open: true, ..options.clone() }).await?;
        worker.wait().await;
        Ok(contents)
    }

    pub(super) fn start(options: &Options) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args([CHILD_TEST, "--exact", "--ignored", "--nocapture", "--test-threads=1"])
            .env(OPTIONS_VARIABLE, serde_json::to_string(options).unwrap())
            .env("RUST_BACKTRACE", "0")
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Self { process, lines }
    }

    async fn next(&mut self) -> Option<Line> {
        while let Ok(Some(text)) = self.lines.next_line().await {
            if let Ok(line) = serde_json::from_str(&text) {
                return Some(line);
            }
        }
        None
    }

    /// Returns the events of the next `time`.
    pub(super) async fn events_within(&mut self, time: Duration) -> Vec<Event> {
        let mut events = Vec::new();
        let read = async {
            while let Some(line) = self.next().await {
                events.extend(match line {
                    Line::Event(event) => Some(event),
                    _ => None,
                });
            }
            std::future::pending::<()>().await;
        };
        // The timeout is the expected end.
        let _ = timeout(time, read).await;
        events
    }

    /// Kills the child with SIGKILL.
    pub(super) async fn kill(mut self) -> End {
        self.process.start_kill().unwrap();
        self.wait().await
    }

    /// Waits until the child has ended.
    pub(super) async fn wait(mut self) -> End {
        let mut end = End::default();
        while let Some(line) = self.next().await {
            match line {
                Line::Event(event) => end.events.push(event),
                Line::Failed(reason) => end.failure = Some(reason),
                Line::Opened(_) | Line::NotOpened(_) => {}
            }
        }
        self.process.wait().await.unwrap();
        end
    }
}

fn print(line: &Line) {
    println!("{}", serde_json::to_string(line).unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "the child process of other tests, which start it"]
async fn child() {
    let options = std::env::var(OPTIONS_VARIABLE).expect("only other tests start this one");
    let options: Options = serde_json::from_str(&options).unwrap();
    // The test harness has printed the beginning of a line.
    println!();
    let kind = if options.is_sled { StoreKind::Sled } else { StoreKind::Redb };
    let opened = match Engine::Disk(kind).open(&options.directory) {
        Ok(opened) => opened,
        Err(error) => return print(&Line::NotOpened(error.to_string())),
    };
    let mut work = RandomWork::new(opened, options.seed, Box::new(|event| print(&Line::Event(event)))).await;
    work.never_purge = options.never_purge;
    print(&Line::Opened(work.contents.clone()));
    if options.only_open {
        return work.opened.log_store.close().await;
    }
    if options.skip_syncs {
        mutant::set(Some(Mutant::SkipSync));
    }
    let work = timeout(RUN_MAX, async {
        loop {
            if let Err(error) = work.step().await {
                return work.opened.fatal.check().err().unwrap_or(error);
            }
        }
    });
    if let Ok(error) = work.await {
        print(&Line::Failed(error.to_string()));
    }
}
