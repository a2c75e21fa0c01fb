//! Finds free ports on the loopback address.
//!
//! The range lies below the ephemeral ports of the system, so that the port of a killed node is
//! still free at its restart, and above the fixed ports of the stored clusters of released
//! versions.

use std::{
    io,
    net::Ipv4Addr,
    sync::{
        LazyLock,
        atomic::{AtomicU32, Ordering},
    },
    time::{SystemTime, UNIX_EPOCH},
};

use tokio::net::TcpSocket;

const FIRST: u32 = 25_500;
const COUNT: u32 = 6_500;

static NEXT: AtomicU32 = AtomicU32::new(0);

/// A free port that other tests in this process will not get soon.
///
/// # Panics
/// If there is none.
#[must_use]
pub fn free_port() -> u16 {
    free_port_range(1, 0)
}

/// The first of `count` free ports with a distance of `step` between them; those in between are
/// free, too.
///
/// # Panics
/// If there are none.
#[must_use]
pub fn free_port_range(count: u16, step: u16) -> u16 {
    let len = count * step.max(1);
    for _try in 0..1_000 {
        let at = NEXT.fetch_add(len.into(), Ordering::Relaxed).wrapping_add(*START);
        // The same modulus for every length, or stretches would overlap after the first round.
        let first = FIRST + at % COUNT;
        let first = u16::try_from(first).expect("the range ends below 32768");
        if (first..first + len).all(|port| probe_port(port).is_ok()) {
            return first;
        }
    }
    panic!("no {count} free ports from {FIRST} on")
}

/// Checks that a server could listen at `port`, and returns the socket of the check.
///
/// The socket is bound but does not listen, so it keeps no server from the port. Closing a listener
/// would not free the port at once: a process that another test is starting holds copies of all
/// sockets from its `fork` to its `exec`.
///
/// # Errors
/// If the port is in use.
pub fn probe_port(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())?;
    Ok(socket)
}

/// A random offset for each test process, so that two processes rarely try the same ports.
static START: LazyLock<u32> = LazyLock::new(|| {
    let nanoseconds =
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.subsec_nanos());
    (nanoseconds ^ std::process::id().wrapping_mul(2_654_435_761)) % COUNT
});
