//! Compares places for values that leave the memory, on the pods of `mainstay bench`.
//! Run `cargo run --release -p mainstay-tools --example cold_values -- STEP DIRECTORY`,
//! followed by `incompressible` for random bytes.
//!
//! | step | does |
//! |---|---|
//! | `samples` | writes pods as single files, for the program `zstd` |
//! | `write-files`, `write-sled` | stores 500 MB, synced after every 2 MB |
//! | `read-files`, `read-sled` | opens that again, and reads random values |
//!
//! These results led to value files. They come from one run each on two shared cores, so the bytes and
//! the CPU time say more than the latencies.
//!
//! | 40,000 pods, not compressed | sled 0.34, cache of 64 MiB | one file and an index |
//! |---|---:|---:|
//! | CPU time for writing | 4.5 s | 1.6 s |
//! | bytes written | 1,945 MB | 504 MB |
//! | peak memory while reading | 408 MiB | 10 MiB |
//! | opening, with an empty page cache | 5.9 s | 14 ms |
//! | a random read, with a warm page cache | 170 µs | 32 µs |
//!
//! With `zstd -3`, a pod alone becomes 3.9 times smaller, and with a trained dictionary 7.0 times.

#![expect(clippy::print_stdout, reason = "the figures are its output")]

use std::{
    env,
    fs::{self, File},
    io::Write as _,
    os::unix::fs::FileExt as _,
    path::Path,
};

use anyhow::{Context as _, Result, bail, ensure};
use mainstay_tools::{bench::Objects, process::cpu_time};
use mainstay_world::{Instant, Rng};

const VALUES: u64 = 40_000;
const VALUES_PER_SYNC: u64 = 160;
const READS: u64 = 5_000;
const SLED_CACHE_BYTES: u64 = 64 * 1024 * 1024;

fn main() -> Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [step, directory, rest @ ..] = &arguments[..] else { bail!("give a step and a directory") };
    let objects = Objects { seed: 1, is_incompressible: rest == ["incompressible"] };
    let (directory, began) = (Path::new(directory), Instant::now());
    fs::create_dir_all(directory)?;
    match step.as_str() {
        "samples" => samples(directory, objects)?,
        "write-files" => write_files(directory, objects)?,
        "write-sled" => write_sled(directory, objects)?,
        "read-files" => read_files(directory)?,
        "read-sled" => read_sled(directory)?,
        _ => bail!("there is no step {step}"),
    }
    println!("{step}: {:.2?}, {:.2?} of CPU", began.elapsed(), cpu_time());
    let process = fs::read_to_string("/proc/self/status")? + &fs::read_to_string("/proc/self/io")?;
    for line in process.lines() {
        if ["VmHWM", "read_bytes", "write_bytes"].iter().any(|name| line.starts_with(name)) {
            println!("  {line}");
        }
    }
    Ok(())
}

/// One pod from each of 1,000 workloads to train on, and two versions of 200 other pods.
fn samples(directory: &Path, objects: Objects) -> Result<()> {
    for number in 0..1_000 {
        fs::write(directory.join(format!("train-{number}")), objects.pod(number * 100, 1))?;
    }
    for number in 0..200 {
        for (name, version) in [("old", 1), ("new", 2)] {
            let pod = objects.pod(1_000_000 + number * 100, version);
            fs::write(directory.join(format!("{name}-{number}")), pod)?;
        }
    }
    Ok(())
}

fn write_files(directory: &Path, objects: Objects) -> Result<()> {
    let (mut file, mut end) = (File::create(directory.join("values"))?, 0_u64);
    let mut index = end.to_le_bytes().to_vec();
    for number in 1..=VALUES {
        let pod = objects.pod(number, 1);
        file.write_all(&pod)?;
        end += pod.len() as u64;
        index.extend(end.to_le_bytes());
        if number.is_multiple_of(VALUES_PER_SYNC) {
            file.sync_data()?;
        }
    }
    Ok(fs::write(directory.join("index"), index)?)
}

fn read_files(directory: &Path) -> Result<()> {
    let began = Instant::now();
    let (file, index) = (File::open(directory.join("values"))?, fs::read(directory.join("index"))?);
    let offsets: Vec<_> = index.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
    read_randomly(began, |number| {
        let at = usize::try_from(number)?;
        let mut value = vec![0; usize::try_from(offsets[at] - offsets[at - 1])?];
        file.read_exact_at(&mut value, offsets[at - 1])?;
        Ok(value.len())
    })
}

fn open_sled(directory: &Path) -> Result<sled::Db> {
    let config = sled::Config::new().path(directory).cache_capacity(SLED_CACHE_BYTES);
    Ok(config.flush_every_ms(None).open()?)
}

/// The keys ascend, as revisions do.
fn write_sled(directory: &Path, objects: Objects) -> Result<()> {
    let database = open_sled(directory)?;
    for number in 1..=VALUES {
        database.insert(number.to_be_bytes(), objects.pod(number, 1))?;
        if number.is_multiple_of(VALUES_PER_SYNC) {
            database.flush()?;
        }
    }
    Ok(())
}

fn read_sled(directory: &Path) -> Result<()> {
    let began = Instant::now();
    let database = open_sled(directory)?;
    read_randomly(began, |number| {
        Ok(database.get(number.to_be_bytes())?.context("a value is missing")?.len())
    })
}

/// `read` returns the length of the value with a number.
fn read_randomly(opening_began: Instant, read: impl Fn(u64) -> Result<usize>) -> Result<()> {
    println!("opened in {:.1?}", opening_began.elapsed());
    let (mut random, began) = (Rng::new(1), Instant::now());
    for _ in 0..READS {
        ensure!(read(random.between(1..=VALUES))? >= 5_000, "a value is incomplete");
    }
    println!("a read takes {:.1?}", began.elapsed() / u32::try_from(READS)?);
    Ok(())
}
