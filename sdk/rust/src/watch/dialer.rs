//! Makes the attempts of a watch until a stream opens.
//!
//! An attempt that is late continues beside the next ones. So a member that hangs delays nothing for long, and a distant
//! one still gets its time.

use std::future::poll_fn;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::attempts::{Attempt, Attempts};
use super::event::{DisconnectReason, Disconnected};
use super::stream::OpenError;
use crate::backoff::Backoff;
use crate::{BoxFuture, Client};

/// Enough for a new TLS connection with round trips of 200 ms.
const LATE_AFTER: Duration = Duration::from_millis(750);

pub(super) type Opening<T> = BoxFuture<'static, Result<T, OpenError>>;

pub(super) struct Dialer<T> {
    pub(super) attempts: Attempts,
    /// The pauses between rounds.
    pub(super) backoff: Backoff,
    /// The next attempt starts if the previous one has had no response for this time.
    pub(super) late_after: Duration,
    /// No attempt runs twice.
    running: Vec<(Attempt, Opening<T>)>,
    /// `None` if the next attempt is due.
    wait: Option<(Instant, Wait)>,
}

enum Wait {
    ForResponse(Attempt),
    ForNextRound,
}

impl<T> Dialer<T> {
    pub(super) fn new(attempts: Attempts, backoff: Backoff) -> Self {
        Self { attempts, backoff, late_after: LATE_AFTER, running: Vec::new(), wait: None }
    }

    /// Ends the round, and begins the next one after this time.
    pub(super) fn pause(&mut self, pause: Duration) {
        self.wait = Some((Instant::now() + pause, Wait::ForNextRound));
    }

    pub(super) fn cancel_running(&mut self) {
        self.running.clear();
        self.wait = None;
    }

    /// Returns the next attempt that succeeds or fails. Cancel-safe.
    pub(super) async fn next(
        &mut self,
        client: &Client,
        open: impl Fn(&Attempt) -> Opening<T>,
    ) -> Result<(Attempt, T), Disconnected> {
        loop {
            let Some((until, _)) = self.wait else {
                self.start_next(&open);
                continue;
            };
            let (attempt, result) = tokio::select! {
                biased;
                ended = self.first_to_end() => ended,
                () = sleep_until(until) => {
                    self.end_wait(client);
                    continue;
                }
            };

            self.wait.take_if(|(_, wait)| matches!(wait, Wait::ForResponse(awaited) if *awaited == attempt));
            let reason = match result {
                Ok(opened) => return Ok((attempt, opened)),
                Err(OpenError::Redirected(leader)) => {
                    let reason = format!("redirected to {leader}, after too many other redirects");
                    if self.attempts.redirected(leader) {
                        // A late redirect reopens its round.
                        self.wait.take_if(|(_, wait)| matches!(wait, Wait::ForNextRound));
                        continue;
                    }
                    DisconnectReason::Unavailable(reason)
                }
                Err(OpenError::NotConnected(reason)) => {
                    self.attempts.unreachable(&attempt);
                    DisconnectReason::Connection(reason)
                }
                Err(OpenError::Other(reason @ DisconnectReason::Unavailable(_))) => {
                    self.attempts.unavailable(&attempt);
                    reason
                }
                Err(OpenError::Other(reason)) => reason,
            };
            return Err(Disconnected { endpoint: attempt.endpoint, reason });
        }
    }

    fn start_next(&mut self, open: impl Fn(&Attempt) -> Opening<T>) {
        let Some(attempt) = self.attempts.next() else {
            let pause = self.backoff.next();
            return self.pause(pause);
        };
        if self.running.iter().any(|(running, _)| *running == attempt) {
            return self.attempts.unreachable(&attempt);
        }

        self.running.push((attempt.clone(), open(&attempt)));
        self.wait = Some((Instant::now() + self.late_after, Wait::ForResponse(attempt)));
    }

    fn end_wait(&mut self, client: &Client) {
        if let Some((_, Wait::ForResponse(late))) = self.wait.take() {
            self.attempts.unreachable(&late);
        } else {
            self.attempts.set_endpoints(client.known_endpoints());
            self.attempts.begin_round();
        }
    }

    async fn first_to_end(&mut self) -> (Attempt, Result<T, OpenError>) {
        poll_fn(|context| {
            for index in 0..self.running.len() {
                if let Poll::Ready(result) = self.running[index].1.as_mut().poll(context) {
                    return Poll::Ready((self.running.remove(index).0, result));
                }
            }
            Poll::Pending
        })
        .await
    }
}
