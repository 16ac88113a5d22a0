//! Sends single HTTP requests, to prepare and observe a measurement. Other programs make the load.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value;

/// Longest answer, in bytes.
const ANSWER_MAX_BYTES: u64 = 256 << 20;
pub(super) const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Address and token of a server.
#[derive(Debug, Clone)]
pub(super) struct Server {
    pub(super) address: SocketAddr,
    pub(super) token: Option<String>,
}

/// A complete response.
pub(super) struct Answer {
    pub(super) status: u16,
    pub(super) body: String,
}

impl Answer {
    /// Returns the body as JSON, or null if it is not JSON.
    pub(super) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or(Value::Null)
    }
}

pub(super) fn body_text(body: &Value) -> String {
    if body.is_null() { String::new() } else { body.to_string() }
}

impl Server {
    pub(super) fn get(&self, path: &str, limit: Duration) -> io::Result<Answer> {
        self.exchange("GET", path, "", limit)
    }

    /// Returns the sum of all Prometheus samples whose name and labels begin with `series`.
    pub(super) fn metric(&self, series: &str, limit: Duration) -> Result<f64, String> {
        let text = self.get("/metrics", limit).map_err(|error| format!("/metrics: {error}"))?.body;
        let samples = text.lines().filter(|line| line.starts_with(series));
        let values = samples.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
        values.reduce(|sum, value| sum + value).ok_or_else(|| format!("/metrics has no {series}"))
    }

    pub(super) fn post(&self, path: &str, body: &Value, limit: Duration) -> io::Result<Answer> {
        self.exchange("POST", path, &body.to_string(), limit)
    }

    /// Fails unless the status is 200. Null stands for no body.
    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> Result<Answer, String> {
        match self.exchange(method, path, &body_text(body), CALL_TIMEOUT) {
            Ok(response) if response.status == 200 => Ok(response),
            Ok(response) => Err(format!("{path}: {} {}", response.status, response.body)),
            Err(error) => Err(format!("{path}: {error}")),
        }
    }

    /// Sends a request. Uses HTTP/1.0 and a new connection, so that the answer ends with the connection.
    pub(super) fn open(
        &self,
        method: &str,
        path: &str,
        body: &str,
        limit: Duration,
    ) -> io::Result<TcpStream> {
        let mut stream = TcpStream::connect_timeout(&self.address, limit)?;
        stream.set_read_timeout(Some(limit))?;
        stream.set_nodelay(true)?;
        let authorization = self
            .token
            .as_ref()
            .map_or_else(String::new, |token| format!("Authorization: Bearer {token}\r\n"));
        let (host, length) = (self.address, body.len());
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {host}\r\n{authorization}Content-Type: application/json\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes())?;
        Ok(stream)
    }

    fn exchange(&self, method: &str, path: &str, body: &str, limit: Duration) -> io::Result<Answer> {
        let stream = self.open(method, path, body, limit)?;
        let mut text = String::new();
        stream.take(ANSWER_MAX_BYTES).read_to_string(&mut text)?;
        let malformed = || io::Error::from(io::ErrorKind::InvalidData);
        let (head, body) = text.split_once("\r\n\r\n").ok_or_else(malformed)?;
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(malformed)?;
        Ok(Answer { status, body: body.to_owned() })
    }
}
