//! The users that a node with `require_users` gives a cluster without authentication.

use std::path::Path;

use mainstay_kv::auth::{ROOT, Secret};

use crate::config::{ConfigError, user_file::read_name_and_password};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct FirstUsers {
    /// `None` if `root` logs in only by certificate.
    pub(crate) root_password: Option<Secret>,
    /// On a witness, the name and password with which the sites log in.
    pub(crate) sites: Option<(String, Secret)>,
}

impl FirstUsers {
    /// `None` unless users are required. `has_certificate_logins` says whether a client's certificate
    /// logs it in.
    pub(super) fn resolve(
        are_required: bool,
        has_certificate_logins: bool,
        join_user_file: Option<&Path>,
        sites_user_file: Option<&Path>,
    ) -> Result<Option<Self>, ConfigError> {
        let unusable = |option, why| Err(ConfigError::Unusable { option, why });
        if !are_required {
            return sites_user_file
                .map_or(Ok(None), |_file| unusable("sites_user_file", "it needs require_users"));
        }
        let root = read("join_user_file", join_user_file)?.filter(|(name, _password)| name == ROOT);
        if root.is_none() && !has_certificate_logins {
            let why = "root could not log in; let clients log in by certificate with cert_file, key_file \
                       and trusted_ca_file, or write root:PASSWORD into join_user_file";
            return unusable("require_users", why);
        }
        let sites = read("sites_user_file", sites_user_file)?;
        if sites.as_ref().is_some_and(|(name, _password)| name == ROOT) {
            return unusable("sites_user_file", "its user must not be root");
        }
        Ok(Some(Self { root_password: root.map(|(_name, password)| password), sites }))
    }
}

fn read(
    option: &'static str,
    file: Option<&Path>,
) -> Result<Option<(String, Secret)>, ConfigError> {
    let Some(path) = file else { return Ok(None) };
    match read_name_and_password(path) {
        Ok((name, password)) => Ok(Some((name, Secret::new(password.into())))),
        Err(why) => Err(ConfigError::File { option, path: path.to_owned(), why: why.to_string() }),
    }
}
