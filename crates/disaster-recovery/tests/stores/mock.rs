//! As much of S3 as the archive uses, on loopback, with the deviations that real services have.

use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, BufReader, Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::Arc,
    thread::{self, JoinHandle},
};

use mainstay_disaster_recovery::store_url::{Environment, open};
use mainstay_world::ObjectStore;
use parking_lot::{Mutex, MutexGuard};
use reqwest::Url;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

pub(crate) const KEYS: [(&str, &str); 2] =
    [("AWS_ACCESS_KEY_ID", "hunter1"), ("AWS_SECRET_ACCESS_KEY", "hunter2")];

/// The status and the body.
pub(crate) type Response = (u16, String);

pub(crate) fn error(status: u16, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code><Token-0>hunter2</Token-0></Error>"))
}

pub(crate) fn environment(variables: &[(&str, &str)]) -> Environment {
    variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
}

/// Why `url` cannot be opened; checks that the message shows no secret.
pub(crate) fn refusal(url: &str, variables: &[(&str, &str)]) -> String {
    let Err(refusal) = open(url, &environment(variables)) else { panic!("opens: {variables:?}") };
    assert!(!refusal.to_string().contains("hunter"), "{refusal}");
    refusal.to_string()
}

#[derive(Debug)]
pub(crate) struct Request {
    pub(crate) method: String,
    pub(crate) url: Url,
    pub(crate) headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

/// Responds in place of the bucket, or returns `None`.
type Rule = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

#[derive(Default)]
pub(crate) struct State {
    /// By key, without the bucket.
    pub(crate) objects: BTreeMap<String, String>,
    pub(crate) requests: Vec<Request>,
    pub(crate) ignores_offset: bool,
    /// Changes the order of a listing's keys.
    pub(crate) reorder: Option<fn(&mut [&String])>,
    rule: Option<Rule>,
    is_stopped: bool,
}

/// A server, which is also an HTTP proxy for itself.
pub(crate) struct Mock {
    address: SocketAddr,
    pub(crate) endpoint: String,
    state: Arc<Mutex<State>>,
    server: Option<JoinHandle<()>>,
}

impl Mock {
    pub(crate) fn start() -> Self {
        Self::start_with(None)
    }

    pub(crate) fn start_with(tls: Option<Arc<ServerConfig>>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("is bound");
        let endpoint = format!("http{}://{address}", if tls.is_some() { "s" } else { "" });
        let state = Arc::new(Mutex::new(State::default()));
        let shared = Arc::clone(&state);
        let server = thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if shared.lock().is_stopped {
                    return;
                }
                // A client that refuses the certificate breaks the connection off.
                let _served = match &tls {
                    None => serve(stream, &shared),
                    Some(tls) => {
                        let session = ServerConnection::new(Arc::clone(tls)).expect("a session");
                        serve(StreamOwned::new(session, stream), &shared)
                    }
                };
            }
        });
        Self { address, endpoint, state, server: Some(server) }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(crate) fn rule(&self, rule: impl FnMut(&Request) -> Option<Response> + Send + 'static) {
        self.state().rule = Some(Box::new(rule));
    }

    pub(crate) fn url(&self) -> String {
        format!("s3://bkt/backup?endpoint={}", self.endpoint)
    }

    pub(crate) fn store(&self) -> Arc<dyn ObjectStore> {
        self.open(&self.url(), &KEYS)
    }

    /// Opens `url` with this server as the default endpoint, so that no request leaves the machine.
    pub(crate) fn open(&self, url: &str, variables: &[(&str, &str)]) -> Arc<dyn ObjectStore> {
        let variables = [&[("AWS_ENDPOINT_URL", self.endpoint.as_str())], variables].concat();
        open(url, &environment(&variables)).expect("it opens")
    }

    /// A header of the latest request.
    pub(crate) fn header(&self, name: &str) -> String {
        self.state().requests.last().expect("there was a request").headers[name].clone()
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        self.state.lock().is_stopped = true;
        if TcpStream::connect(self.address).is_ok() {
            let _ended = self.server.take().map(JoinHandle::join);
        }
    }
}

