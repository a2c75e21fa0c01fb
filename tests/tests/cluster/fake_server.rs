//! A server on loopback whose responses a test chooses.

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

/// A server that accepts connections and responds to each request with the result of `response`.
pub(crate) struct FakeServer {
    pub(crate) url: String,
    pub(crate) serving: JoinHandle<()>,
}

impl FakeServer {
    pub(crate) async fn responding_with(
        response: impl Fn(&str) -> Vec<u8> + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("the system has a port");
        let url = format!("http://{}", listener.local_addr().expect("it is bound"));
        let serving = tokio::spawn(async move {
            while let Ok((mut stream, _from)) = listener.accept().await {
                let request = request(&mut stream).await;
                // The client may have closed the connection.
                let _printed = stream.write_all(&response(&request)).await;
            }
        });
        Self { url, serving }
    }
}

impl Drop for FakeServer {
    fn drop(&mut self) {
        self.serving.abort();
    }
}

/// The beginning of a request, as received by the first read.
pub(crate) async fn request(stream: &mut TcpStream) -> String {
    let mut bytes = vec![0; 4096];
    let read = stream.read(&mut bytes).await.unwrap_or(0);
    String::from_utf8_lossy(&bytes[..read]).into_owned()
}

pub(crate) fn http(status: &str, body: &str) -> Vec<u8> {
    let len = body.len();
    format!("HTTP/1.1 {status}\r\ncontent-length: {len}\r\nconnection: close\r\n\r\n{body}")
        .into_bytes()
}
