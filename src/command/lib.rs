//! The command framework of `etcd`, `etcdctl` and `etcdutl`.
//!
//! A program is a [`Tool`] with a static table of [`Command`]s. [`dispatch`] finds the command in a
//! command line and parses its flags, and [`help`] and [`completion`] are generated from the same
//! table. A command ends with a [`Failure`], which holds the message and the exit code.
//!
//! By default a command behaves as with Go's cobra library, like etcd's tools. The commands of `etcd`
//! that administer a machine have the server's syntax instead, which is in [`go_flags`].
//! `etcd config show`, `config check`, `preflight` and `reload` parse their own command lines.
//!
//! The other modules hold what several programs need, such as the output [`format`](mod@format)s and
//! the [`guard`] of dangerous commands. The commands themselves are in the crates above.

pub mod completion;
pub mod dispatch;
pub mod failure;
pub mod find;
pub mod format;
pub mod go_flags;
pub mod guard;
pub mod help;
pub mod ignored_flags;
pub mod other_programs;
pub mod output;
pub mod proxy_flags;
pub mod runtime;
pub mod srv_endpoints;
pub mod variables;

use failure::Failure;

use etcd_base::args::{Dialect, Parsed, Spec};
use etcd_base::types::version::Level;
use etcd_config::server_flags;

pub type Environment = std::collections::BTreeMap<String, String>;

/// A program with subcommands.
pub struct Tool {
    pub name: &'static str,
    /// All commands and groups, in the order in which etcd's tool suggests them.
    pub commands: &'static [&'static Command],
    /// Flags that every command accepts.
    pub global: &'static [Spec],
    pub help: fn(&Command, Level) -> String,
    /// Prints a command's usage after a command-line error.
    pub show_usage: fn(&Command, Level) -> Result<(), Failure>,
    /// Advice to print after the error for an unknown command.
    pub hint: fn(&str) -> Option<&'static str>,
}

impl Tool {
    pub fn find(&self, path: &str) -> Option<&'static Command> {
        self.commands.iter().copied().find(|command| command.path == path)
    }
}

/// The function that implements a command.
pub type Run = fn(&Command, &mut Parsed, &Environment) -> Result<(), Failure>;

/// A command, or a group of subcommands.
pub struct Command {
    pub tool: &'static Tool,
    /// The command's name without the program's, such as `endpoint health`; empty for the root.
    pub path: &'static str,
    /// The command's arguments, as its usage line shows them.
    pub usage: &'static str,
    /// The command's one-line summary in the help.
    pub about: &'static str,
    /// A longer description for the help; may be empty.
    pub description: &'static str,
    /// Example command lines, without the tool's name. An indented line continues the one before.
    pub example: &'static str,
    pub flags: &'static [Spec],
    /// Flags of this command that its subcommands accept as well.
    pub inherited: &'static [Spec],
    /// The syntax of the flags, which also selects the layout of the help and of usage errors.
    pub dialect: Dialect,
    /// Whether the command accepts the flags of the server too.
    pub takes_server_flags: bool,
    /// Flags that must be given.
    pub required: &'static [Spec],
    pub arguments: Arguments,
    /// Whether the command is left out of all help texts, and found only by its full name.
    pub hidden: bool,
    /// The fewest letters that abbreviate the name. Fewer still mean a command of etcd's.
    pub min_prefix: usize,
    /// The function that runs the command; `None` for a group of subcommands, and for a command of
    /// `etcd` that parses its own command line.
    pub run: Option<Run>,
}

/// The check of positional arguments that cobra makes before it runs a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arguments {
    /// No check: the command validates its arguments itself.
    Any,
    None,
    One,
    /// The command only groups subcommands, and fails unless one of them is named.
    Subcommand,
}

impl Command {
    /// A command without flags or handler, as the base for struct update syntax.
    pub const fn new(
        tool: &'static Tool,
        path: &'static str,
        usage: &'static str,
        about: &'static str,
    ) -> Self {
        Self {
            tool,
            path,
            usage,
            about,
            description: "",
            example: "",
            flags: &[],
            inherited: &[],
            dialect: Dialect::Pflag,
            takes_server_flags: false,
            required: &[],
            arguments: Arguments::Any,
            hidden: false,
            min_prefix: 0,
            run: None,
        }
    }

    /// Checks the required flags and the number of arguments, with cobra's error messages.
    pub fn check(&self, parsed: &Parsed) -> Result<(), String> {
        let missing = self.required.iter().filter(|flag| !parsed.values.is_given(flag));
        let missing: Vec<String> = missing.map(|flag| format!("\"{}\"", flag.name)).collect();
        if !missing.is_empty() {
            return Err(format!("required flag(s) {} not set", missing.join(", ")));
        }
        match (self.arguments, parsed.arguments.as_slice()) {
            (Arguments::Any, _) | (Arguments::None, []) | (Arguments::One, [_]) => Ok(()),
            (Arguments::Subcommand, [word, ..]) => {
                let word = word.to_string_lossy();
                let tool = self.tool.name;
                let path = self.path;
                Err(format!("invalid argument \"{word}\" for \"{tool} {path}\""))
            }
            (Arguments::One | Arguments::Subcommand, given) => {
                Err(format!("accepts 1 arg(s), received {}", given.len()))
            }
            (Arguments::None, [word, ..]) => {
                let word = word.to_string_lossy();
                let tool = self.tool.name;
                let path = self.path;
                Err(format!("unknown command \"{word}\" for \"{tool} {path}\""))
            }
        }
    }

    pub fn parent(&self) -> Option<&'static Self> {
        let (group, _) = self.path.rsplit_once(' ')?;
        self.tool.find(group)
    }

    /// The last word of the command's path.
    pub fn name(&self) -> &'static str {
        self.path.rsplit(' ').next().unwrap_or(self.path)
    }

    /// The lines of the examples, with the tool's name.
    pub fn examples(&self) -> Vec<String> {
        let complete = |line: &str| {
            if line.starts_with(' ') {
                line.to_owned()
            } else {
                format!("{} {line}", self.tool.name)
            }
        };
        self.example.lines().map(complete).collect()
    }

    /// The direct subcommands and subgroups, in the order of the command table.
    pub fn subcommands(&self) -> Vec<&'static Self> {
        let group = |path: &'static str| path.rsplit_once(' ').map_or("", |(group, _)| group);
        let below = |other: &&Self| !other.path.is_empty() && group(other.path) == self.path;
        self.tool.commands.iter().copied().filter(below).collect()
    }

    pub fn visible_subcommands(&self) -> Vec<&'static Self> {
        self.subcommands().into_iter().filter(|command| !command.hidden).collect()
    }

    /// All visible runnable commands below this one, at any depth, in alphabetical order.
    pub fn children(&self) -> Vec<&'static Self> {
        let start = if self.path.is_empty() { String::new() } else { format!("{} ", self.path) };
        let below = |command: &&Self| {
            command.run.is_some() && command.path.starts_with(&start) && !command.hidden
        };
        let mut children: Vec<_> = self.tool.commands.iter().copied().filter(below).collect();
        children.sort_by_key(|command| command.path);
        children
    }

    /// The command's own, inherited and global flags, and the server's if it takes them; without `--help`.
    pub fn all_flags(&self) -> Vec<Spec> {
        let inherited = self.parent().map_or(&[][..], |parent| parent.inherited);
        let global = self.tool.global;
        let mut flags = [self.flags, self.inherited, inherited, global].concat();
        if self.takes_server_flags {
            flags.extend(server_flags());
        }
        flags
    }
}
