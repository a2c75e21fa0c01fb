//! Files with one line `NAME:PASSWORD`, by which a node logs in to a cluster.

use std::path::Path;

use mainstay_client::Credentials;

use super::file::read_text;

/// Why the file with a user cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum UserFileError {
    #[error(transparent)]
    Read(#[from] std::io::Error),
    #[error("it is not one line NAME:PASSWORD")]
    Form,
}

/// Reads the file. The error does not contain the password.
pub(crate) fn read_user(path: &Path) -> Result<Credentials, UserFileError> {
    let (name, password) = read_name_and_password(path)?;
    Ok(Credentials::new(&name, &password))
}

pub(super) fn read_name_and_password(path: &Path) -> Result<(String, String), UserFileError> {
    let text = read_text(path)?;
    let (name, password) = parse(&text).ok_or(UserFileError::Form)?;
    Ok((name.to_owned(), password.to_owned()))
}

/// Blank lines, and blanks around the line, are not part of name and password.
fn parse(text: &str) -> Option<(&str, &str)> {
    let line = text.trim();
    let (name, password) = line.split_once(':').filter(|_parts| !line.contains(['\n', '\r']))?;
    (!name.is_empty() && !password.is_empty()).then_some((name, password))
}

#[cfg(test)]
mod tests {
    use proptest::{prelude::*, test_runner::RngSeed};

    use super::*;

    #[test]
    fn a_file_without_a_name_or_password_or_with_two_users_is_refused() {
        for text in ["", "root", "root:", ":a", "root:a\nann:b"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn blanks_and_line_ends_around_the_line_do_not_change_the_user(
            name in "[a-z]{1,8}",
            password in "[!-~]([ -~]{0,8}[!-~])?",
            (before, after) in ("[ \t\r\n]{0,4}", "[ \t\r\n]{0,6}"),
        ) {
            let text = format!("{before}{name}:{password}{after}");
            prop_assert_eq!(parse(&text), Some((name.as_str(), password.as_str())));
        }
    }
}
