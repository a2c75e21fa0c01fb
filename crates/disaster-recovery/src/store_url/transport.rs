//! The HTTP client below `object_store`: deadlines, proxy, trusted certificates and redirects.

use std::{path::Path, time::Duration};

use futures_util::StreamExt as _;
use http::StatusCode;
use mainstay_world::BoxFuture;
use object_store::{
    Certificate, ClientConfigKey, ClientOptions,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpService, ReqwestConnector,
    },
};

use crate::store_url::{
    cloud_setup::read_text, environment::Environment, error_mapping::ErrorResponse,
    setup_error::SetupError,
};

/// The longest a connection may take to be established.
const CONNECT_DEADLINE: Duration = Duration::from_secs(5);

/// The longest a response may take. Callers have deadlines of their own, which are shorter.
const RESPONSE_DEADLINE: Duration = Duration::from_secs(60);

/// The bytes of a redirect's body after which no more are read.
const REDIRECT_BYTES_MAX: usize = 4096;

/// The client's variables, after the prefix of the service. Those about deadlines and about
/// skipping the check of certificates are deliberately not read.
const VARIABLES: [(&str, ClientConfigKey); 4] = [
    ("ALLOW_HTTP", ClientConfigKey::AllowHttp),
    ("PROXY_URL", ClientConfigKey::ProxyUrl),
    ("PROXY_CA_CERTIFICATE", ClientConfigKey::ProxyCaCertificate),
    ("PROXY_EXCLUDES", ClientConfigKey::ProxyExcludes),
];

/// Makes the HTTP clients for one bucket and for the service that issues its credentials.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HttpTransport {
    /// Whether the bucket is reached without TLS.
    is_plain: bool,
}

impl HttpTransport {
    /// `endpoint` is `None` for the service's own.
    pub(crate) fn new(endpoint: Option<&str>) -> Self {
        Self { is_plain: endpoint.is_some_and(|endpoint| endpoint.starts_with("http://")) }
    }

    /// The options that the variables beginning with `prefix` give.
    pub(crate) fn options(
        self,
        environment: &Environment,
        prefix: &str,
    ) -> Result<ClientOptions, SetupError> {
        let mut options = ClientOptions::new()
            .with_connect_timeout(CONNECT_DEADLINE)
            .with_timeout(RESPONSE_DEADLINE);
        for (name, key) in VARIABLES {
            let Some(value) = environment.get(&format!("{prefix}{name}")) else { continue };
            if key == ClientConfigKey::ProxyUrl && reqwest::Proxy::all(value).is_err() {
                let fault = "is not a URL; write http://HOST:PORT";
                return Err(SetupError::invalid(format!("{prefix}{name}"), fault));
            }
            options = options.with_config(key, value);
        }
        if self.is_plain {
            options = options.with_allow_http(true);
        }
        let bundle = format!("{prefix}CA_BUNDLE");
        let Some(path) = environment.get(&bundle) else { return Ok(options) };
        let text = read_text(Path::new(path))
            .map_err(|error| SetupError::Unreadable { name: bundle.clone(), error })?;
        let authorities = Certificate::from_pem_bundle(text.as_bytes()).unwrap_or_default();
        if authorities.is_empty() {
            return Err(SetupError::NoCertificate { name: bundle, path: path.to_owned() });
        }
        Ok(authorities.into_iter().fold(options, ClientOptions::with_root_certificate))
    }
}

impl HttpConnector for HttpTransport {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let connector = ReqwestConnector::default();
        let client = connector.connect(options).or_else(|_failed| {
            // If this succeeds, the machine's trust store was the cause.
            let client = connector.connect(&options.clone().with_no_system_certificates(true))?;
            if self.is_plain {
                return Ok(client);
            }
            let why = "this machine trusts no certificate authority: install the package \
                       ca-certificates, or set SSL_CERT_FILE to a file of certificates";
            Err(object_store::Error::Generic { store: "TLS", source: why.into() })
        })?;
        Ok(HttpClient::new(RedirectToErrorService(client)))
    }
}

/// Turns a redirect that was not followed into an error with its status, code and region, which
/// `object_store` would discard. S3 responds so to a request in the wrong region.
#[derive(Debug)]
struct RedirectToErrorService(HttpClient);

impl HttpService for RedirectToErrorService {
    fn call<'life, 'call>(
        &'life self,
        request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'life: 'call,
        Self: 'call,
    {
        Box::pin(async move {
            let response = self.0.execute(request).await?;
            let status = response.status();
            if !status.is_redirection() || status == StatusCode::NOT_MODIFIED {
                return Ok(response);
            }
            let (head, body) = response.into_parts();
            let (mut chunks, mut body) = (body.bytes_stream(), Vec::new());
            while body.len() < REDIRECT_BYTES_MAX
                && let Some(Ok(chunk)) = chunks.next().await
            {
                body.extend_from_slice(&chunk);
            }
            let region = head.headers.get("x-amz-bucket-region").and_then(|it| it.to_str().ok());
            let body = String::from_utf8_lossy(&body);
            let redirect = ErrorResponse::new(status.as_u16(), &body, region);
            Err(HttpError::new(HttpErrorKind::Unknown, redirect))
        })
    }
}
