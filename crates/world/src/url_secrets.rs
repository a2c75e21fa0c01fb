//! Removes secrets from text that was meant as a URL, so that an error message can quote it.

/// `text` with `***` in place of a user and password, and of a query, which may hold a token.
///
/// The text need not be a valid URL, and may be a list of them. A password can contain any
/// character, so everything up to the last `@` is removed. Other text, such as a path, is unchanged.
#[must_use]
pub fn without_url_secrets(text: &str) -> String {
    let first_colon = text.find(':').unwrap_or(text.len());
    let has_scheme = text[first_colon..].starts_with("://");
    let (scheme, rest) = text.split_at(if has_scheme { first_colon + "://".len() } else { 0 });
    let (user, address) = match rest.rsplit_once('@') {
        Some((user, address)) if has_scheme || user.contains(':') => ("***@", address),
        _ => ("", rest),
    };
    let is_url = first_colon < text.len();
    // If the query holds the last `@`, the supposed address is a part of the query.
    let is_in_query = rest[..rest.len() - address.len()].contains('?');
    match address.split_once('?') {
        _ if is_in_query => format!("{scheme}***"),
        Some((address, _query)) if is_url => format!("{scheme}{user}{address}?***"),
        _ => format!("{scheme}{user}{address}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn only_credentials_and_queries_are_removed() {
        for (text, wanted) in [
            ("http://ann:secret@host:2379/path", "http://***@host:2379/path"),
            ("https://token@host", "https://***@host"),
            ("ann:secret@host:2379", "***@host:2379"),
            ("http://host:1?token=secret", "http://host:1?***"),
            ("http://host:1?token=a@secret", "http://***"),
            ("n1=http://host:1,n2=http://ann:secret@other:1", "n1=http://***@other:1"),
            ("http://host:99999", "http://host:99999"),
            ("/var/lib/mainstay@1", "/var/lib/mainstay@1"),
            ("0 3 * * ?", "0 3 * * ?"),
        ] {
            assert_eq!(without_url_secrets(text), wanted);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn no_part_of_a_password_remains(password in "[X@:/?,é]{1,12}", scheme in "(http://)?") {
            let shown = without_url_secrets(&format!("{scheme}ann:X{password}@host:1"));
            prop_assert!(!shown.contains('X'), "{}", shown);
        }
    }
}
