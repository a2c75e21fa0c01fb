//! Writes to standard output, and handles a reader that closes the pipe.
//!
//! `println!` panics when the reader of a pipe has closed it. Here this is an ordinary error, at
//! which the program stops without a message. All other write errors are marked as [`StdoutError`]:
//! by then the request has taken effect, so the exit code must not say that it failed.
//!
//! On a terminal, everything that is not printable is escaped here, so a name or a message from
//! the cluster cannot control the terminal, whichever command prints it.
//!
//! Nodes and development clusters must keep running if their output is not read. For them, [`line`]
//! and [`note`] write through a background thread ([`write_in_background`]).

use std::{
    fs::File,
    io::{self, BufWriter, ErrorKind, IsTerminal as _, Write},
    os::fd::AsFd,
    sync::OnceLock,
};

use mainstay_tools::process::{BackgroundWriter, ReportDropped};
use serde::Serialize;

use crate::{
    exit::Exit,
    output::{
        Output,
        format::{legible, legible_json},
        table::Table,
    },
};

/// Set for processes that must not block on their output.
static OUTPUT: OnceLock<BackgroundWriter> = OnceLock::new();
static ERRORS: OnceLock<BackgroundWriter> = OnceLock::new();
/// The audit log, if it is a file.
static AUDIT: OnceLock<BackgroundWriter> = OnceLock::new();

/// The result could not be written to standard output. This error is wrapped in an `io::Error` of
/// the same kind.
#[derive(Debug, thiserror::Error)]
#[error("the response cannot be written to standard output: {0}")]
pub(crate) struct StdoutError(io::Error);

/// Buffered standard output; flushed by [`BufferedStdout::finish`].
pub(crate) struct BufferedStdout {
    buffer: BufWriter<io::StdoutLock<'static>>,
    is_terminal: bool,
}

impl BufferedStdout {
    pub(crate) fn new() -> Self {
        Self {
            buffer: BufWriter::new(io::stdout().lock()),
            is_terminal: io::stdout().is_terminal(),
        }
    }

    /// Writes bytes without escaping them, also to a terminal.
    pub(crate) fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.write_all(bytes).map_err(unwritten)
    }

    /// Writes one JSON document and ends the line.
    pub(crate) fn json(&mut self, document: &impl Serialize) -> anyhow::Result<()> {
        if self.is_terminal {
            self.raw(legible_json(&serde_json::to_string(document)?).as_bytes())?;
        } else {
            serde_json::to_writer(&mut *self, document).map_err(io::Error::from)?;
        }
        Ok(writeln!(self)?)
    }

    /// Flushes the buffer.
    pub(crate) fn finish(mut self) -> anyhow::Result<()> {
        Ok(self.flush()?)
    }
}

impl Write for BufferedStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.is_terminal {
            return self.raw(legible(bytes).as_bytes()).map(|()| bytes.len());
        }
        self.buffer.write(bytes).map_err(unwritten)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.buffer.flush().map_err(unwritten)
    }
}

/// One of the two output streams of a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StdStream {
    /// Standard output.
    Output,
    /// Standard error.
    Errors,
}

/// From now on, writes to this stream neither block nor fail.
pub(crate) fn write_in_background(
    screen: StdStream,
    report_dropped: ReportDropped,
) -> io::Result<BackgroundWriter> {
    // A duplicated file descriptor, because the streams of the standard library are locked during a
    // write.
    let (stream, place) = match screen {
        StdStream::Output => (io::stdout().as_fd().try_clone_to_owned()?, &OUTPUT),
        StdStream::Errors => (io::stderr().as_fd().try_clone_to_owned()?, &ERRORS),
    };
    let writer = BackgroundWriter::start(File::from(stream), report_dropped)?;
    Ok(place.get_or_init(|| writer).clone())
}

