//! Lease ids on the command line: decimal as this program prints them, or hexadecimal as `etcdctl`
//! does.
//!
//! The text alone decides which lease is meant, never which leases exist: decimal digits are always
//! a decimal number. The cluster is asked only to catch one of `etcdctl`'s ids that has no letter.

use std::str::FromStr;

use anyhow::ensure;
use mainstay_client::{CallError, Client, ErrorCode};

use crate::{
    exit::UsageError,
    output::{Output, error_report::note},
};

/// `etcdctl` pads its ids with zeros to this length. Shorter text with a letter is taken for a slip.
const ETCDCTL_DIGITS: usize = 16;

/// The id of a lease as it was typed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LeaseId {
    pub(crate) id: u64,
    /// The other lease that `etcdctl` would print with the same digits.
    hexadecimal: Option<u64>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a lease is a decimal number, 16 hexadecimal digits as etcdctl prints them, or hexadecimal \
     digits after 0x"
)]
pub(crate) struct LeaseIdError;

impl FromStr for LeaseId {
    type Err = LeaseIdError;

    fn from_str(text: &str) -> Result<Self, LeaseIdError> {
        let text = text.trim();
        let hex = |digits: &str| {
            u64::from_str_radix(digits, 16).ok().filter(|_id| !digits.starts_with('+'))
        };
        let hexadecimal = match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
            Some(digits) => hex(digits),
            None => hex(text).filter(|_id| text.len() == ETCDCTL_DIGITS),
        };
        let id = text.parse().ok().or(hexadecimal).ok_or(LeaseIdError)?;
        Ok(Self { id, hexadecimal: hexadecimal.filter(|other| *other != id) })
    }
}

impl LeaseId {
    /// The id to act on.
    ///
    /// If its digits name two living leases and have the leading zeros that only `etcdctl` prints,
    /// it is refused. If only the hexadecimal one lives, a note says how to name that.
    pub(crate) async fn checked(self, client: &Client, output: Output) -> anyhow::Result<u64> {
        let Self { id, hexadecimal: Some(other) } = self else { return Ok(self.id) };
        if !exists(other, client).await? {
            return Ok(id);
        }
        let (digits, hint) = (format!("{other:016x}"), "for the lease that etcdctl prints so");
        if exists(id, client).await? {
            ensure!(
                !digits.starts_with('0'),
                UsageError(format!(
                    "{digits} names two leases, so nothing was done: write {id} for the decimal \
                     id, or 0x{digits} {hint}"
                ))
            );
        } else {
            note(&format!("{digits} is read as a decimal id; write 0x{digits} {hint}"), output);
        }
        Ok(id)
    }
}

async fn exists(id: u64, client: &Client) -> Result<bool, CallError> {
    match client.lease(id).await {
        Ok(_lease) => Ok(true),
        Err(error) if error.has_code(ErrorCode::LeaseNotFound) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decimal_digits_are_decimal_and_other_ids_are_hexadecimal() {
        for (text, id, hexadecimal) in [
            ("77", 77, None),
            ("694d77aa9e38260f", 0x694d_77aa_9e38_260f, None),
            ("000000000000004D\r", 77, None),
            ("0x10", 16, None),
            ("0000000000000007", 7, None),
            ("0000000000000010", 10, Some(16)),
            ("1234567890123456", 1_234_567_890_123_456, Some(0x1234_5678_9012_3456)),
        ] {
            assert_eq!(text.parse(), Ok(LeaseId { id, hexadecimal }), "{text}");
        }
        for text in ["", "0x", "0x+1", "-1", "1d", "694d77aa9e38260", "18446744073709551616"] {
            assert_eq!(text.parse::<LeaseId>(), Err(LeaseIdError), "{text}");
        }
    }
}
