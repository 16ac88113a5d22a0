//! `cargo xtask bench service`: a small web service that closes connections as real services do. On SIGTERM it finishes its
//! requests and ends without deregistering.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};

use super::clock::{pause, wait_until};

/// Duration of a request, so that some are being processed at any time.
const WORK: Duration = Duration::from_millis(1);
const GRACE: Duration = Duration::from_secs(1);
/// Longest head of a request, in bytes.
const HEAD_MAX: u64 = 16 << 10;

static BUSY: AtomicUsize = AtomicUsize::new(0);
static IS_ENDING: AtomicBool = AtomicBool::new(false);

/// The rules by which the service closes connections.
#[derive(Debug, Clone, clap::Args)]
pub(crate) struct Options {
    #[arg(long, value_name = "ADDRESS:PORT")]
    listen: SocketAddr,
    /// Close each connection after this many answers, without announcing it.
    #[arg(long, value_name = "NUMBER")]
    requests: Option<u64>,
    /// Close connections that have been idle for this time.
    #[arg(long, value_name = "MILLISECONDS")]
    idle: Option<u64>,
}

/// Serves until SIGTERM.
pub(crate) fn run(options: &Options) -> ExitCode {
    let mut signals = SigSet::empty();
    signals.add(Signal::SIGTERM);
    // Threads inherit the mask, so the signal waits for this thread.
    let blocked = signals.thread_block().map_err(io::Error::from);
    let listener = match blocked.and_then(|()| TcpListener::bind(options.listen)) {
        Ok(listener) => listener,
        Err(error) => {
            eprintln!("error: {}: {error}", options.listen);
            return ExitCode::FAILURE;
        }
    };
    let options = options.clone();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let options = options.clone();
            std::thread::spawn(move || serve(&stream, &options));
        }
    });
    // Only SIGTERM ends this wait.
    let _ = signals.wait();
    IS_ENDING.store(true, Ordering::Relaxed);
    // Requests that take longer are broken off.
    let _ = wait_until("the answers are sent", GRACE, || BUSY.load(Ordering::Relaxed) == 0);
    ExitCode::SUCCESS
}

/// Serves one connection until client or service closes it.
fn serve(mut stream: &TcpStream, options: &Options) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(options.idle.map(Duration::from_millis))?;
    let mut reader = BufReader::new(stream);
    for answered in 1.. {
        let Some(head) = Head::read(&mut reader)? else { break };
        BUSY.fetch_add(1, Ordering::Relaxed);
        let answer = answer(&mut reader, &head).and_then(|text| stream.write_all(text.as_bytes()));
        BUSY.fetch_sub(1, Ordering::Relaxed);
        answer?;
        if head.is_last || options.requests == Some(answered) || IS_ENDING.load(Ordering::Relaxed) {
            break;
        }
    }
    Ok(())
}

fn answer(reader: &mut impl Read, head: &Head) -> io::Result<String> {
    io::copy(&mut reader.take(head.body_bytes), &mut io::sink())?;
    pause(WORK);
    let close = if head.is_last { "Connection: close\r\n" } else { "" };
    Ok(format!("HTTP/1.1 200 OK\r\nContent-Length: 6\r\n{close}\r\nhello\n"))
}

/// The parts of a request that the service needs.
#[derive(Debug, Default, PartialEq, Eq)]
struct Head {
    body_bytes: u64,
    /// The client asked to close the connection after the answer.
    is_last: bool,
}

impl Head {
    /// Reads a request. Returns `None` if the client has closed the connection.
    fn read(reader: &mut impl BufRead) -> io::Result<Option<Self>> {
        let (mut head, mut reader, mut line) = (Self::default(), reader.take(HEAD_MAX), String::new());
        for number in 0.. {
            line.clear();
            if reader.read_line(&mut line)? == 0 {
                return Ok(None);
            }
            let text = line.trim_end().to_ascii_lowercase();
            if text.is_empty() {
                break;
            }
            head.is_last |= (number == 0 && text.ends_with("http/1.0")) || text == "connection: close";
            if let Some(length) = text.strip_prefix("content-length:") {
                head.body_bytes = length.trim().parse().map_err(io::Error::other)?;
            }
        }
        Ok(Some(head))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_read_one_after_the_other() {
        let mut text = &b"POST / HTTP/1.1\r\nContent-Length: 3\r\n\r\nabcGET / HTTP/1.0\r\n\r\n"[..];
        assert_eq!(Head::read(&mut text).unwrap(), Some(Head { body_bytes: 3, is_last: false }));
        text = &text[3..];
        assert_eq!(Head::read(&mut text).unwrap(), Some(Head { body_bytes: 0, is_last: true }));
        assert_eq!(Head::read(&mut text).unwrap(), None);
    }
}
