//! Reports the state of the node to systemd, with the protocol of `sd_notify(3)`.
//!
//! A unit with `Type=notify` counts as started when the node has read its log and serves requests.
//! It does not wait for a leader, because the other nodes of a new cluster may be started only after
//! this unit. Without `NOTIFY_SOCKET` in the environment, nothing is sent.

use std::{env, ffi::OsStr, io, os::unix::net::UnixDatagram};

use tracing::debug;

/// The variable with the address of the socket.
const SOCKET: &str = "NOTIFY_SOCKET";

/// The state that is reported to the supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SystemdState {
    /// The node reads its files, or converts etcd's. That may take longer than the 90 s which etcd's
    /// unit gives a start, and would begin anew after each timeout.
    Starting,
    /// The node waits for the other members of etcd's cluster, which may be swapped much later.
    Converting,
    /// The node serves requests.
    Ready,
    /// The node was told to stop, and finishes running requests.
    Stopping,
}

impl SystemdState {
    const fn message(self) -> &'static str {
        match self {
            // A day.
            Self::Starting => "EXTEND_TIMEOUT_USEC=86400000000\nSTATUS=reads its data directory",
            Self::Converting => "READY=1\nSTATUS=waits until all members of etcd run Mainstay",
            Self::Ready => "READY=1\nSTATUS=serves requests",
            Self::Stopping => "STOPPING=1\nSTATUS=finishes running requests",
        }
    }
}

/// Notifies the supervisor, if there is one. An error is only logged: the node works without it.
pub(crate) fn notify(state: SystemdState) {
    let Some(address) = env::var_os(SOCKET) else { return };
    if let Err(error) = send(&address, state.message()) {
        debug!(%error, "systemd at {address:?} was not told how the node is");
    }
}

fn send(address: &OsStr, message: &str) -> io::Result<()> {
    let socket = UnixDatagram::unbound()?;
    // A full socket must not block the node.
    socket.set_nonblocking(true)?;
    #[cfg(target_os = "linux")]
    if let Some(name) = address.as_encoded_bytes().strip_prefix(b"@") {
        use std::os::{linux::net::SocketAddrExt as _, unix::net::SocketAddr};
        return socket
            .send_to_addr(message.as_bytes(), &SocketAddr::from_abstract_name(name)?)
            .map(|_sent| ());
    }
    socket.send_to(message.as_bytes(), address).map(|_sent| ())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn received(socket: &UnixDatagram) -> String {
        let mut bytes = [0; 256];
        let length = socket.recv(&mut bytes).expect("a message came");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    #[test]
    fn systemd_is_notified_at_a_path_and_at_an_abstract_name() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let path = directory.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("binds");
        send(path.as_os_str(), SystemdState::Ready.message()).expect("is sent");
        assert!(received(&socket).starts_with("READY=1\n"));
        #[cfg(target_os = "linux")]
        {
            use std::os::{linux::net::SocketAddrExt as _, unix::net::SocketAddr};
            let name = format!("mainstay-test-{}", std::process::id());
            let address = SocketAddr::from_abstract_name(&name).expect("is a name");
            let socket = UnixDatagram::bind_addr(&address).expect("binds");
            send(OsStr::new(&format!("@{name}")), SystemdState::Stopping.message())
                .expect("is sent");
            assert!(received(&socket).starts_with("STOPPING=1\n"));
        }
        assert!(send(directory.path().join("nobody").as_os_str(), "").is_err());
    }
}
