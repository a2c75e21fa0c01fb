//! `mainstay lock` and `mainstay elect`: run a command while this program holds a lock or leads.
//!
//! The command gets the fencing token in its environment, and this program ends with the command's
//! exit code. Signals are passed on. If the lock may be lost, another program may soon be first:
//! the command and all that it has started are told to stop at once, and killed when the rest of the
//! lease is over. The lock is given back only when that whole [`ProcessTree`] has ended.

use std::{
    ffi::{OsStr, OsString},
    io::{self, IsTerminal as _},
    os::unix::ffi::OsStrExt as _,
    time::Duration,
};

use anyhow::Context as _;
use bytes::Bytes;
use clap::Args;
use mainstay_client::{
    CallError, CampaignRequest, Client, Leadership, Lock, LockRequest, LockStatus, QueueError,
};
use mainstay_tools::process::Signal;
use mainstay_world::{BoxFuture, Instant, sleep};

use crate::{
    exit::{Exit, Interrupted, UsageError},
    output::{
        Output,
        error_report::note,
        format::{escaped, parse_duration},
        stdio,
        table::{Table, or_dash},
    },
    process_tree::{ENDING, ProcessTree},
    signals::Signals,
};

/// The time to give up a place in the queue before the program ends. Otherwise the place ends with
/// its lease.
const LEAVE_QUEUE_WAIT: Duration = Duration::from_millis(250);

/// After this program sees its lease as lost, no other program can be first for a tenth of the time
/// to live. The command has that long to stop.
const GRACE_DIVISOR: u32 = 10;

#[derive(Debug, Args)]
#[command(
    after_help = "The command finds its fencing token in MAINSTAY_FENCING_TOKEN and the key of \
    the lock in\nMAINSTAY_LOCK_KEY. The exit code is that of the command; 3 if the lock is taken, 4 if \
    it was lost.\n--list prints one line for each holder: name, limit, token, lease, value, waiters, \
    blocking key, user."
)]
pub(crate) struct LockArguments {
    /// The name of the lock
    #[arg(required_unless_present = "list")]
    name: Option<String>,
    /// Take no lock: print who holds those whose names begin with NAME, and how many wait
    #[arg(long, conflicts_with_all = ["command", "limit", "ttl", "wait", "hold_for"])]
    list: bool,
    #[command(flatten)]
    options: LockHoldArguments,
}

#[derive(Debug, Args)]
#[command(
    after_help = "The command finds its fencing token in MAINSTAY_FENCING_TOKEN and the key of \
    the office in\nMAINSTAY_LOCK_KEY. The exit code is that of the command; 3 if another one is \
    elected, 4 if the\noffice was lost."
)]
pub(crate) struct ElectArguments {
    /// The name of the election
    name: String,
    /// What the others read while this program is elected, such as its address
    #[arg(long, env = "MAINSTAY_VALUE", default_value = "", hide_default_value = true)]
    value: String,
    /// Do not stand for election: print who is elected, now and after each change
    #[arg(long, env = "MAINSTAY_LISTEN", conflicts_with_all = ["value", "command"])]
    listen: bool,
    #[command(flatten)]
    options: LockHoldArguments,
}

#[derive(Debug, Args)]
struct LockHoldArguments {
    /// For how long others wait if this program dies. A holder outlasts an outage of half as long:
    /// choose 40s to keep the command running through a failover of sites
    #[arg(long, env = "MAINSTAY_TTL", value_name = "TIME", default_value = "10s")]
    #[arg(hide_env_values = true, value_parser = parse_duration)]
    ttl: Duration,
    /// How long to wait for the others [default: for ever]
    #[arg(long, env = "MAINSTAY_WAIT", value_name = "TIME", value_parser = parse_duration)]
    wait: Option<Duration>,
    /// Hold on until this time has passed since the start of the command, even if it ends earlier. With
    /// --wait 0s, a job that several hosts start at about the same time then runs once
    #[arg(long, env = "MAINSTAY_HOLD_FOR", value_name = "TIME", value_parser = parse_duration)]
    hold_for: Option<Duration>,
    /// How many programs may hold at a time; all must give the same number
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    /// What to run meanwhile; without it, the key and the token are printed, and this program holds
    /// on until it is interrupted
    #[arg(value_name = "COMMAND", trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<OsString>,
}

/// The lock or leadership that this program holds.
enum HeldLock {
    Lock(Lock),
    Leadership(Leadership),
}

impl HeldLock {
    const fn token(&self) -> u64 {
        match self {
            Self::Lock(lock) => lock.fencing_token(),
            Self::Leadership(leadership) => leadership.fencing_token(),
        }
    }

    const fn key(&self) -> &Bytes {
        match self {
            Self::Lock(lock) => lock.key(),
            Self::Leadership(leadership) => leadership.key(),
        }
    }

