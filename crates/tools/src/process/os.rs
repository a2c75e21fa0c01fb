//! Process functions that the standard library lacks: children that die with their parent, orphans,
//! signals, and the used CPU time.
//!
//! This module contains all unsafe code of this crate. Each unsafe block calls a function of the C
//! library that keeps no pointers to memory of the program.
#![expect(unsafe_code, reason = "calls of the C library that no safe crate of the house wraps")]

use std::{
    io, mem::MaybeUninit, os::unix::process::ExitStatusExt as _, process::ExitStatus,
    time::Duration,
};

use tokio::process::Command;

/// Makes the kernel kill the child when this thread ends for any reason, including SIGKILL.
///
/// The kernel sends the signal when the *thread* that started the child ends, so the child must be
/// started by a thread that lives as long as the process. Only Linux supports this; on other
/// systems the child survives if its parent is killed with SIGKILL.
pub fn die_with_parent(command: &mut Command) {
    #[cfg(target_os = "linux")]
    {
        let parent = i32::try_from(std::process::id()).expect("a process id is a small number");
        let set_up = move || {
            // SAFETY: both calls are async-signal-safe and take numbers only.
            let (set, present_parent) =
                unsafe { (libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL), libc::getppid()) };
            if set != 0 {
                return Err(io::Error::last_os_error());
            }
            // If the parent ended before the call above, the kernel will not send the signal.
            if present_parent != parent {
                return Err(io::Error::from_raw_os_error(libc::ESRCH));
            }
            Ok(())
        };
        // SAFETY: between fork and exec the closure only makes async-signal-safe calls and
        // allocates nothing.
        unsafe { command.pre_exec(set_up) };
    }
    #[cfg(not(target_os = "linux"))]
    let _no_such_signal = command;
}

/// Makes the kernel send `signal` to this process when the thread that started it ends. Only Linux
/// supports this.
pub fn signal_at_parent_death(signal: Signal) {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: the call takes numbers only. It fails only for a signal that does not exist.
        let _valid = unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, signal.number()) };
    }
    #[cfg(not(target_os = "linux"))]
    let _no_such_call = signal;
}

/// Makes this process the parent of every descendant whose own parent ends, so that none can leave
/// its tree. Only Linux supports this.
pub fn adopt_orphans() {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: the call takes numbers only.
        let _unsupported = unsafe { libc::prctl(libc::PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) };
    }
}

/// Moves this process out of its process group and session, and away from their terminal. Its
/// present children stay there. Nothing changes if it leads its group.
pub fn leave_session() {
    // SAFETY: the call takes no arguments.
    let _leads_its_group = unsafe { libc::setsid() };
}

/// The result of [`reap`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReapResult {
    /// The child with this process id has ended.
    Ended(u32, ExitStatus),
    /// All children are running.
    Running,
    /// This process has no children.
    NoChildren,
}

/// Collects any one child that has ended, without waiting.
pub fn reap() -> ReapResult {
    let mut status = 0;
    // SAFETY: `status` is a valid place for the response.
    let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
    match u32::try_from(pid) {
        Ok(0) => ReapResult::Running,
        Ok(pid) => ReapResult::Ended(pid, ExitStatus::from_raw(status)),
        // A call that does not wait is not interrupted, so this is ECHILD.
        Err(_negative) => ReapResult::NoChildren,
    }
}

/// Disables transparent huge pages for this process.
///
/// The allocator requests huge pages, and then a region of which only a few kilobytes are used
/// takes two megabytes: for a node with a million small keys, memory use grows by half. On other
/// systems than Linux, and if the kernel does not support this call, nothing changes.
pub fn use_small_pages() {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: the call takes numbers only and changes what later page faults do.
        let _unsupported = unsafe { libc::prctl(libc::PR_SET_THP_DISABLE, 1, 0, 0, 0) };
    }
}

/// Makes a write beyond the file size limit (`ulimit -f`) fail with an error, instead of ending the
/// process.
pub fn survive_file_size_limits() {
    // SAFETY: no handler is installed, so nothing runs when the signal comes.
    let _before = unsafe { libc::signal(libc::SIGXFSZ, libc::SIG_IGN) };
}

/// The signals that the program sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub enum Signal {
    /// SIGHUP: the terminal is gone.
    HangUp = libc::SIGHUP,
    /// SIGINT: Ctrl-C.
    Interrupt = libc::SIGINT,
    /// SIGTERM: ends the process gracefully.
    Terminate = libc::SIGTERM,
    /// SIGKILL: ends the process immediately.
    Kill = libc::SIGKILL,
    /// SIGSTOP: freezes the process.
    Stop = libc::SIGSTOP,
    /// SIGCONT: resumes the process.
    Continue = libc::SIGCONT,
    /// SIGUSR1.
    User1 = libc::SIGUSR1,
    /// SIGUSR2.
    User2 = libc::SIGUSR2,
}

impl Signal {
    /// Its number on this system.
    pub const fn number(self) -> i32 {
        self as i32
    }
}

/// Sends a signal to a process.
pub fn send_signal(pid: u32, signal: Signal) -> io::Result<()> {
    let number = signal.number();
    // 0 and negative numbers address process groups.
    let pid = i32::try_from(pid).ok().filter(|pid| *pid > 0).ok_or(io::ErrorKind::InvalidInput)?;
    // SAFETY: the call takes numbers only.
    match unsafe { libc::kill(pid, number) } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}

/// CPU time that this process has used, in user and kernel mode together.
pub fn cpu_time() -> Duration {
    let mut usage = MaybeUninit::<libc::rusage>::zeroed();
    // SAFETY: `usage` is a valid place for the response, and all zeroes are a valid `rusage`.
    let usage = unsafe {
        libc::getrusage(libc::RUSAGE_SELF, usage.as_mut_ptr());
        usage.assume_init()
    };
    duration(usage.ru_utime) + duration(usage.ru_stime)
}

fn duration(time: libc::timeval) -> Duration {
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::from_secs(seconds) + Duration::from_micros(u64::try_from(time.tv_usec).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_grows_with_work() {
        let wanted = cpu_time() + Duration::from_millis(20);
        // Each reading is a system call, so all of them take seconds of processor time.
        let has_grown = (0..10_000_000).any(|_reading| cpu_time() > wanted);
        assert!(has_grown, "the CPU time stays at {:?}", cpu_time());
    }

    #[test]
    fn no_signal_goes_to_a_group_of_processes() {
        for pid in [0, u32::MAX] {
            let error = send_signal(pid, Signal::Terminate).expect_err("no process");
            assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
        }
    }
}
