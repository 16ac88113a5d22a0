//! Learns about the system's name server what `getaddrinfo` does not tell. Each call blocks its thread.

use std::ffi::{CString, c_char, c_int, c_void};
use std::net::{IpAddr, Ipv4Addr};

use kenger_types::Host;
use nix::libc;

/// Docker's name server in each container. It knows the running containers, and forwards all other names.
pub(super) const DOCKER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11));
/// The C library ignores further servers; see resolv.conf(5).
const SERVERS_MAX: usize = 3;

/// The Internet class (RFC 1035, section 3.2.4).
const CLASS_IN: c_int = 1;
/// The values of `h_errno` for a name that does not exist, and for one without a record of the type.
const HOST_NOT_FOUND: c_int = 1;
const NO_DATA: c_int = 4;

type Search = unsafe extern "C" fn(*const c_char, c_int, c_int, *mut u8, c_int) -> c_int;
type ErrorLocation = unsafe extern "C" fn() -> *mut c_int;

/// The types of address records (RFC 1035, section 3.2.2, and RFC 3596, section 2.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordType {
    A = 1,
    Aaaa = 28,
}

impl RecordType {
    pub(super) fn of(ip: IpAddr) -> Self {
        if ip.is_ipv4() { Self::A } else { Self::Aaaa }
    }
}

/// Returns whether the name server states that a name has no such record, as opposed to failing or having one.
///
/// Returns true if the C library cannot ask it. `res_search` is found at run time, because glibc has it only since 2.34.
pub(super) fn denies(host: &Host, record: RecordType) -> bool {
    // SAFETY: the names are terminated, the types are those of resolver(3) and <netdb.h>, and a null pointer becomes `None`.
    let functions = unsafe {
        let search = libc::dlsym(libc::RTLD_DEFAULT, c"res_search".as_ptr());
        let error = libc::dlsym(libc::RTLD_DEFAULT, c"__h_errno_location".as_ptr());
        std::mem::transmute::<*mut c_void, Option<Search>>(search)
            .zip(std::mem::transmute::<*mut c_void, Option<ErrorLocation>>(error))
    };
    let (Some((search, error)), Ok(name)) = (functions, CString::new(host.as_str())) else { return true };

    // Words, because the C library reads the header in place.
    let mut response = [0_u32; 512];
    let capacity = size_of_val(&response) as c_int;
    // SAFETY: the name is terminated, and the buffer has this capacity. The resolver's state and `h_errno` belong to this thread.
    unsafe {
        search(name.as_ptr(), CLASS_IN, record as c_int, response.as_mut_ptr().cast(), capacity) < 0
            && matches!(*error(), HOST_NOT_FOUND | NO_DATA)
    }
}

/// Returns the servers that the C library asks.
pub(super) fn addresses() -> Vec<IpAddr> {
    parse(&String::from_utf8_lossy(&std::fs::read("/etc/resolv.conf").unwrap_or_default()))
}

fn parse(resolv_conf: &str) -> Vec<IpAddr> {
    let server =
        |line: &str| line.strip_prefix("nameserver")?.trim().split([' ', '\t', '%']).next()?.parse().ok();
    let servers: Vec<_> = resolv_conf.lines().filter_map(server).take(SERVERS_MAX).collect();
    if servers.is_empty() { vec![Ipv4Addr::LOCALHOST.into()] } else { servers }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_servers_are_those_that_the_c_library_asks() {
        let servers = |text| format!("{:?}", parse(text));
        assert_eq!(servers("# nameserver 192.0.2.1\nsearch lan\n"), "[127.0.0.1]");
        assert_eq!(
            servers("nameserver\t192.0.2.1 # office\nnameserver fe80::1%eth0"),
            "[192.0.2.1, fe80::1]"
        );
    }
}
