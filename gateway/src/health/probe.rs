//! Makes one health check: connects, requests the health path and reads the status.

use std::io::{self, ErrorKind};
use std::time::Duration;

use kenger_types::HealthPath;
use kenger_types::policy::HostHeader;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::dial::{DialError, Dialer};
use crate::head::RequestHead;
use crate::routing::{CheckResult, DueCheck};

/// Maximum size of the interim responses and the final status line together.
const HEAD_BYTES_MAX: u64 = 64 << 10;
/// Most bytes of the rest that are read. Closing the connection earlier could cause errors in the service.
const REST_BYTES_MAX: u64 = 64 << 10;
/// Longest wait for the rest. It does not matter if the node leaves the connection open.
const REST_TIMEOUT: Duration = Duration::from_millis(100);

/// Checks a node. The timeout includes connecting and the response.
pub(crate) async fn probe(check: &DueCheck, dialer: &Dialer) -> CheckResult {
    let timeout = check.config.timeout;
    let until = Instant::now() + timeout;
    let mut stream = match check.endpoint.connect(dialer, timeout).await {
        Ok(stream) => stream,
        Err(DialError::Barred(ip, why)) => return CheckResult::Barred(ip, why),
        Err(error) => return CheckResult::no_connection(error.kind()),
    };
    let Some(path) = &check.path else { return CheckResult::Connected };
    match tokio::time::timeout_at(until, request_status(&mut stream, check, path)).await {
        Ok(Ok(status)) => {
            // Errors in the rest of the response do not matter.
            let mut rest = stream.take(REST_BYTES_MAX);
            let _ =
                tokio::time::timeout(REST_TIMEOUT, tokio::io::copy(&mut rest, &mut tokio::io::sink())).await;
            CheckResult::Status(status)
        }
        Ok(Err(error)) => CheckResult::NoResponse(error.kind()),
        Err(_) => CheckResult::NoResponse(ErrorKind::TimedOut),
    }
}

async fn request_status(stream: &mut TcpStream, check: &DueCheck, path: &HealthPath) -> io::Result<u16> {
    let host = check.config.host.as_ref().map_or(&*check.endpoint.authority, HostHeader::as_str);
    let head = request_head(path, host, "kenger-gateway");
    stream.write_all(&[head.as_bytes(), b"\r\n"].concat()).await?;
    final_status(stream).await
}

/// Returns the request of a health check or a synthetic check. `product` is the name in `User-Agent`.
pub(super) fn request_head(path: &HealthPath, host: &str, product: &str) -> RequestHead {
    let lines = format!(
        "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: {product}/{}\r\nAccept: */*\r\nConnection: close\r\n",
        env!("CARGO_PKG_VERSION"),
    );
    let mut head = RequestHead::default();
    head.push(lines.as_bytes());
    head
}

/// Returns the status of the final response, which any number of interim responses may precede (RFC 9110, section 15.2).
async fn final_status(stream: impl AsyncRead + Unpin) -> io::Result<u16> {
    let mut head = BufReader::new(stream.take(HEAD_BYTES_MAX));
    loop {
        match status(&read_line(&mut head).await?)? {
            // The check has not asked for an upgrade (RFC 9110, section 7.8).
            ..100 | 101 => return Err(ErrorKind::InvalidData.into()),
            100..200 => while !read_line(&mut head).await?.trim_ascii().is_empty() {},
            status => return Ok(status),
        }
    }
}

async fn read_line(head: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    head.read_until(b'\n', &mut line).await?;
    if line.ends_with(b"\n") { Ok(line) } else { Err(ErrorKind::UnexpectedEof.into()) }
}

/// Parses a status line. Its reason phrase may have any encoding (RFC 9112, section 4).
fn status(line: &[u8]) -> io::Result<u16> {
    let line = String::from_utf8_lossy(line);
    let mut words = line.trim_end().split(' ');
    let is_http = words.next().is_some_and(|version| version.starts_with("HTTP/1."));
    let status = words.next().filter(|word| word.len() == 3).and_then(|word| word.parse().ok());
    status.filter(|_| is_http).ok_or_else(|| ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_status_is_that_of_the_final_response() {
        let responses: [(&[u8], u16); 4] = [
            (b"HTTP/1.1 200 OK\r\nX: 500\r\n", 200),
            (b"HTTP/1.0 503\r\n", 503),
            (b"HTTP/1.1 100 Continue\n\nHTTP/1.1 200 \xb3\xc9\xb9\xa6\n", 200),
            (b"HTTP/1.1 102\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 500\r\n", 500),
        ];
        for (response, expected) in responses {
            for split in 0..response.len() {
                let (first, second) = response.split_at(split);
                assert_eq!(final_status(first.chain(second)).await.unwrap(), expected);
            }
        }
    }

    #[tokio::test]
    async fn a_response_without_a_final_status_fails_the_check() {
        let error = async |response: &str| final_status(response.as_bytes()).await.unwrap_err().kind();
        for line in
            ["SSH-2.0-200", "HTTP/1.1 2000 OK", "HTTP/1.1", "HTTP/2 200", "HTTP/1.1 101", "HTTP/1.1 099"]
        {
            assert_eq!(error(&format!("{line}\r\n")).await, ErrorKind::InvalidData, "{line:?}");
        }

        let too_long = "HTTP/1.1 102\r\n\r\n".repeat(5_000) + "HTTP/1.1 200\r\n";
        for response in ["HTTP/1.1 20", "HTTP/1.1 103\r\n\r\n", &too_long] {
            assert_eq!(error(response).await, ErrorKind::UnexpectedEof);
        }
    }
}
