//! The head of a request, as bytes that a node can read.

use std::io::Write;
use std::net::IpAddr;
use std::ops::Range;

/// The header with the address of the client, in requests to nodes.
pub(crate) const X_REAL_IP: &str = "x-real-ip";

/// Appends a header line.
pub(crate) fn push_line(head: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    for part in [name, b": ", value, b"\r\n"] {
        head.extend_from_slice(part);
    }
}

/// Appends an address as text. IPv4, the common case, avoids the cost of `fmt`.
pub(crate) fn push_address(text: &mut Vec<u8>, address: IpAddr) {
    let IpAddr::V4(address) = address else {
        // Writing to a `Vec` cannot fail.
        let _ = write!(text, "{address}");
        return;
    };
    for octet in address.octets() {
        text.extend_from_slice(itoa::Buffer::new().format(octet).as_bytes());
        text.push(b'.');
    }
    text.pop();
}

/// Returns the names and values of the header lines in a request or response head that the gateway has written.
pub(crate) fn fields(head: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    lines(head).filter_map(|line| field(&head[line]))
}

/// Returns the values of all header lines with this name in such a head.
pub(crate) fn values<'a>(head: &'a [u8], name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    lines(head).filter_map(move |line| value(&head[line], name))
}

/// Removes header lines by name from such a head.
pub(crate) fn remove_fields(head: &mut Vec<u8>, is_removed: impl Fn(&[u8]) -> bool) {
    let line_end = |bytes: &[u8], start: usize| Some(start + memchr::memchr(b'\n', &bytes[start..])? + 1);

    // Each remaining line moves once, however many lines are removed.
    let mut start = line_end(head, 0).unwrap_or(0);
    let mut kept_bytes = start;
    while let Some(end) = line_end(head, start) {
        if !field(&head[start..end]).is_some_and(|(name, _)| is_removed(name)) {
            head.copy_within(start..end, kept_bytes);
            kept_bytes += end - start;
        }
        start = end;
    }
    head.truncate(kept_bytes);
}

/// The request line and the header lines of a request, without the empty line at the end. Each header line is
/// `NAME: VALUE\r\n`. Names and values have been checked.
#[derive(Debug, Default)]
pub(crate) struct RequestHead(Vec<u8>);

impl RequestHead {
    /// Returns an empty head that uses the memory of `buffer`.
    pub(crate) fn new(mut buffer: Vec<u8>) -> Self {
        buffer.clear();
        Self(buffer)
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the method, and the path with the query.
    pub(crate) fn method_and_target(&self) -> (&[u8], &[u8]) {
        let mut spaces = memchr::memchr_iter(b' ', &self.0);
        match (spaces.next(), spaces.next()) {
            (Some(first), Some(second)) => (&self.0[..first], &self.0[first + 1..second]),
            _ => (&[], &[]),
        }
    }

    /// Returns whether the method is safe (RFC 9110, section 9.2.1), and opens no tunnel that could carry writes.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self.method_and_target().0, b"GET" | b"HEAD" | b"OPTIONS")
            && self.values("upgrade").next().is_none()
    }

    pub(crate) fn into_buffer(self) -> Vec<u8> {
        self.0
    }

    pub(crate) fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes);
    }

    /// Appends bytes: the request line, or whole header lines.
    pub(crate) fn push(&mut self, lines: &[u8]) {
        self.0.extend_from_slice(lines);
    }

    /// Appends a header line.
    pub(crate) fn push_line(&mut self, name: &[u8], value: &[u8]) {
        push_line(&mut self.0, name, value);
    }

    /// Appends a header line whose value is an address.
    pub(crate) fn push_address(&mut self, name: &str, address: IpAddr) {
        self.push(name.as_bytes());
        self.push(b": ");
        push_address(&mut self.0, address);
        self.push(b"\r\n");
    }

    /// Returns the values of all header lines with this name, which must be in lower case.
    pub(crate) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        values(&self.0, name)
    }

    /// Returns each cookie as `NAME=VALUE`.
    pub(crate) fn cookies(&self) -> impl Iterator<Item = &[u8]> {
        self.values("cookie").flat_map(|line| line.split(|byte| *byte == b';')).map(<[u8]>::trim_ascii)
    }

    /// Replaces all header lines with this name, which must be in lower case, by a single one.
    pub(crate) fn replace(&mut self, name: &str, new: &[u8]) {
        self.remove(&[name]);
        self.push_line(name.as_bytes(), new);
    }

    /// Removes all header lines with these names.
    pub(crate) fn remove(&mut self, names: &[&str]) {
        self.remove_if(|other| names.iter().any(|name| other.eq_ignore_ascii_case(name.as_bytes())));
    }

    pub(crate) fn remove_if(&mut self, is_removed: impl Fn(&[u8]) -> bool) {
        remove_fields(&mut self.0, is_removed);
    }
}

/// Returns the positions of the header lines.
fn lines(head: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut ends = memchr::memchr_iter(b'\n', head).map(|end| end + 1);
    let first = ends.next().unwrap_or(0);
    ends.scan(first, |begin, end| Some(std::mem::replace(begin, end)..end))
}

/// Splits a header line into name and value.
fn field(line: &[u8]) -> Option<(&[u8], &[u8])> {
    // Names are too short for `memchr` to pay off.
    let (name, rest) = line.split_at(line.iter().position(|byte| *byte == b':')?);
    Some((name, rest.strip_prefix(b": ")?.strip_suffix(b"\r\n")?))
}

/// Returns the value of a header line if it has this name.
fn value<'a>(line: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let (start, rest) = line.split_at_checked(name.len())?;
    let value = rest.strip_prefix(b": ")?.strip_suffix(b"\r\n")?;
    start.eq_ignore_ascii_case(name.as_bytes()).then_some(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_found_by_name_and_replaced() {
        let mut head = RequestHead::new(b"old".to_vec());
        head.push(b"GET /a: b HTTP/1.1\r\nHost: a\r\nX-A: 1\r\nx-ab: 2\r\nx-a: \r\n");
        assert_eq!(head.values("x-a").collect::<Vec<_>>(), [&b"1"[..], b""]);
        assert_eq!(head.values("get /a").count(), 0, "the request line is no header");
        head.replace("x-a", b"3");
        head.replace("new", b"4");
        assert_eq!(head.as_bytes(), b"GET /a: b HTTP/1.1\r\nHost: a\r\nx-ab: 2\r\nx-a: 3\r\nnew: 4\r\n");
    }
}