/// Writes the audit log to a file, with the same guarantees.
pub(crate) fn write_audit_in_background(
    file: impl Write + Send + 'static,
    report_dropped: ReportDropped,
) -> io::Result<BackgroundWriter> {
    let writer = BackgroundWriter::start(file, report_dropped)?;
    Ok(AUDIT.get_or_init(|| writer).clone())
}

/// Waits briefly for the background threads to write their queued lines. Call it before the process
/// exits.
pub(crate) fn finish() {
    for writer in [&OUTPUT, &ERRORS, &AUDIT].into_iter().filter_map(OnceLock::get) {
        writer.finish();
    }
}

/// Writes one line to standard output and flushes it.
pub(crate) fn line(text: &str) -> anyhow::Result<()> {
    if let Some(writer) = OUTPUT.get() {
        writer.line(&legible(text.as_bytes()));
        return Ok(());
    }
    let mut screen = BufferedStdout::new();
    writeln!(screen, "{text}")?;
    screen.finish()
}

/// Writes `text` to standard output without adding a line break, and flushes it.
pub(crate) fn print(text: &str) -> anyhow::Result<()> {
    let mut screen = BufferedStdout::new();
    screen.write_all(text.as_bytes())?;
    screen.finish()
}

/// Writes one JSON document to standard output and flushes it.
pub(crate) fn show_json(document: &impl Serialize) -> anyhow::Result<()> {
    let mut screen = BufferedStdout::new();
    screen.json(document)?;
    screen.finish()
}

/// Prints the result of a command: plain `text`, a table, or the value as JSON.
pub(crate) fn show(
    output: Output,
    value: &impl Serialize,
    text: &str,
    table: Table,
) -> anyhow::Result<Exit> {
    match output {
        Output::Table => print(&table.render())?,
        Output::Simple | Output::Json => show_text(output, value, text)?,
    }
    Ok(Exit::Done)
}

/// Prints the result of a command: `text`, which is in the format `output`, or the value as JSON.
pub(crate) fn show_text(output: Output, value: &impl Serialize, text: &str) -> anyhow::Result<()> {
    let mut screen = BufferedStdout::new();
    match (output, text.trim_end_matches('\n')) {
        (Output::Json, _) => screen.json(value)?,
        (Output::Simple | Output::Table, "") => {}
        (Output::Simple | Output::Table, text) => writeln!(screen, "{text}")?,
    }
    screen.finish()
}

/// Writes one line to standard error. Errors are ignored, since they cannot be reported anywhere.
pub(crate) fn note(text: &str) {
    let text = legible(text.as_bytes());
    if let Some(writer) = ERRORS.get() {
        return writer.line(&text);
    }
    let _closed = writeln!(io::stderr().lock(), "{text}");
}

fn unwritten(error: io::Error) -> io::Error {
    io::Error::new(error.kind(), StdoutError(error))
}

/// Whether the error means that the reader of standard output has closed the pipe.
pub(crate) fn is_closed_pipe(error: &anyhow::Error) -> bool {
    is_stdout_error(error)
        && error
            .downcast_ref()
            .is_some_and(|error: &io::Error| error.kind() == ErrorKind::BrokenPipe)
}

/// Whether the error means that standard output could not be written.
pub(crate) fn is_stdout_error(error: &anyhow::Error) -> bool {
    let cause = error.downcast_ref().and_then(|error: &io::Error| error.get_ref());
    cause.is_some_and(|cause| cause.is::<StdoutError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_standard_output_count_as_unwritten() {
        let of = |kind: ErrorKind| anyhow::Error::from(unwritten(kind.into()));
        assert!(is_stdout_error(&of(ErrorKind::StorageFull)));
        assert!(!is_closed_pipe(&of(ErrorKind::StorageFull)));
        assert!(is_closed_pipe(&of(ErrorKind::BrokenPipe)));
        // A broken connection must not end the program without a message.
        let connection = anyhow::Error::from(io::Error::from(ErrorKind::BrokenPipe));
        assert!(!is_stdout_error(&connection) && !is_closed_pipe(&connection));
    }
}
