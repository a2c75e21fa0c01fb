//! Random histories: executes the same operations on both systems, and compares each response and
//! the resulting watch events.
//!
//! There are few keys, values and leases, so that operations interact. Successive operations use
//! different nodes, which must not affect the responses.

use futures_util::future::join_all;
use mainstay_world::Rng;

use crate::conformance::{
    case_format::Action, case_runner::CaseRunner, system_under_test::SystemUnderTest,
};

/// The number of operations in a history.
const OPERATIONS: usize = 300;

/// The maximum number of compacted revisions.
const COMPACTED_MAX: u64 = OPERATIONS as u64 / 8;

/// The number of leases that are granted first.
const LEASES: u64 = 3;

/// Generates the parts of random requests.
struct Generator(Rng);

impl Generator {
    fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    fn one_in(&mut self, chances: u64) -> bool {
        self.0.one_in(chances)
    }

    fn pick<'a>(&mut self, from: &[&'a str]) -> &'a str {
        from[self.0.index(from.len())]
    }

    fn flag(&mut self, name: &str) -> String {
        if self.one_in(3) { format!(" {name}: true") } else { String::new() }
    }

    fn key(&mut self) -> &'static str {
        self.pick(&["a", "b", "c", "ca", "d"])
    }

    /// A random key or range.
    fn range(&mut self) -> String {
        let key = self.key();
        let end = self.pick(&["", "", "b", "c", "cb", "\\0", "z"]);
        if end.is_empty() {
            format!("key: \"{key}\"")
        } else {
            format!("key: \"{key}\" range_end: \"{end}\"")
        }
    }

    /// A random revision close to those of the history, or none.
    fn revision(&mut self, field: &str, operations: u64) -> String {
        if self.one_in(2) {
            return String::new();
        }
        format!(" {field}: {}", 1_000 + self.below(operations + 3))
    }
}

