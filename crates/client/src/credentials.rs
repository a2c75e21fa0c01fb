//! The user that a client logs in as.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::HeaderValue;

/// A user name with its password, sent with every request.
///
/// A node checks the password once and remembers that it was right. So nothing has to be renewed,
/// and a change of leader or a restart costs no login. Without TLS the password can be read on the
/// network. The `Debug` form contains neither.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials(HeaderValue);

impl Credentials {
    /// The credentials of a user.
    ///
    /// # Panics
    /// Never: base64 is a valid header.
    #[must_use]
    pub fn new(name: &str, password: &str) -> Self {
        let text = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
        let mut value = HeaderValue::try_from(text).expect("base64 is a valid header");
        value.set_sensitive(true);
        Self(value)
    }

    /// The credentials in the header `Authorization` of another request, for forwarding.
    #[must_use]
    pub fn of_header(mut value: HeaderValue) -> Self {
        value.set_sensitive(true);
        Self(value)
    }

    /// The user name and the password, unless these credentials are a token.
    #[must_use]
    pub fn name_and_password(&self) -> Option<(String, String)> {
        let pair = STANDARD.decode(self.0.as_bytes().strip_prefix(b"Basic ")?).ok()?;
        let (name, password) = str::from_utf8(&pair).ok()?.split_once(':')?;
        Some((name.to_owned(), password.to_owned()))
    }

    /// The value of the header `Authorization`. It contains the password.
    #[must_use]
    pub const fn header(&self) -> &HeaderValue {
        &self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_sent_and_not_shown() {
        let credentials = Credentials::new("ann", "secret");
        assert_eq!(credentials.header(), "Basic YW5uOnNlY3JldA==");
        assert_eq!(credentials.name_and_password(), Some(("ann".to_owned(), "secret".to_owned())));
        for shown in [format!("{credentials:?}"), format!("{:?}", credentials.header())] {
            assert!(!shown.contains("YW5u"), "{shown}");
        }
    }
}
