//! Writes lines to a pipe, terminal or file that may be slow, full or closed.
//!
//! A background thread writes the lines. Callers never block and never get an error: lines wait in
//! a bounded queue until the target accepts them. Lines that do not fit into the queue are dropped
//! and counted, and the number of dropped lines is reported as soon as the target accepts lines
//! again.
//!
//! This is not `tracing-appender`, because that crate drops lines without counting them when the
//! target fails, and panics at exit when standard error is closed.

use std::{
    collections::VecDeque,
    io::{self, ErrorKind, Write},
    sync::Arc,
    thread,
    time::Duration,
};

use parking_lot::{Condvar, Mutex};

/// The size limit of the queue: enough for some thousand lines.
const QUEUE_BYTES_MAX: usize = 1024 * 1024;
/// The pause after the target refused a line.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// How long the process waits at exit for the queued lines to be written.
const FINISH_MAX: Duration = Duration::from_secs(1);

/// Reports the number of dropped lines.
pub type ReportDropped = fn(&BackgroundWriter, u64);

/// Writes lines on a thread of its own, through a bounded queue. Clones write to the same target.
#[derive(Clone)]
pub struct BackgroundWriter {
    shared: Arc<LogWriterState>,
}

#[derive(Default)]
struct LogWriterState {
    queue: Mutex<LogLineQueue>,
    changed: Condvar,
}

#[derive(Default)]
struct LogLineQueue {
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
    lost: u64,
    /// The process is exiting: lines that the target refuses now are dropped.
    is_finishing: bool,
    /// The queue is empty, and every line was written or dropped.
    is_idle: bool,
}

impl BackgroundWriter {
    /// Starts the thread that writes to `target`.
    ///
    /// # Errors
    /// If the operating system cannot start a thread.
    pub fn start(
        target: impl Write + Send + 'static,
        report_dropped: ReportDropped,
    ) -> io::Result<Self> {
        let writer = Self { shared: Arc::default() };
        let of_thread = writer.clone();
        thread::Builder::new()
            .name("background-writer".to_owned())
            .spawn(move || of_thread.run(target, report_dropped))?;
        Ok(writer)
    }

    /// Queues a line.
    pub fn line(&self, text: &str) {
        self.push(format!("{text}\n").into_bytes().into());
    }

    /// Waits until all queued lines were written, for at most a second.
    pub fn finish(&self) {
        let mut queue = self.shared.queue.lock();
        queue.is_finishing = true;
        self.shared.changed.notify_all();
        let is_busy = |queue: &mut LogLineQueue| !queue.is_idle;
        self.shared.changed.wait_while_for(&mut queue, is_busy, FINISH_MAX);
    }

    fn push(&self, line: Box<[u8]>) {
        let mut queue = self.shared.queue.lock();
        if queue.bytes + line.len() > QUEUE_BYTES_MAX {
            queue.lost += 1;
            return;
        }
        queue.bytes += line.len();
        queue.lines.push_back(line);
        queue.is_idle = false;
        self.shared.changed.notify_all();
    }

    fn run(&self, mut target: impl Write, report_dropped: ReportDropped) {
        loop {
            let line = self.next_line();
            self.write(&mut target, &line);
            let lost = {
                let mut queue = self.shared.queue.lock();
                // The report of the dropped lines needs space in the queue as well.
                let has_room = queue.bytes <= QUEUE_BYTES_MAX / 2;
                if has_room { std::mem::take(&mut queue.lost) } else { 0 }
            };
            if lost > 0 {
                report_dropped(self, lost);
            }
        }
    }

    fn next_line(&self) -> Box<[u8]> {
        let mut queue = self.shared.queue.lock();
        loop {
            if let Some(line) = queue.lines.pop_front() {
                queue.bytes -= line.len();
                return line;
            }
            queue.is_idle = true;
            self.shared.changed.notify_all();
            self.shared.changed.wait(&mut queue);
        }
    }

    /// Writes the line, retrying until the target accepts it; after a partial write it continues
    /// with the rest. While the process exits, a line that the target refuses is dropped.
    fn write(&self, target: &mut impl Write, mut line: &[u8]) {
        while !line.is_empty() {
            match target.write(line) {
                Ok(len) if len > 0 => line = &line[len..],
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Ok(_) | Err(_) => {
                    let mut queue = self.shared.queue.lock();
                    let goes_on = |queue: &mut LogLineQueue| !queue.is_finishing;
                    self.shared.changed.wait_while_for(&mut queue, goes_on, RETRY_PAUSE);
                    if queue.is_finishing {
                        return;
                    }
                }
            }
        }
    }
}

/// Each call of `write` must pass a whole line.
impl Write for BackgroundWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.push(bytes.into());
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};

    use super::*;

    /// A target that processes each write as the test tells it to, and reports the accepted bytes.
    struct Target {
        answers: Receiver<io::Result<usize>>,
        written: Sender<String>,
    }

    impl Write for Target {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            // Without a further instruction it blocks, like a pipe that nobody reads.
            let len = self.answers.recv().map_err(io::Error::other)??.min(bytes.len());
            let text = String::from_utf8_lossy(&bytes[..len]).into_owned();
            self.written.send(text).map_err(io::Error::other)?;
            Ok(len)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn start() -> (BackgroundWriter, Sender<io::Result<usize>>, Receiver<String>) {
        let ((answer, answers), (written, shown)) = (channel(), channel());
        let tell: ReportDropped = |writer, lost| writer.line(&format!("{lost} lost"));
        let writer = BackgroundWriter::start(Target { answers, written }, tell).expect("starts");
        (writer, answer, shown)
    }

    #[test]
    fn a_blocked_target_blocks_no_caller_and_dropped_lines_are_reported() {
        let (writer, answer, shown) = start();
        let line = "x".repeat(1023);
        // The thread may already have taken one line from the queue.
        for _ in 0..QUEUE_BYTES_MAX / 1024 + 10 {
            writer.line(&line);
        }
        writer.finish();
        let mut lines = 0;
        let told = loop {
            answer.send(Ok(usize::MAX)).expect("the thread lives");
            match shown.recv().expect("is written") {
                text if text.ends_with("lost\n") => break text,
                _line => lines += 1,
            }
        };
        // Every line was either written or counted as lost.
        let lost: usize = told.trim_end_matches(" lost\n").parse().expect("a number");
        assert!((9..=10).contains(&lost), "{told}");
        assert!(lines <= QUEUE_BYTES_MAX / 1024 + 1);
    }

    #[test]
    fn a_refused_or_partial_write_continues_where_it_stopped() {
        let (writer, answer, shown) = start();
        for next in [Ok(3), Err(ErrorKind::StorageFull.into()), Ok(usize::MAX), Ok(usize::MAX)] {
            answer.send(next).expect("the thread lives");
        }
        writer.line("first");
        writer.line("second");
        let written: Vec<_> = (0..3).map(|_| shown.recv().expect("is written")).collect();
        assert_eq!(written, ["fir", "st\n", "second\n"]);
    }

    #[test]
    fn finishing_drops_the_lines_that_a_closed_target_refuses() {
        let (writer, answer, _shown) = start();
        drop(answer);
        writer.line("nobody reads this");
        writer.finish();
        assert!(writer.shared.queue.lock().is_idle);
    }
}
