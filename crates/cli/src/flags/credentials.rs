//! Names and passwords on the command line.
//!
//! A password can follow the name after a colon, as with etcdctl, but then other users of the
//! machine see it in the list of processes. Otherwise it is read from the terminal without echo, or
//! from standard input. No message contains one.

use std::{
    fmt,
    fs::File,
    io::{self, BufRead as _, BufReader, IsTerminal as _, Read as _},
    os::fd::AsFd as _,
    str::FromStr,
};

use anyhow::{Context as _, ensure};
use mainstay_client::Credentials;
use mainstay_world::decode_text;

use crate::exit::UsageError;

/// The most that is read of a line; nodes refuse far shorter passwords.
const LINE_BYTES_MAX: u64 = 64 * 1024;

/// A user with an optional password, written `NAME` or `NAME:PASSWORD`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct UserArgument {
    pub(crate) name: String,
    password: Option<String>,
}

/// Never fails, because clap would echo a refused value, which may contain the password.
impl FromStr for UserArgument {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, !> {
        Ok(match text.split_once(':') {
            Some((name, password)) => {
                Self { name: name.to_owned(), password: Some(password.to_owned()) }
            }
            None => Self { name: text.to_owned(), password: None },
        })
    }
}

impl UserArgument {
    /// The credentials; asks for the password if it was not given.
    pub(crate) fn credentials(&self) -> anyhow::Result<Credentials> {
        Ok(Credentials::new(&self.name, &self.password("Password of")?))
    }

    /// Whether a password follows the name, even an empty one.
    pub(crate) const fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// A password to set. An empty one is refused, because that is what an unset variable or a missing
    /// secret gives.
    pub(crate) fn new_password(&self) -> anyhow::Result<String> {
        let password = self.password("New password of")?;
        ensure!(
            !password.trim().is_empty(),
            UsageError(format!(
                "the input has no password for {:?}, so nothing was changed; type one, give it as \
                 a line of standard input, or write it after the colon",
                self.name
            ))
        );
        Ok(password)
    }

    /// The password; asks for it if it was not given.
    pub(crate) fn password(&self, question: &str) -> anyhow::Result<String> {
        match &self.password {
            Some(password) => Ok(password.clone()),
            None => ask(&format!("{question} {}: ", self.name)),
        }
    }
}

fn ask(question: &str) -> anyhow::Result<String> {
    if io::stdin().is_terminal() {
        return rpassword::prompt_password(question).context("read a password from the terminal");
    }
    let mut line = String::new();
    // Without a buffer, so that the program that `lock` runs gets the rest of the input.
    let input = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut input = BufReader::with_capacity(1, input).take(LINE_BYTES_MAX);
    input.read_line(&mut line).context("read a password in UTF-8 from standard input")?;
    Ok(decode_text(line.as_bytes())?.trim_end_matches(['\r', '\n']).to_owned())
}

impl fmt::Debug for UserArgument {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("UserArgument").field(&self.name).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_may_contain_colons_and_is_not_shown() {
        let Ok(user) = "ann:a:b".parse::<UserArgument>();
        assert_eq!((user.name.as_str(), user.password.as_deref()), ("ann", Some("a:b")));
        assert!(!format!("{user:?}").contains("a:b"));
        let Ok(user) = "ann".parse::<UserArgument>();
        assert_eq!(user.password, None);
    }
}