/// Serves one request, and closes the connection.
fn serve(stream: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    let lines = stream.by_ref().lines().map_while(Result::ok);
    let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
    let mut words = head.first().ok_or(io::ErrorKind::UnexpectedEof)?.split(' ');
    let (method, target) = (words.next().expect("a method"), words.next().expect("a target"));
    let headers: BTreeMap<_, _> = (head.iter().filter_map(|line| line.split_once(": ")))
        .map(|(name, value)| (name.to_lowercase(), value.to_owned()))
        .collect();
    let url = Url::parse(&format!("http://{}", headers["host"])).and_then(|url| url.join(target));
    let length = headers.get("content-length").map_or(0, |it| it.parse().expect("a number"));
    let mut body = vec![0; length];
    stream.read_exact(&mut body)?;
    let request = Request { method: method.to_owned(), url: url.expect("a URL"), headers, body };
    let (status, body) = state.lock().respond(request);
    let response = format!(
        "HTTP/1.1 {status} -\r\nConnection: close\r\nETag: \"1\"\r\nContent-Length: {}\r\n\
         Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\n\r\n{}",
        body.len(),
        if method == "HEAD" { "" } else { &body }
    );
    stream.get_mut().write_all(response.as_bytes())?;
    stream.get_mut().flush()
}

impl State {
    fn respond(&mut self, request: Request) -> Response {
        let ruled = self.rule.as_mut().and_then(|rule| rule(&request));
        let response = ruled.unwrap_or_else(|| self.execute(&request));
        self.requests.push(request);
        response
    }

    fn execute(&mut self, request: &Request) -> Response {
        let path = &request.url.path()[1..];
        let is_in_host = request.headers["host"].starts_with("bkt");
        let key = if is_in_host { path } else { path.split_once('/').unwrap_or_default().1 };
        if !is_in_host && !path.starts_with("bkt") {
            return error(404, "NoSuchBucket");
        }
        match (request.method.as_str(), self.objects.get(key)) {
            ("GET", _) if key.is_empty() => self.list(&request.url),
            ("GET" | "HEAD", Some(content)) => (200, content.clone()),
            ("GET" | "HEAD", None) => error(404, "NoSuchKey"),
            ("PUT", Some(_)) if request.headers.contains_key("if-none-match") => {
                error(412, "PreconditionFailed")
            }
            ("PUT", _) => {
                self.objects.insert(key.to_owned(), String::from_utf8_lossy(&request.body).into());
                (200, String::new())
            }
            ("DELETE", _) => {
                self.objects.remove(key);
                (204, String::new())
            }
            _bulk_delete => error(501, "NotImplemented"),
        }
    }

    fn list(&self, url: &Url) -> Response {
        let query: BTreeMap<_, _> = url.query_pairs().collect();
        let get = |name| query.get(name).map_or("", |value| value.as_ref());
        let after = if self.ignores_offset { "" } else { get("start-after") };
        let is_wanted = |key: &&String| key.starts_with(get("prefix")) && key.as_str() > after;
        let mut keys: Vec<_> = self.objects.keys().filter(is_wanted).collect();
        if let Some(reorder) = self.reorder {
            reorder(&mut keys);
        }
        let from = get("continuation-token").parse().unwrap_or(0);
        let mut rows = String::new();
        for key in keys.iter().skip(from).take(1000) {
            rows += &format!(
                "<Contents><Key>{key}</Key><Size>{}</Size>\
                 <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
                self.objects[*key].len()
            );
        }
        if keys.len() > from + 1000 {
            rows += &format!("<NextContinuationToken>{}</NextContinuationToken>", from + 1000);
        }
        (200, format!("<ListBucketResult>{rows}</ListBucketResult>"))
    }
}
