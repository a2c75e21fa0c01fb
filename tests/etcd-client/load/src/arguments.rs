//! The command line of the load generator.

use std::str::FromStr;

pub(crate) const USAGE: &str = "\
usage: mainstay-etcd-client-load --endpoints HOST:PORT,... --mode put|get|watch [options]

  --clients N      clients that send one request at a time (256)
  --connections N  connections that they share (one each)
  --keys N         keys that they choose from (100000)
  --value-size N   bytes of a value (256)
  --seconds N      how long they send (10)
  --watchers N     with watch: watches of all keys, each on a stream of its own (100)";

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Mode {
    Put,
    Get,
    Watch,
}

#[derive(Debug)]
pub(crate) struct Arguments {
    pub(crate) endpoints: Vec<String>,
    pub(crate) mode: Mode,
    pub(crate) clients: usize,
    pub(crate) connections: usize,
    pub(crate) keys: u64,
    pub(crate) value_size: usize,
    pub(crate) seconds: u64,
    pub(crate) watchers: usize,
}

impl Arguments {
    pub(crate) fn parse(mut args: impl Iterator<Item = String>) -> Result<Self, String> {
        let (mut endpoints, mut mode, mut connections) = (Vec::new(), None, None);
        let (mut clients, mut watchers, mut value_size) = (256, 100, 256);
        let (mut keys, mut seconds) = (100_000, 10);
        while let Some(flag) = args.next() {
            let value = args.next().ok_or_else(|| format!("{flag} needs a value"))?;
            match &*flag {
                "--endpoints" => endpoints = value.split(',').map(str::to_owned).collect(),
                "--mode" => {
                    mode = Some(match &*value {
                        "put" => Mode::Put,
                        "get" => Mode::Get,
                        "watch" => Mode::Watch,
                        other => return Err(format!("there is no mode {other}")),
                    });
                }
                "--clients" => clients = number(&flag, &value)?,
                "--connections" => connections = Some(number(&flag, &value)?),
                "--keys" => keys = number(&flag, &value)?,
                "--value-size" => value_size = number(&flag, &value)?,
                "--seconds" => seconds = number(&flag, &value)?,
                "--watchers" => watchers = number(&flag, &value)?,
                other => return Err(format!("{other} is not known")),
            }
        }
        if endpoints.is_empty() || clients == 0 || keys == 0 || connections == Some(0) {
            return Err("there is nothing to measure".to_owned());
        }
        let mode = mode.ok_or("--mode is missing")?;
        let connections = connections.unwrap_or(clients);
        Ok(Self { endpoints, mode, clients, connections, keys, value_size, seconds, watchers })
    }
}

fn number<N: FromStr>(flag: &str, value: &str) -> Result<N, String> {
    value.parse().map_err(|_malformed| format!("{flag} is a whole number, not {value}"))
}
