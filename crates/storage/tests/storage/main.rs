//! Tests of storage on a simulated faulty disk, and on a real one.

mod damage;
mod dice;
mod failures;
mod faulty_disk;
mod files;
mod histories;
mod log;
mod model;
mod reading;
mod real_disk;
mod refusals;
mod shortages;
mod snapshots;
mod supply;
mod world;
