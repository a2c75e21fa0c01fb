//! A real S3 server for tests: the Python package moto, in a process of its own.

use std::{
    fs::File,
    io,
    path::Path,
    process::{Child, Command, Stdio},
};

use crate::{client::Client, free_ports::free_port, skip::find_program, wait::until};

/// A running server; it is killed when this is dropped.
#[derive(Debug)]
pub struct S3Server {
    process: Child,
    client: Client,
}

impl S3Server {
    /// Starts a server with an empty bucket. Its output goes to a file in `directory`.
    ///
    /// # Errors
    /// The reason to skip, if the server is not installed.
    ///
    /// # Panics
    /// If the server is installed and does not start.
    pub async fn start(directory: &Path, bucket: &str) -> Result<Self, String> {
        let program = find_program("MOTO_SERVER", "moto_server")?;
        let port = free_port();
        let client = Client::new(&format!("http://127.0.0.1:{port}"));
        let process = run(&program, port, directory).expect("the server starts");
        let server = Self { process, client };
        until("a bucket in the S3 server", async || {
            let created = server.client.request("PUT", &format!("/{bucket}")).send().await;
            let response = created.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(()) } else { Err(response.text()) }
        })
        .await;
        Ok(server)
    }

    /// The URL of its API.
    #[must_use]
    pub fn url(&self) -> &str {
        self.client.url()
    }
}

fn run(program: &Path, port: u16, directory: &Path) -> io::Result<Child> {
    let log = File::create(directory.join("s3.log"))?;
    Command::new(program)
        .args(["-H", "127.0.0.1", "-p", &port.to_string()])
        .stdin(Stdio::null())
        .stdout(log.try_clone()?)
        .stderr(log)
        .spawn()
}

impl Drop for S3Server {
    fn drop(&mut self) {
        // Fails only if it has ended already.
        let _ended = self.process.kill();
        let _status = self.process.wait();
    }
}
