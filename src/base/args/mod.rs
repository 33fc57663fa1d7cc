//! The command-line parser of `etcd`, `etcdctl`, `etcdutl` and their subcommands.
//!
//! etcd parses with two Go libraries, and scripts rely on the syntax and the error messages of
//! each, so the [`Tokenizer`] has two [`Dialect`]s. A command declares typed [`Flag`]s with
//! [`flags!`] and reads them from [`Values`] through the same constants.

mod flag;
pub mod help;
pub mod octal;
pub mod password;
pub mod secret;
pub mod suggest;
mod tokenizer;
mod values;

pub use flag::{Flag, HELP, Kind, Spec, flags};
pub use tokenizer::is_flag;
pub use tokenizer::{Dialect, FlagSet, SyntaxErrorKind, Token, Tokenizer};
pub use values::{Parsed, Values, parse};
