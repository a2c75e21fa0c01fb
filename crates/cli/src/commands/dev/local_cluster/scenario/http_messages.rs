//! Recognises requests and responses in the bytes of one HTTP/1 or HTTP/2 connection.
//!
//! It reads no more than it needs to tell a request from a handshake, a ping or garbage.

/// What an HTTP/2 client sends first.
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The length of an HTTP/2 frame header, and the types of the frames that belong to a call.
const FRAME_HEADER_BYTES: usize = 9;
const DATA_FRAME: u8 = 0;
const HEADERS_FRAME: u8 = 1;

/// The number that stands for the HTTP/2 handshake. Requests are numbered from 1.
pub(super) const HANDSHAKE: u32 = 0;

/// Follows both directions of a connection.
#[derive(Debug)]
pub(super) enum HttpConnection {
    Http1 {
        /// The number of the newest request.
        newest: u32,
        is_answered: bool,
    },
    Http2 {
        /// The highest stream that the client has opened; `None` before its first bytes were passed in.
        newest: Option<u32>,
        from_client: Frames,
        /// `None` until the server has sent something.
        from_server: Option<Frames>,
    },
}

impl HttpConnection {
    /// `None` if a connection that starts with these bytes is not HTTP.
    pub(super) fn recognise(first_bytes: &[u8]) -> Option<Self> {
        if first_bytes.starts_with(b"PRI ") {
            let from_client = Frames { skipped: HTTP2_PREFACE.len(), header: Vec::new() };
            return Some(Self::Http2 { newest: None, from_client, from_server: None });
        }
        starts_a_request(first_bytes).then_some(Self::Http1 { newest: 0, is_answered: true })
    }

    /// Takes the client's next bytes, and returns the numbers of the requests that begin in them.
    pub(super) fn requests_in(&mut self, bytes: &[u8]) -> Vec<u32> {
        match self {
            Self::Http1 { newest, is_answered } if *is_answered && starts_a_request(bytes) => {
                (*newest, *is_answered) = (newest.saturating_add(1), false);
                vec![*newest]
            }
            Self::Http1 { .. } => Vec::new(),
            Self::Http2 { newest, from_client, .. } => {
                let mut requests = Vec::new();
                // Trailers and the data of an open stream are no new request.
                for stream in [HANDSHAKE].into_iter().chain(from_client.streams_in(bytes)) {
                    if Some(stream) > *newest {
                        *newest = Some(stream);
                        requests.push(stream);
                    }
                }
                requests
            }
        }
    }

    /// Takes the server's next bytes, and returns the numbers of the requests that they answer.
    pub(super) fn responses_in(&mut self, bytes: &[u8]) -> Vec<u32> {
        match self {
            Self::Http1 { newest, is_answered } => {
                *is_answered = true;
                vec![*newest]
            }
            Self::Http2 { from_server, .. } => {
                let handshake = from_server.is_none().then_some(HANDSHAKE);
                let streams = from_server.get_or_insert_default().streams_in(bytes);
                handshake.into_iter().chain(streams).collect()
            }
        }
    }
}

/// Whether the bytes begin as a request line does: with a method, followed by a space.
fn starts_a_request(bytes: &[u8]) -> bool {
    let letters = bytes.iter().take_while(|byte| byte.is_ascii_uppercase()).count();
    letters > 0 && bytes.get(letters).is_none_or(|next| *next == b' ')
}

/// Finds the frame headers in one direction of an HTTP/2 connection.
#[derive(Debug, Default)]
pub(super) struct Frames {
    /// How many bytes remain before the next header.
    skipped: usize,
    /// The part of that header that has arrived.
    header: Vec<u8>,
}

