//! The command-line parser of `etcd`, `etcdctl`, `etcdutl` and their subcommands.
//!
//! etcd parses with two Go libraries, and scripts rely on the syntax and the error messages of
//! each, so the [`Tokenizer`] has two [`Dialect`]s. A command declares typed [`Flag`]s with
//! [`flags!`] and reads them from [`Values`] through the same constants.

mod flag;
pub(crate) mod help;
pub(crate) mod secret;
pub(crate) mod suggest;
mod tokenizer;
mod values;

pub(crate) use flag::{Flag, HELP, Kind, Spec, flags};
pub(crate) use tokenizer::{Dialect, FlagSet, SyntaxErrorKind, Token, Tokenizer, is_flag};
pub(crate) use values::{Parsed, Values, parse};
