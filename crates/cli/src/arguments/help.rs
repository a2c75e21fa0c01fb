//! The help: the commands in groups, and examples for each of them.

use clap::Command;

/// The headings of the main help, with their commands in order. The everyday ones come first.
pub(super) const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Everyday commands",
        &["dev", "status", "get", "put", "del", "watch", "txn", "lease", "lock", "elect"],
    ),
    ("Setup commands", &["config", "serve", "member", "settings", "user", "role", "auth", "tls"]),
    (
        "Diagnosis commands",
        &["doctor", "top", "explain", "health", "refusals", "detector", "repairs", "reliability"],
    ),
    (
        "Recovery commands",
        &["backup", "restore-keys", "restore", "recover", "dr", "snapshot", "lost-writes"],
    ),
    ("Migration commands", &["check-etcd", "etcd", "import-etcd", "revert-etcd"]),
    (
        "Less common commands",
        &["compact", "leader", "read-only", "protection", "scrub", "canary", "bench", "completion"],
    ),
];

/// What follows `mainstay` in each example. A command shows those that begin with its name.
pub(super) const EXAMPLES: &[&str] = &[
    "dev",
    "dev --sites 2",
    "dev kill n1",
    "dev restart",
    "dev damage n2",
    "dev partition n1",
    "dev partition n1 --clients",
    "dev delay n2 --by 100ms",
    "dev pause n3",
    "dev heal",
    "dev --scenario failover.toml -- pytest",
    "serve --config /etc/mainstay/n1.toml",
    "serve --name n1 --bootstrap n1=127.0.0.1:2380",
    "etcd --name n1 --data-dir /var/lib/etcd",
    "check-etcd -- --name n1 --data-dir /var/lib/etcd",
    "check-etcd --cert client.crt --key client.key -o json -- --config-file etcd.yaml",
    "revert-etcd --data-dir /var/lib/etcd --later-writes keep",
    "revert-etcd --data-dir /var/lib/etcd --later-writes discard",
    "config init --archive s3://backups/mainstay n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3",
    "config init n4=10.0.0.4",
    "config init > n1.toml",
    "config check n1.toml",
    "get colour",
    "get app/ --prefix --keys-only",
    "get colour --consistency stale",
    "put colour green",
    "put app/config - < config.json",
    "put colour blue --if-match 7",
    "del colour",
    "del app/ --prefix --dry-run",
    "top",
    "top app/",
    "settings",
    "settings quota_bytes=4GiB compaction_age_ms=1h",
    "compact --current",
    "explain app/ --prefix",
    "role limit app space=64MiB requests=200/s bytes=5MiB/s watches=1000 leases=1000",
    "role limit app requests=off",
    "lease revoke --of-user app",
    "lock nightly --wait 0s --hold-for 1m ./report.sh",
    "del app/ --prefix",
    "txn --if 'version(lock) = 0' --then 'put lock me' --else 'get lock'",
    "txn --if 'mod_revision(a) = 7' --if 'value(b) != \"x y\"' --then 'del a'",
    "txn transaction.json",
    "watch app/ --prefix",
    "watch colour --from-revision 7",
    "explain colour",
    "compact 1000",
    "lease grant 30s",
    "lease keep-alive 7",
    "lease show 7",
    "lease list",
    "lease revoke 7",
    "lock nightly-backup ./backup.sh --full",
    "lock --limit 3 downloads ./fetch.sh",
    "lock --list",
    "elect scheduler --value host-1 ./scheduler",
    "elect scheduler --listen",
    "status --endpoints 10.0.0.1,10.0.0.2,10.0.0.3",
    "doctor",
    "doctor --data-dir /var/lib/mainstay/n1",
    "health --endpoints 10.0.0.1,10.0.0.2,10.0.0.3",
    "scrub",
    "scrub n2",
    "canary --rounds 3",
    "canary --interval 30s --metrics-listen 2382",
    "member list",
    "member add 10.0.0.4:2380",
    "member promote n4",
    "member remove n2 --dry-run",
    "leader transfer n2",
    "read-only on",
    "detector --endpoints 10.0.0.1",
    "repairs --node n2",
    "reliability",
    "reliability reset archive",
    "protection",
    "protection client_rate=1000 --node n1",
    "backup status",
    "backup list",
    "backup now",
    "backup verify",
    "backup drills --start",
    "backup lost-writes",
    "backup key new archive.key",
    "backup key add archive.key",
    "backup key list archive.key",
    "snapshot save today.snapshot",
    "snapshot save - | gzip > today.snapshot.gz",
    "snapshot status today.snapshot",
    "restore --from s3://backups/mainstay --time 2026-05-04T10:15:00Z --into /var/lib/mainstay/n1",
    "restore --from today.snapshot --dry-run",
    "restore-keys --prefix app/ --revision 1000 --dry-run",
    "recover --data-dir /var/lib/mainstay/n1 --dry-run",
    "lost-writes --data-dir /var/lib/mainstay/n3.kept",
    "dr status",
    "dr history",
    "dr switchover --dry-run",
    "dr failover",
    "dr failback",
    "dr drill",
    "dr cancel",
    "dr pause 30m",
    "dr resume",
    "dr pair",
    "dr pair set archive_ack=after failover=on",
    "dr pair apply --dry-run",
    "dr pair move-witness http://10.0.3.1:2379,http://10.0.3.2:2379,http://10.0.3.3:2379",
    "dr pair leave --dry-run",
    "import-etcd --from 10.0.1.1:2379 --endpoints 10.0.0.1 --follow",
    "import-etcd --from 10.0.1.1:2379 --endpoints 10.0.0.1 --switch",
    "auth enable",
    "auth status",
    "auth disable --user root",
    "user add app",
    "user passwd app",
    "user grant-role app writers",
    "user revoke-role app writers",
    "user get app",
    "user list",
    "user delete app",
    "role add writers",
    "role grant-permission writers readwrite app/ --prefix",
    "role revoke-permission writers app/ --prefix",
    "role get writers",
    "role list",
    "role delete writers",
    "tls init n1=10.0.0.1 n2=10.0.0.2 n3=10.0.0.3 --client root",
    "tls issue --client alice",
    "tls list",
    "tls revoke --name alice",
    "refusals --of-user app",
    "bench --mode put --clients 64 --seconds 10",
    "completion bash > /etc/bash_completion.d/mainstay",
];