/// Executes the history of a seed on both systems.
///
/// # Panics
/// At the first difference.
pub(crate) async fn check(mainstay: &SystemUnderTest, etcd: &SystemUnderTest, seed: u64) {
    let mut runners = [CaseRunner::new(mainstay, 0).await, CaseRunner::new(etcd, 0).await];
    let mut rng = Generator(Rng::new(seed));
    let mut history = Vec::new();
    for runner in &mut runners {
        for text in [r#"key: "a" range_end: "\0" prev_kv: true"#, r#"key: "c" filters: NOPUT"#] {
            watch(runner, "from-the-start", text).await;
        }
        runner.step(&take("from-the-start", 2)).await;
        for lease in 1..=LEASES {
            let grant = format!("ID: {lease} TTL: 1000");
            runner.call_next_node("Lease/LeaseGrant", &grant).await;
        }
    }
    for at in 0..OPERATIONS {
        let (method, message) = operation(&mut rng, at as u64);
        history.push(format!("{method} {message}"));
        // The systems are independent, so both requests run concurrently.
        let asked = runners.iter_mut().map(|runner| runner.call_next_node(method, &message));
        compare(seed, &history, &join_all(asked).await);
    }
    // These start revisions cannot be compacted, and have already occurred.
    let late = 1_000 + COMPACTED_MAX.cast_signed();
    let later = late.midpoint(runners[0].revision().await);
    for (name, text) in [
        ("from-the-start", String::new()),
        ("late", format!(r#"key: "\0" range_end: "\0" prev_kv: true start_revision: {late}"#)),
        ("later", format!(r#"key: "b" range_end: "\0" start_revision: {later}"#)),
    ] {
        history.push(format!("watch {name}"));
        let mut responses = Vec::new();
        for runner in &mut runners {
            let mut lines_received = Vec::new();
            if !text.is_empty() {
                watch(runner, name, &text).await;
                // Revisions from here on follow the creation of the watch on both systems.
                lines_received = runner.step(&take(name, 1)).await;
            }
            lines_received.extend(runner.events_until_now(name).await);
            responses.push(lines_received);
        }
        compare(seed, &history, &responses);
    }
}

async fn watch(runner: &mut CaseRunner<'_>, name: &str, text: &str) {
    if !runner.has(name) {
        let (name, method) = (name.to_owned(), "Watch/Watch".to_owned());
        runner.step(&Action::Open { name, method, message: None }).await;
    }
    let message = format!("create_request {{ {text} }}");
    runner.step(&Action::Send { name: name.to_owned(), message }).await;
}

fn take(name: &str, lines: usize) -> Action {
    Action::Take { name: name.to_owned(), lines }
}

fn compare(seed: u64, history: &[String], responses: &[Vec<String>]) {
    let [ours, theirs] = responses else {
        panic!("not one response of each system: {responses:?}")
    };
    assert!(!theirs.is_empty(), "seed {seed}: etcd gave nothing to compare with");
    if reports_another_error(ours, theirs) {
        return;
    }
    let first = ours.iter().zip(theirs).position(|(ours, theirs)| ours != theirs);
    let first = first.unwrap_or_else(|| ours.len().min(theirs.len()));
    assert!(
        ours == theirs,
        "seed {seed}, after\n  {}\nMainstay says, from line {first} on\n  {}\nand etcd\n  {}",
        history.join("\n  "),
        ours[first..].join("\n  "),
        theirs[first..].join("\n  "),
    );
}

/// If a request has several errors, either may be reported; this is documented.
fn reports_another_error(ours: &[String], theirs: &[String]) -> bool {
    const OF_OPERATIONS: [&str; 4] = [
        "! InvalidArgument etcdserver: key not found",
        "! NotFound etcdserver: requested lease not found",
        "! OutOfRange etcdserver: mvcc: required revision is a future revision",
        "! OutOfRange etcdserver: mvcc: required revision has been compacted",
    ];
    let is_one =
        |lines: &[String]| matches!(lines, [line] if OF_OPERATIONS.contains(&line.as_str()));
    is_one(ours) && is_one(theirs)
}

/// A random operation, after `so_far` earlier ones.
fn operation(rng: &mut Generator, so_far: u64) -> (&'static str, String) {
    match rng.below(20) {
        0..6 => ("KV/Put", put(rng)),
        6..9 => ("KV/DeleteRange", delete(rng)),
        9..13 => ("KV/Range", range(rng, so_far)),
        13..18 => ("KV/Txn", txn(rng, so_far, 2)),
        18 => match rng.below(4) {
            0 => ("Lease/LeaseRevoke", format!("ID: {}", 1 + rng.below(LEASES))),
            1 => ("Lease/LeaseGrant", format!("ID: {} TTL: 1000", 1 + rng.below(LEASES))),
            _ => ("Lease/LeaseTimeToLive", format!("ID: {} keys: true", 1 + rng.below(LEASES))),
        },
        // The compaction revision advances slowly, so that old revisions stay readable.
        _ => ("KV/Compact", format!("revision: {}", 1_000 + rng.below(so_far / 8 + 1))),
    }
}

fn put(rng: &mut Generator) -> String {
    let mut text = format!("key: \"{}\"", rng.key());
    if rng.one_in(6) {
        text += " ignore_value: true";
    } else {
        text += &format!(" value: \"{}\"", rng.pick(&["", "1", "2", "x"]));
    }
    match rng.below(6) {
        0 => text += " ignore_lease: true",
        1 | 2 => text += &format!(" lease: {}", 1 + rng.below(LEASES + 1)),
        _ => {}
    }
    text + &rng.flag("prev_kv")
}

fn delete(rng: &mut Generator) -> String {
    rng.range() + &rng.flag("prev_kv")
}

fn range(rng: &mut Generator, so_far: u64) -> String {
    let mut text = rng.range();
    if rng.one_in(3) {
        text += &rng.revision("revision", so_far);
    }
    if rng.one_in(3) {
        text += &format!(" limit: {}", rng.below(4));
    }
    if rng.one_in(2) {
        text += &format!(" sort_order: {}", rng.pick(&["NONE", "ASCEND", "DESCEND"]));
        // The order of equal elements is undefined, so only targets without equal values are used.
        text += &format!(" sort_target: {}", rng.pick(&["KEY", "CREATE", "MOD"]));
    }
    if rng.one_in(4) {
        text += &rng.revision("min_mod_revision", so_far);
        text += &rng.revision("max_mod_revision", so_far);
        text += &rng.revision("min_create_revision", so_far);
        text += &rng.revision("max_create_revision", so_far);
    }
    text + &rng.flag("keys_only") + &rng.flag("count_only")
}

fn txn(rng: &mut Generator, so_far: u64, depth: u32) -> String {
    let mut text = String::new();
    for _compare in 0..rng.below(3) {
        text += &format!(" compare {{ {} }}", compare_of(rng, so_far));
    }
    for branch in ["success", "failure"] {
        for _operation in 0..rng.below(4) {
            let operation = match rng.below(8) {
                0..3 => format!("request_put {{ {} }}", put(rng)),
                // A known difference for deletions without a range end is avoided; see
                // `differences`.
                3 | 4 => format!("request_delete_range {{ {} }}", delete(rng).replace("\\0", "z")),
                5 | 6 => format!("request_range {{ {} }}", range(rng, so_far)),
                // At most one nested transaction in each branch, to avoid a known difference; see
                // `differences`.
                _ if depth > 0 && !text.contains("request_txn") => {
                    format!("request_txn {{ {} }}", txn(rng, so_far, depth - 1))
                }
                _ => "request_range { key: \"a\" }".to_owned(),
            };
            text += &format!(" {branch} {{ {operation} }}");
        }
    }
    if !text.contains("request_") {
        // Both systems response an empty transaction without contacting the leader, so a node could
        // return an outdated revision. A read is added to prevent that.
        text += " success { request_range { key: \"a\" } }";
    }
    text
}

fn compare_of(rng: &mut Generator, so_far: u64) -> String {
    let operand = match rng.below(5) {
        0 => format!("target: VERSION version: {}", rng.below(3)),
        1 => format!("target: CREATE{}", rng.revision("create_revision", so_far)),
        2 => format!("target: MOD{}", rng.revision("mod_revision", so_far)),
        3 => format!("target: VALUE value: \"{}\"", rng.pick(&["", "1", "2", "x"])),
        _ => format!("target: LEASE lease: {}", rng.below(LEASES + 1)),
    };
    let result = rng.pick(&["EQUAL", "GREATER", "LESS", "NOT_EQUAL"]);
    format!("{} result: {result} {operand}", rng.range())
}