    async fn lost(&self) {
        match self {
            Self::Lock(lock) => lock.lost().await,
            Self::Leadership(leadership) => leadership.lost().await,
        }
    }

    async fn release(self) -> Result<(), CallError> {
        match self {
            Self::Lock(lock) => lock.release().await,
            Self::Leadership(leadership) => leadership.resign().await,
        }
    }
}

pub(crate) async fn lock(
    arguments: LockArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let LockArguments { name, list, options } = arguments;
    let name = name.unwrap_or_default();
    if list {
        return list_locks(name, client, output).await;
    }
    check_name(&name)?;
    let request =
        LockRequest { ttl: options.ttl, patience: options.wait, ..LockRequest::new(name.clone()) };
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let owner = format!("{host}:{}", std::process::id()).into();
    let waiting = Box::pin(async {
        client.semaphore_with_value(request, options.limit, owner).await.map(HeldLock::Lock)
    });
    hold(&name, waiting, &options, output).await
}

pub(crate) async fn elect(
    arguments: ElectArguments,
    client: &Client,
    output: Output,
) -> anyhow::Result<Exit> {
    let ElectArguments { name, value, listen, options } = arguments;
    check_name(&name)?;
    if listen {
        return follow(name, options.limit, client, output).await;
    }
    let request = CampaignRequest {
        ttl: options.ttl,
        patience: options.wait,
        ..CampaignRequest::new(name.clone(), value)
    };
    let waiting = Box::pin(async {
        client.campaign_for_one_of(request, options.limit).await.map(HeldLock::Leadership)
    });
    hold(&name, waiting, &options, output).await
}

/// An unset variable gives an empty name, whose lock does not exclude the holder of the intended one.
fn check_name(name: &str) -> Result<(), UsageError> {
    let why = "the name is empty, so nothing was done; check the variable that it comes from";
    (!name.is_empty()).ok_or_else(|| UsageError(why.to_owned()))
}

/// Prints the winners of an election, a line for each change; never returns without an error.
async fn follow(name: String, limit: u32, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let mut election = client.follow_election(name);
    loop {
        let elected = election.next_of(limit).await.map_err(unwrap_call_error)?;
        if output == Output::Json {
            let mut objects = elected.iter().map(|elected| {
                serde_json::json!({
                    "value": escaped(&elected.value),
                    "key": escaped(&elected.key),
                    "fencing_token": elected.fencing_token.to_string(),
                })
            });
            let document =
                if limit > 1 { objects.collect() } else { objects.next().unwrap_or_default() };
            stdio::show_json(&document)?;
            continue;
        }
        let cells =
            elected.iter().map(|it| format!("{}\t{}", it.fencing_token, escaped(&it.value)));
        let line = cells.collect::<Vec<_>>().join("\t");
        stdio::line(if elected.is_empty() { "nobody is elected" } else { &line })?;
    }
}

/// Waits for the lock or leadership, and runs the command while it is held.
async fn hold(
    name: &str,
    waiting: BoxFuture<'_, Result<HeldLock, QueueError>>,
    options: &LockHoldArguments,
    output: Output,
) -> anyhow::Result<Exit> {
    let mut signals = Signals::new(&ENDING).context("listen for signals")?;
    let waited = tokio::select! {
        held = waiting => held.map_err(|error| not_acquired(name, error)),
        signal = signals.next() => Err(Interrupted(signal.number()).into()),
    };
    let held = match waited {
        Ok(held) => held,
        Err(error) => {
            // The place in the queue is given up in the background.
            sleep(LEAVE_QUEUE_WAIT).await;
            return Err(error);
        }
    };
    let exit = if options.command.is_empty() {
        hold_until_interrupted(&held, &mut signals, output).await
    } else {
        run(options, &held, &mut signals, output).await
    };
    let was_lost = matches!(exit, Ok(Exit::Unavailable));
    if let Err(error) = held.release().await
        && !was_lost
    {
        note(&format!("it was not given back, and ends with its lease: {error}"), output);
    }
    exit
}

