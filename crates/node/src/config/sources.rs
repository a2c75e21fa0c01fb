//! Reads options from flags and from environment variables.
//!
//! Variables and keys of the file are parsed as the flag of the same name, so that all three
//! sources accept the same values.

use std::{any::TypeId, error::Error as _, num::ParseIntError, path::PathBuf, sync::LazyLock};

use clap::{
    Arg, Args, Command, FromArgMatches as _,
    builder::{OsStringValueParser, TypedValueParser as _},
};

use super::{ConfigError, Options, options::security::PeerTlsFlags};
use crate::config::option_group::MergeOptions as _;

/// The prefix of all environment variables.
const ENVIRONMENT_PREFIX: &str = "MAINSTAY_";

/// The flags of all options, to be flattened into a command line.
#[derive(Debug, Args)]
pub struct OptionFlags {
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    peer: PeerTlsFlags,
}

impl From<OptionFlags> for Options {
    fn from(OptionFlags { mut options, peer }: OptionFlags) -> Self {
        options.security.peer = peer.into();
        options
    }
}

/// The parser for variables and keys. Unlike a command line it accepts an empty path, which
/// templates leave in a file for an option that is not used.
static PARSER: LazyLock<Command> = LazyLock::new(|| {
    OptionFlags::augment_args(Command::new("options").no_binary_name(true)).mut_args(|flag| {
        if flag.get_value_parser().type_id() == TypeId::of::<PathBuf>() {
            flag.value_parser(OsStringValueParser::new().map(PathBuf::from))
        } else {
            flag
        }
    })
});

impl Options {
    /// The flags of all options. The id of a flag is the option's name as written in the file.
    pub fn declared() -> impl Iterator<Item = &'static Arg> {
        PARSER.get_arguments()
    }

    /// Reads the options from environment variables: `MAINSTAY_` followed by the name in capitals;
    /// lists are separated by commas. An empty variable does not set its option. Other variables,
    /// also those for the flags of the client, are ignored.
    ///
    /// # Errors
    /// [`ConfigError::Environment`] for an invalid value.
    pub fn from_environment(
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ConfigError> {
        let mut options = Self::default();
        for (variable, value) in variables {
            let name = variable.strip_prefix(ENVIRONMENT_PREFIX).map(str::to_ascii_lowercase);
            let flag = name.and_then(|name| flag_of(&name));
            let Some(flag) = flag.filter(|_flag| !value.trim().is_empty()) else { continue };
            let parsed = parse(flag, &value);
            let value = mainstay_world::without_url_secrets(&value);
            let parsed = parsed.map_err(|why| ConfigError::Environment { variable, value, why })?;
            options = parsed.merge(options);
        }
        Ok(options)
    }
}

/// The flag of the option `name`.
pub(super) fn flag_of(name: &str) -> Option<&'static Arg> {
    Options::declared().find(|flag| flag.get_id() == name)
}

/// The options in which only that of `flag` is set, to `text`. The error says why it is invalid.
pub(super) fn parse(flag: &Arg, text: &str) -> Result<Options, String> {
    let argument = format!("--{}={}", flag.get_long().unwrap_or_default(), text.trim());
    let matches = PARSER.clone().try_get_matches_from([argument]);
    match matches.and_then(|matches| OptionFlags::from_arg_matches(&matches)) {
        Ok(flags) => {
            let mut options = Options::from(flags);
            options.trim();
            Ok(options)
        }
        Err(error) => Err(match error.source() {
            Some(cause) if cause.is::<ParseIntError>() => "it is a whole number".to_owned(),
            Some(cause) => cause.to_string(),
            None => error.kind().to_string(),
        }),
    }
}
