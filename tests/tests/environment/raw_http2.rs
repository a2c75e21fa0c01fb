//! Sends a gRPC call as manually encoded HTTP/2 frames, because some clients send requests that no
//! available library can send.

use mainstay_tests::WAIT_TIMEOUT;
use tokio::{
    io::{self, AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};

/// Frame types (RFC 9113, section 6).
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

/// Flags of HEADERS and DATA frames.
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A unary call.
pub(crate) struct Call<'a> {
    /// The path: service and method, each after a slash.
    pub(crate) path: &'a str,
    /// The `:authority` of the request.
    pub(crate) authority: &'a str,
    /// The encoded request message.
    pub(crate) message: &'a [u8],
    /// Whether the message is compressed.
    pub(crate) gzip: bool,
}

impl Call<'_> {
    /// Sends the call to `address`. Returns the response message, or a description of the failure.
    pub(crate) async fn make(&self, address: &str) -> Result<Vec<u8>, String> {
        let responded = timeout(WAIT_TIMEOUT, self.exchange(address)).await;
        responded.expect("a call is answered in time").map_err(|error| error.to_string())?
    }

    async fn exchange(&self, address: &str) -> io::Result<Result<Vec<u8>, String>> {
        let mut stream = TcpStream::connect(address).await?;
        let mut message = vec![u8::from(self.gzip)];
        message.extend(u32::try_from(self.message.len()).expect("is short").to_be_bytes());
        message.extend(self.message);
        let mut sent = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
        sent.extend(frame(SETTINGS, 0, 0, &[]));
        sent.extend(frame(HEADERS, END_HEADERS, 1, &self.head()));
        sent.extend(frame(DATA, END_STREAM, 1, &message));
        stream.write_all(&sent).await?;
        loop {
            let mut head = [0; 9];
            stream.read_exact(&mut head).await?;
            let len = u32::from_be_bytes([0, head[0], head[1], head[2]]);
            let mut body = vec![0; usize::try_from(len).expect("fits")];
            stream.read_exact(&mut body).await?;
            let (kind, flags, of_call) = (head[3], head[4], head[8] == 1);
            match kind {
                // The message follows a prefix of five bytes with its length.
                DATA if body.len() >= 5 => return Ok(Ok(body.split_off(5))),
                DATA | HEADERS if of_call && flags & END_STREAM != 0 => {
                    return Ok(Err("a status without a message".to_owned()));
                }
                RST_STREAM if of_call => return Ok(Err(format!("the stream was reset: {body:?}"))),
                GOAWAY => return Ok(Err(format!("the connection was ended: {body:?}"))),
                _ => {}
            }
        }
    }

    /// Encodes the header fields in HPACK (RFC 7541), without indexing or compression.
    fn head(&self) -> Vec<u8> {
        // The static table provides `:method: POST` and `:scheme: http`, and the names of the other
        // pseudo-headers.
        let mut head = vec![0x83, 0x86];
        head.push(0x04);
        push_text(&mut head, self.path);
        head.push(0x01);
        push_text(&mut head, self.authority);
        let mut field = |name: &str, value: &str| {
            head.push(0x00);
            push_text(&mut head, name);
            push_text(&mut head, value);
        };
        field("content-type", "application/grpc");
        field("te", "trailers");
        if self.gzip {
            field("grpc-encoding", "gzip");
        }
        head
    }
}

fn push_text(head: &mut Vec<u8>, text: &str) {
    let len = u8::try_from(text.len()).ok().filter(|len| *len < 127);
    head.push(len.expect("a longer text has another form"));
    head.extend(text.as_bytes());
}

fn frame(kind: u8, flags: u8, stream: u32, body: &[u8]) -> Vec<u8> {
    let len = u32::try_from(body.len()).expect("is short").to_be_bytes();
    [&len[1..], &[kind, flags], &stream.to_be_bytes(), body].concat()
}
