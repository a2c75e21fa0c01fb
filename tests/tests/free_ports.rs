//! The ports that the harness calls free must be free, whatever other tests do meanwhile.

use std::{io::ErrorKind, net::TcpListener};

use mainstay_tests::{free_port, probe_port};

/// BSD and macOS let no two sockets share an address, even if only one listens.
#[cfg(target_os = "linux")]
#[test]
fn a_server_can_listen_while_a_starting_process_still_holds_the_probe_of_its_port() {
    let port = free_port();
    let _inherited = probe_port(port).expect("the port is free");
    TcpListener::bind(("127.0.0.1", port)).expect("the probe does not occupy the port");
}

#[test]
fn a_port_at_which_a_server_listens_is_not_free() {
    let port = free_port();
    let _server = TcpListener::bind(("127.0.0.1", port)).expect("the port is free");
    let error = probe_port(port).expect_err("the port is in use");
    assert_eq!(error.kind(), ErrorKind::AddrInUse);
}
