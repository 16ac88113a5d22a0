//! Writes the log to standard error, and limits the lines that strangers can cause.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::convert::Infallible;
use std::fmt;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use kenger_types::log::THROTTLED;
use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::field::Field;
use tracing::{Event, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;

use crate::settings::{LogConfig, LogFormat};

const SUMMARY_INTERVAL: Duration = Duration::from_secs(60);

/// Default levels of libraries, whose messages rarely help an operator. openraft warns ten times a second while a
/// member is down; the member itself logs this once.
const LIBRARY_LEVELS: &str = "openraft=error,sled=warn,hyper=warn";

/// Starts the log.
pub(crate) fn start(config: &LogConfig) -> Throttle {
    let throttle = Throttle::default();
    let logging = tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::new(format!("{LIBRARY_LEVELS},{}", config.filter)))
        .with_writer(io::stderr)
        // Otherwise a failed write is reported with `eprintln!`, which panics if standard error is closed.
        .log_internal_errors(false);
    match config.format {
        LogFormat::Text => {
            logging.with_ansi(io::stderr().is_terminal()).finish().with(throttle.clone()).init();
        }
        LogFormat::Json => logging.json().flatten_event(true).finish().with(throttle.clone()).init(),
    }
    throttle
}

/// Writes the first event in a minute of each line of code with the target [`THROTTLED`], and counts the others.
/// Clones share the counts.
#[derive(Debug, Clone, Default)]
pub(crate) struct Throttle(Arc<Mutex<HashMap<Identifier, Repeated>>>);

#[derive(Debug)]
struct Repeated {
    first_message: String,
    unwritten: u64,
}

impl Throttle {
    pub(crate) async fn summarize_regularly(&self) -> Infallible {
        loop {
            tokio::time::sleep(SUMMARY_INTERVAL).await;
            self.summarize();
        }
    }

    /// Logs the count of each repeated event. Its next occurrence is written again.
    pub(crate) fn summarize(&self) {
        let repeated = std::mem::take(&mut *self.0.lock());
        for Repeated { first_message, unwritten } in repeated.into_values() {
            if unwritten > 0 {
                tracing::warn!(count = unwritten, "repeated within a minute: {first_message}");
            }
        }
    }
}

impl<S: Subscriber> Layer<S> for Throttle {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if event.metadata().target() != THROTTLED {
            return true;
        }
        let mut repeated = self.0.lock();
        match repeated.entry(event.metadata().callsite()) {
            Entry::Occupied(mut entry) => {
                entry.get_mut().unwritten += 1;
                false
            }
            Entry::Vacant(entry) => {
                let mut first_message = String::new();
                event.record(&mut |field: &Field, value: &dyn fmt::Debug| {
                    if field.name() == "message" {
                        first_message = format!("{value:?}");
                    }
                });
                entry.insert(Repeated { first_message, unwritten: 0 });
                true
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn repeated_events_of_strangers_are_counted() {
        let (written, throttle) = (Written::default(), Throttle::default());
        let writer = written.clone();
        let logging = tracing_subscriber::fmt().with_writer(move || writer.clone()).with_ansi(false);
        tracing::subscriber::with_default(logging.finish().with(throttle.clone()), || {
            let knock = |n| tracing::warn!(target: THROTTLED, "knock {n}");
            (0..1_000).for_each(knock);
            (0..3).for_each(|n| tracing::warn!("other {n}"));
            throttle.summarize();
            throttle.summarize();
            knock(1_000);
        });
        let text = String::from_utf8(written.0.lock().clone()).unwrap();
        let messages: Vec<_> = text.lines().map(|line| line.split_once(": ").unwrap().1).collect();
        let expected = [
            "knock 0",
            "other 0",
            "other 1",
            "other 2",
            "repeated within a minute: knock 0 count=999",
            "knock 1000",
        ];
        assert_eq!(messages, expected);
    }
}
