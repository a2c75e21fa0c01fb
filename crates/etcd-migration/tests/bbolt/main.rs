//! Tests with an independent reader.

mod damage;
mod files;
mod reader;
