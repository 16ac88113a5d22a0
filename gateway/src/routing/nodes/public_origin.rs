//! The name under which clients reach a service. Synthetic checks need it if the service rejects other hosts.

use crate::head::RequestHead;

/// A DNS name with a port.
const HOST_BYTES_MAX: usize = 260;

#[derive(Debug)]
pub(crate) struct PublicOrigin {
    pub(crate) host: String,
    pub(crate) is_https: bool,
}

impl PublicOrigin {
    /// Returns `None` if the request names an IP address, as the health checks of load balancers do.
    pub(crate) fn of(head: &RequestHead) -> Option<Self> {
        let host = head.values("host").next()?;
        let is_name = !host.starts_with(b"[") && host.iter().any(u8::is_ascii_alphabetic);
        (is_name && host.len() <= HOST_BYTES_MAX).then(|| Self {
            host: String::from_utf8_lossy(host).into_owned(),
            is_https: head.values("x-forwarded-proto").any(|scheme| scheme == b"https"),
        })
    }
}