/// The width of the column with the names of commands.
const NAME_WIDTH: usize = 14;

/// Lists the commands of `all` in groups, and gives each its examples.
pub(super) fn with_groups_and_examples(all: Command) -> Command {
    let styles = all.get_styles();
    let (header, literal) = (*styles.get_header(), *styles.get_literal());
    let mut template = "{about}\n\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template += &format!("\n{header}{heading}:{header:#}\n");
        for command in names.iter().filter_map(|name| all.find_subcommand(name)) {
            let (name, about) = (command.get_name(), command.get_about().unwrap_or_default());
            template += &format!("  {literal}{name:NAME_WIDTH$}{literal:#}{about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    all.help_template(template).mut_subcommands(|command| with_examples(command, ""))
}

/// `parent` is the names of the commands above `command`, each followed by a blank.
fn with_examples(command: Command, parent: &str) -> Command {
    let path = format!("{parent}{} ", command.get_name());
    let mut text = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    let header = *command.get_styles().get_header();
    text += &format!("{header}Examples:{header:#}");
    for example in examples_of(&path) {
        text += &format!("\n  mainstay {example}");
    }
    command.after_help(text).mut_subcommands(|inner| with_examples(inner, &path))
}

/// The examples of the command `path`, which ends in a blank.
pub(super) fn examples_of(path: &str) -> impl Iterator<Item = &'static str> {
    EXAMPLES.iter().copied().filter(move |line| line.starts_with(path) || *line == path.trim_end())
}