impl Frames {
    /// The streams of the HEADERS and DATA frames that begin in the next bytes.
    fn streams_in(&mut self, mut bytes: &[u8]) -> Vec<u32> {
        let mut streams = Vec::new();
        loop {
            let skipped = self.skipped.min(bytes.len());
            (self.skipped, bytes) = (self.skipped - skipped, &bytes[skipped..]);
            let missing = FRAME_HEADER_BYTES - self.header.len();
            let (header, rest) = bytes.split_at(missing.min(bytes.len()));
            self.header.extend(header);
            bytes = rest;
            let [high, middle, low, kind, _flags, stream @ ..] = &self.header[..] else {
                return streams;
            };
            let Ok(stream) = stream.try_into().map(u32::from_be_bytes) else { return streams };
            if [DATA_FRAME, HEADERS_FRAME].contains(kind) {
                streams.push(stream);
            }
            self.skipped = usize::from(*high) << 16 | usize::from(*middle) << 8 | usize::from(*low);
            self.header.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use mainstay_world::Rng;

    use super::*;

    const SETTINGS_FRAME: u8 = 4;
    const PING_FRAME: u8 = 6;

    fn frame(kind: u8, stream: u32, len: u16) -> Vec<u8> {
        let header = [&[0][..], &len.to_be_bytes(), &[kind, 0], &stream.to_be_bytes()].concat();
        [header, vec![HEADERS_FRAME; len.into()]].concat()
    }

    #[test]
    fn a_tls_handshake_on_a_plain_port_is_not_http() {
        assert!(HttpConnection::recognise(&[0x16, 0x03, 0x01, 0x02, 0x00]).is_none());
    }

    #[test]
    fn the_body_of_an_http1_request_is_no_new_request() {
        let mut connection =
            HttpConnection::recognise(b"PUT /v1/kv/a HTTP/1.1\r\n").expect("is HTTP");
        assert_eq!(connection.requests_in(b"PUT /v1/kv/a HTTP/1.1\r\n\r\n"), [1]);
        assert_eq!(connection.requests_in(b"GET /in/the/body"), [0; 0]);
        assert_eq!(connection.responses_in(b"HTTP/1.1 200 OK\r\n\r\n"), [1]);
        assert_eq!(connection.requests_in(b"GET /v1/kv/a HTTP/1.1\r\n\r\n"), [2]);
    }

    #[test]
    fn http2_settings_and_pings_are_no_requests_however_the_bytes_are_split() {
        let frames = [
            frame(SETTINGS_FRAME, 0, 18),
            frame(PING_FRAME, 0, 8),
            frame(HEADERS_FRAME, 1, 40),
            frame(DATA_FRAME, 1, 300),
            frame(HEADERS_FRAME, 3, 0),
            frame(HEADERS_FRAME, 1, 5),
        ];
        let (all, mut rng) = ([HTTP2_PREFACE, &frames.concat()].concat(), Rng::new(1));
        for _case in 0..200 {
            let mut connection = HttpConnection::recognise(&all).expect("is HTTP");
            let pieces = all.chunks(1 + rng.index(60));
            let requests: Vec<_> = pieces.flat_map(|piece| connection.requests_in(piece)).collect();
            assert_eq!(requests, [HANDSHAKE, 1, 3]);
            assert_eq!(connection.responses_in(&frames[..2].concat()), [HANDSHAKE]);
            assert_eq!(connection.responses_in(&frames[4]), [3]);
        }
    }

    #[test]
    fn random_bytes_cause_no_panic_and_no_more_requests_than_frames() {
        let mut rng = Rng::new(2);
        for _case in 0..500 {
            let mut connection = HttpConnection::recognise(HTTP2_PREFACE).expect("is HTTP");
            let bytes: Vec<u8> =
                (0..rng.index(200)).map(|_byte| *rng.pick(&[0, 0, 0, 1, 255])).collect();
            assert!(connection.requests_in(&bytes).len() <= 1 + bytes.len() / FRAME_HEADER_BYTES);
            assert!(connection.responses_in(&bytes).len() <= 1 + bytes.len() / FRAME_HEADER_BYTES);
        }
    }
}
