//! The pretended releases between which scenarios upgrade. All of them run today's code.

use mainstay_replica::versions::Versions;

/// A release without the newest format.
pub(crate) fn older() -> Versions {
    let today = Versions::default();
    let (oldest, newest) = (today.formats.0, today.formats.1 - 1);
    Versions {
        formats: (oldest, newest),
        write_format_min: today.write_format_min.min(newest),
        ..today
    }
}

/// The release after [`older`]. It takes writes under the same formats, so the two can run together.
/// It also announces a further peer protocol, which adds no message.
pub(crate) fn next() -> Versions {
    let today = Versions::default();
    let protocols = (today.protocols.0, today.protocols.1 + 1);
    Versions { protocols, write_format_min: older().write_format_min, ..today }
}

/// A still later release. It only replays the formats of [`older`], and raises such data first.
pub(crate) fn later() -> Versions {
    let today = Versions::default();
    Versions { write_format_min: today.formats.1, ..today }
}
