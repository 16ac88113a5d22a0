//! A single member, with its log and signals.
//!
//! All valid tokens of these tests contain the word `geheim`. [`line`] fails if the log contains it,
//! because no token may be logged.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;

use kenger_harness::http_client;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use reqwest::Method;
use serde_json::Value;
use tempfile::TempDir;

use super::{PATIENCE, kenger, wait_until};

/// A running member. It is killed when this is dropped.
pub(crate) struct Member {
    pub(crate) child: Child,
    pub(crate) lines: mpsc::Receiver<String>,
    pub(crate) api: String,
    pub(crate) peer: String,
    pub(crate) data_dir: TempDir,
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ended = self.child.kill();
        let _status = self.child.wait();
    }
}

pub(crate) fn lines_of(output: impl Read + Send + 'static) -> mpsc::Receiver<String> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(output).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    receiver
}

/// Waits for the next line that contains `with`.
pub(crate) fn line(lines: &mpsc::Receiver<String>, with: &str) -> String {
    loop {
        let line = lines.recv_timeout(PATIENCE).unwrap_or_else(|_| panic!("no line with {with}"));
        assert!(!line.contains("geheim"), "a secret in the log: {line}");
        if line.contains(with) {
            return line;
        }
    }
}

impl Member {
    /// Starts a member with the tokens `geheim-a` and `geheim-b`.
    pub(crate) fn start() -> Self {
        Self::start_with(&mut kenger(), |command| {
            command.env("KENGER_TOKENS", "geheim-a, geheim-b");
        })
    }

    /// Starts a member with the command `program`, which accepts the arguments of `kenger`.
    pub(crate) fn start_with(program: &mut Command, change: impl FnOnce(&mut Command)) -> Self {
        let data_dir = TempDir::new().unwrap();
        program.args(["serve", "--listen-api", "127.0.0.1:0", "--listen-peer", "127.0.0.1:0"]);
        program.args(["--log-format", "json", "--data-dir"]).arg(data_dir.path());
        change(program);
        let mut child = program.stderr(Stdio::piped()).spawn().unwrap();
        let lines = lines_of(child.stderr.take().unwrap());
        let mut running = Self { child, lines, api: String::new(), peer: String::new(), data_dir };
        let serving: Value = serde_json::from_str(&running.line("\"serving\"")).unwrap();
        let address = |key: &str| serving[key].as_str().unwrap().to_owned();
        (running.api, running.peer) = (address("api"), address("peer"));
        running
    }

    /// Waits for the next line of the log that contains `with`.
    pub(crate) fn line(&self, with: &str) -> String {
        line(&self.lines, with)
    }

    /// Closes the pipe of the log after the next line.
    pub(crate) fn close_log(&mut self) {
        self.lines = mpsc::channel().1;
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill(Pid::from_raw(i32::try_from(self.child.id()).unwrap()), signal).unwrap();
    }

    /// Waits for the end. Returns the exit code.
    pub(crate) fn exit_code(&mut self) -> Option<i32> {
        wait_until("the member ends", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap().code()
    }

    pub(crate) fn get(&self, path: &str, token: &str) -> u16 {
        self.request(Method::GET, path, token, None).0
    }

    pub(crate) fn post(&self, path: &str, token: &str, body: &Value) -> u16 {
        self.request(Method::POST, path, token, Some(body)).0
    }

    /// Sends a request over a new connection. Returns status and body.
    pub(crate) fn request(
        &self,
        method: Method,
        path: &str,
        token: &str,
        body: Option<&Value>,
    ) -> (u16, String) {
        let client = http_client().timeout(PATIENCE).build().unwrap();
        let mut request = client.request(method, format!("http://{}{path}", self.api)).bearer_auth(token);
        if let Some(body) = body {
            request = request.json(body);
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let answer = request.send().await.unwrap();
            (answer.status().as_u16(), answer.text().await.unwrap())
        })
    }
}
