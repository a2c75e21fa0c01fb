//! A load generator that uses the public crate `etcd-client` as ordinary programs do.
//!
//! The clients of `mainstay bench --api etcd` share few connections and our generated code. Here
//! each client is a program of its own: one connection, one request at a time, and whatever gRPC's
//! Rust library sends and expects. `scripts/bench.sh vs-etcd` runs it for its section `clients`.
//! It prints one JSON object with the field names of `mainstay bench`.

mod arguments;
mod requests;
mod stats;
mod watches;

use std::process::ExitCode;

use arguments::{Arguments, Mode};
use etcd_client::{Client, Error};

#[expect(clippy::print_stdout, clippy::print_stderr, reason = "it prints its result")]
fn main() -> ExitCode {
    let arguments = match Arguments::parse(std::env::args().skip(1)) {
        Ok(arguments) => arguments,
        Err(why) => {
            eprintln!("{why}\n\n{}", arguments::USAGE);
            return ExitCode::from(2);
        }
    };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let measured = runtime.map_err(Error::from).and_then(|runtime| {
        runtime.block_on(async {
            match arguments.mode {
                Mode::Put | Mode::Get => requests::measure(&arguments).await,
                Mode::Watch => watches::measure(&arguments).await,
            }
        })
    });
    match measured {
        Ok(response) => {
            println!("{response}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// One client for each connection, spread over the nodes.
async fn connect(endpoints: &[String], count: usize) -> Result<Vec<Client>, Error> {
    let mut clients = Vec::with_capacity(count);
    for endpoint in endpoints.iter().cycle().take(count) {
        clients.push(Client::connect([endpoint], None).await?);
    }
    Ok(clients)
}

/// The key with this number, as `mainstay bench` writes it.
fn key(number: u64) -> String {
    format!("bench/{number:08}")
}