/// Runs the command until it ends or the lease is lost, and then waits for the rest of `--hold-for`.
async fn run(
    options: &LockHoldArguments,
    held: &HeldLock,
    signals: &mut Signals,
    output: Output,
) -> anyhow::Result<Exit> {
    let token = held.token().to_string();
    let variables = [
        ("MAINSTAY_FENCING_TOKEN", OsStr::new(&token)),
        ("MAINSTAY_LOCK_KEY", OsStr::from_bytes(held.key())),
    ];
    let (started, mut hold_for) = (Instant::now(), options.hold_for);
    let mut tree =
        ProcessTree::start(&options.command, &variables, output).context("start the command")?;
    let code = loop {
        tokio::select! {
            code = tree.wait() => break code.context("wait for the command")?,
            () = held.lost() => {
                note(
                    "the key was deleted, or its lease has ended or could not be renewed in time, so \
                     another program may be first: the command is told to stop",
                    output,
                );
                if !tree.stop(options.ttl / GRACE_DIVISOR).await.context("stop the command")? {
                    note(
                        "some processes of the command cannot be killed and may run beside the \
                         next holder; they may belong to another user",
                        output,
                    );
                }
                return Ok(Exit::Unavailable);
            }
            signal = signals.next() => {
                hold_for = None;
                forward_signal(signal, &tree);
            }
        }
    };
    if let Some(hold_for) = hold_for {
        tokio::select! {
            () = sleep(hold_for.saturating_sub(started.elapsed())) => {}
            () = held.lost() => note(
                "the command has finished, but the lock was lost before the end of --hold-for, so \
                 another host may run it again",
                output,
            ),
            _signal = signals.next() => {}
        }
    }
    Ok(Exit::Command(code))
}

/// Prints the lock or leadership, and holds it until this program is interrupted or the lease is
/// lost.
async fn hold_until_interrupted(
    held: &HeldLock,
    signals: &mut Signals,
    output: Output,
) -> anyhow::Result<Exit> {
    let (key, token) = (escaped(held.key()), held.token().to_string());
    let document = serde_json::json!({ "key": key, "fencing_token": token });
    stdio::show_text(output, &document, &format!("{key}\t{token}"))?;
    tokio::select! {
        _signal = signals.next() => Ok(Exit::Done),
        () = held.lost() => {
            note("the key was deleted, or its lease has ended or could not be renewed in time", output);
            Ok(Exit::Unavailable)
        }
    }
}

fn forward_signal(signal: Signal, tree: &ProcessTree) {
    // A terminal sends Ctrl-C to the command, too.
    let is_delivered = signal == Signal::Interrupt && io::stdin().is_terminal();
    if !is_delivered {
        tree.signal(signal);
    }
}

fn not_acquired(name: &str, error: QueueError) -> anyhow::Error {
    match error {
        QueueError::Taken { .. } => {
            anyhow::Error::from(error).context(format!("{name:?} is held, so nothing was run"))
        }
        other => unwrap_call_error(other),
    }
}

/// Unwraps the error of a request, so that it is explained as for other commands.
fn unwrap_call_error(error: QueueError) -> anyhow::Error {
    match error {
        QueueError::Call(error) => error.into(),
        QueueError::Watch(error) => error.into(),
        error @ (QueueError::Taken { .. } | QueueError::Lost) => error.into(),
    }
}

/// `--list`: prints who holds what.
async fn list_locks(prefix: String, client: &Client, output: Output) -> anyhow::Result<Exit> {
    let mut list = client.locks(prefix.clone()).await?.value;
    // A lock that a key blocks has no queue, since all requests are refused.
    if !prefix.is_empty() && list.locks.iter().all(|lock| lock.name != prefix) {
        match client.lock_status(prefix.as_bytes()).await.map(|it| it.value) {
            Ok(named) if named.blocked_by.is_some() => list.locks.insert(0, named),
            Ok(_free) => {}
            Err(error) => note(&format!("the lock {prefix:?} may be blocked: {error}"), output),
        }
    }
    stdio::show_text(output, &list, &table(&list.locks).show(output))?;
    if list.more {
        note("there may be more locks; give the beginning of their names", output);
    }
    Ok(Exit::Done)
}

/// A row for each holder, and one for each lock without a holder.
fn table(locks: &[LockStatus]) -> Table {
    let rows = locks.iter().flat_map(|lock| {
        let holders = lock.holders.iter().map(Some).chain(lock.holders.is_empty().then_some(None));
        holders.map(move |holder| (lock, holder))
    });
    let text = |bytes: Option<&[u8]>| or_dash(bytes.filter(|it| !it.is_empty()).map(escaped));
    Table::of(rows)
        .column("NAME", |(lock, _holder)| escaped(&lock.name))
        .column("LIMIT", |(lock, _holder)| lock.limit)
        .column("TOKEN", |(_lock, holder)| or_dash(holder.map(|holder| holder.token)))
        .column("LEASE", |(_lock, holder)| or_dash(holder.map(|holder| holder.lease)))
        .column("VALUE", |(_lock, holder)| text(holder.map(|holder| &holder.value[..])))
        .column("WAITING", |(lock, _holder)| lock.waiting)
        .column("BLOCKED BY", |(lock, _holder)| text(lock.blocked_by.as_deref()))
        .column("USER", |(_lock, holder)| or_dash(holder.and_then(|holder| holder.user.as_ref())))
        .table()
}
