//! Formats calls and their outcomes for people.

use std::fmt;

use super::{Call, Consistency, LockHold, Operation, Outcome, Response, Staleness, WriteIdentity};

impl fmt::Display for Operation {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { client, node, invoked_us, returned_us, call, outcome } = self;
        write!(
            formatter,
            "client {client}'s {call} on node {node} [{}, ",
            SecondsDisplay(*invoked_us)
        )?;
        match returned_us {
            Some(returned_us) => write!(formatter, "{}], {outcome}", SecondsDisplay(*returned_us)),
            None => write!(formatter, "...], {outcome}"),
        }
    }
}

impl fmt::Display for LockHold {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [asked, from, until] = [self.asked_us, self.from_us, self.until_us].map(SecondsDisplay);
        write!(
            formatter,
            "client {} asked for the lock {} at {asked}, and held it [{from}, {until}] with the key {}",
            self.client,
            EscapedBytes(&self.name),
            EscapedBytes(&self.key)
        )?;
        self.token.iter().try_for_each(|token| write!(formatter, ", token {token}"))?;
        let mut writes = self.guarded_writes.iter();
        writes.try_for_each(|revision| write!(formatter, ", wrote revision {revision}"))?;
        let mut denied = self.denied_us.map(SecondsDisplay).into_iter();
        denied.try_for_each(|at| write!(formatter, ", was denied a write at {at}"))
    }
}

impl fmt::Display for Call {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Put { key, value, lease, .. } => {
                write!(formatter, "put {}={}", EscapedBytes(key), EscapedBytes(value))?;
                show_lease(formatter, *lease)?;
            }
            Self::Get { key, consistency: Consistency::Linearizable } => {
                write!(formatter, "get {}", EscapedBytes(key))?;
            }
            Self::Get { key, consistency: Consistency::Stale } => {
                write!(formatter, "stale get {}", EscapedBytes(key))?;
            }
            Self::Get { key, consistency: Consistency::Past(revision) } => {
                write!(formatter, "get {} of revision {revision}", EscapedBytes(key))?;
            }
            Self::Delete { key, .. } => write!(formatter, "delete {}", EscapedBytes(key))?,
            Self::CompareAndSet { key, expected, value, lease, .. } => {
                write!(
                    formatter,
                    "if {} is {expected} put {}",
                    EscapedBytes(key),
                    EscapedBytes(value)
                )?;
                show_lease(formatter, *lease)?;
            }
            Self::LeaseGrant { ttl_ms } => write!(formatter, "grant of a lease of {ttl_ms} ms")?,
            Self::LeaseKeepAlive { lease } => write!(formatter, "keep-alive of lease {lease}")?,
            Self::LeaseRevoke { lease } => write!(formatter, "revocation of lease {lease}")?,
            Self::LeaseTimeToLive { lease } => write!(formatter, "question after lease {lease}")?,
            Self::Compact { revision } => write!(formatter, "compaction to revision {revision}")?,
        }
        match self.origin() {
            WriteIdentity::Unnumbered => Ok(()),
            WriteIdentity::Key(key) => write!(formatter, " (key {})", EscapedBytes(key)),
            WriteIdentity::Session { session, number } => {
                write!(formatter, " (write {number} of session {session})")
            }
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (revision, repeated, response) = match self {
            Self::Refused { code } => return write!(formatter, "refused as {code}"),
            Self::Unknown => return formatter.write_str("outcome unknown"),
            Self::Ok { revision, repeated, response } => (revision, repeated, response),
        };
        match response {
            Response::Put { created: true } => formatter.write_str("created")?,
            Response::Put { created: false } => formatter.write_str("overwritten")?,
            Response::Got { found: None, .. } => formatter.write_str("nothing found")?,
            Response::Got { found: Some(found), .. } => {
                write!(
                    formatter,
                    "found {} of revision {}",
                    EscapedBytes(&found.value),
                    found.mod_revision
                )?;
            }
            Response::Deleted { deleted: true } => formatter.write_str("deleted")?,
            Response::Deleted { deleted: false } => formatter.write_str("nothing to delete")?,
            Response::Compared { succeeded: true } => {
                formatter.write_str("as expected, written")?
            }
            Response::Compared { succeeded: false } => formatter.write_str("not as expected")?,
            Response::LeaseGranted { lease, ttl_ms } => {
                write!(formatter, "lease {lease} of {ttl_ms} ms")?;
            }
            Response::LeaseKeptAlive { ttl_ms: Some(ttl_ms) } => {
                write!(formatter, "alive for {ttl_ms} ms")?;
            }
            Response::LeaseKeptAlive { ttl_ms: None } => formatter.write_str("no such lease")?,
            Response::LeaseRevoked { deleted } => write!(formatter, "ended with {deleted} keys")?,
            Response::LeaseTimeToLive { left_ms: Some(left_ms) } => {
                write!(formatter, "{left_ms} ms are left")?;
            }
            Response::LeaseTimeToLive { left_ms: None } => formatter.write_str("no such lease")?,
            Response::Compacted => formatter.write_str("compacted")?,
        }
        write!(formatter, ", revision {revision}")?;
        if *repeated {
            formatter.write_str(", a repetition")?;
        }
        match response {
            Response::Got { staleness: Some(Staleness::Ms(ms)), .. } => {
                write!(formatter, ", stale by {ms} ms")
            }
            Response::Got { staleness: Some(Staleness::Unknown), .. } => {
                formatter.write_str(", stale by an unknown time")
            }
            _ => Ok(()),
        }
    }
}

/// A time in microseconds, formatted in seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("{}.{:03} s", _0 / 1_000_000, _0 / 1_000 % 1_000)]
pub struct SecondsDisplay(pub u64);

/// Formats a key or value for messages: escaped and truncated.
#[derive(Debug, Clone, Copy)]
pub struct EscapedBytes<'a>(pub &'a [u8]);

/// The maximum number of bytes shown.
const SHOWN_LEN_MAX: usize = 24;

impl fmt::Display for EscapedBytes<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cut = &self.0[..self.0.len().min(SHOWN_LEN_MAX)];
        write!(formatter, "{}", cut.escape_ascii())?;
        if cut.len() < self.0.len() { formatter.write_str("...") } else { Ok(()) }
    }
}

fn show_lease(formatter: &mut fmt::Formatter<'_>, lease: u64) -> fmt::Result {
    if lease == 0 { Ok(()) } else { write!(formatter, " with lease {lease}") }
}
