//! `man`: generates manual pages from the command tables and the server's help.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::Path;

use crate::ETCDCTL;
use crate::commands::command;
use etcd_admin::CERT_COMMANDS as CERT;
use etcd_admin::daemon::member_commands;
use etcd_base::args::{Kind, Spec};
use etcd_base::types::version::Level;
use etcd_command::failure::{ExitKind, Failure};
use etcd_command::output::show_help;
use etcd_command::{Command, Tool};
use etcdutl::ETCDUTL;

pub(crate) static COMMAND: Command = Command {
    hidden: true,
    run: Some(|_, parsed, _| man(&parsed.arguments)),
    description: "Writes the manual pages of etcd, etcd cert, etcdctl and etcdutl into a directory, or the\n\
                  page of etcdctl to standard output.",
    example: "man /usr/share/man/man1",
    ..command("man", "[folder] [flags]", "Writes manual pages")
};

/// Writes all manual pages into the given directory, or that of `etcdctl` to standard output.
fn man(arguments: &[OsString]) -> Result<(), Failure> {
    match arguments {
        [] => show_help(&page(&ETCDCTL)),
        [dir] => {
            let dir = Path::new(dir);
            let pages = [
                ("etcd.1", etcd_page()),
                ("etcd-cert.1", cert_page()),
                ("etcdctl.1", page(&ETCDCTL)),
                ("etcdutl.1", page(&ETCDUTL)),
            ];
            for (name, page) in pages {
                let path = dir.join(name);
                std::fs::write(&path, page).map_err(|error| {
                    let text = format!("cannot write {}: {error}", path.display());
                    Failure::new(ExitKind::Error, text)
                })?;
            }
            Ok(())
        }
        _ => Err(Failure::bad_args("man takes at most one argument, the directory to write into")),
    }
}

/// Escapes text for roff.
fn escape(text: &str) -> String {
    let text = text.replace('\\', "\\e").replace('-', "\\-").replace('…', "...");
    let guarded = |line: &str| {
        if line.starts_with(['.', '\'']) { format!("\\&{line}") } else { line.to_owned() }
    };
    text.lines().map(guarded).collect::<Vec<_>>().join("\n")
}

fn head(name: &str, about: &str) -> String {
    let upper = name.to_uppercase();
    let release = Level::default().release();
    format!(
        ".TH {upper} 1 \"\" \"etcd {release}\" \"User Commands\"\n.SH NAME\n{name} \\- {}\n",
        escape(about)
    )
}

/// The DESCRIPTION section of `etcdctl(1)`.
const CTL: &str = "Reads and changes the keys of an etcd cluster, and manages the cluster. Flags may appear anywhere;\n\
         two dashes end them. Names of commands may be shortened as long as they are unique. Each global\n\
         flag can also come from a variable (--write-out is ETCDCTL_WRITE_OUT) or from a line of\n\
         ~/.config/etcdctl/config.yml or /etc/etcd/etcdctl.yml (write-out: json); a flag overrides a\n\
         variable, and a variable overrides a file. The flags of archive run, and --identity, have\n\
         variables too, for every command that has the flag. A command that the Go etcdctl lacks obeys the\n\
         variable of each of its flags, or refuses to run. If no endpoints and no connection settings are\n\
         given, and the key of the client admin in /etc/etcd/pki is readable, etcdctl connects to this\n\
         machine's server with that key.\n";

/// The DESCRIPTION section of `etcdutl(1)`.
const UTL: &str = "Works offline on snapshots and data directories, from either the Go etcd or \
    etcd in Rust. Stop a member of etcd in Rust before you work on its data directory. Names of \
    commands may be shortened as long as they are unique.\n";

fn page(tool: &Tool) -> String {
    let name = tool.name;
    let is_etcdctl = name == ETCDCTL.name;
    let (about, description, other) = if is_etcdctl {
        ("Command line client for etcd", CTL, ETCDUTL.name)
    } else {
        ("offline administration of etcd", UTL, ETCDCTL.name)
    };
    let mut out = head(name, about);
    let _ = writeln!(
        out,
        ".SH SYNOPSIS\n.B {name}\n[\\fIflags\\fR] \\fIcommand\\fR [\\fIarguments\\fR]\n.SH DESCRIPTION"
    );
    out.push_str(&escape(description));
    out.push_str("\n.SH COMMANDS\n");
    let root = tool.find("");
    for command in root.map(Command::children).unwrap_or_default() {
        section(&mut out, command);
    }
    out.push_str(".SH GLOBAL FLAGS\n");
    flags(&mut out, tool.global);
    out.push_str(".SH EXIT STATUS\n");
    for (code, meaning) in [
        ("0", "success"),
        ("1", "a request failed, or the command line is not recognized"),
        ("2", "the connection or the authentication failed"),
        ("3", "invalid input on standard input"),
        ("4", "the command has no such option or output format"),
        ("5", "ended by a signal"),
        ("128", "invalid arguments"),
        ("141", "standard output was closed (broken pipe)"),
    ] {
        if !is_etcdctl && ["2", "3", "5"].contains(&code) {
            continue;
        }
        let _ = writeln!(out, ".TP\n{code}\n{meaning}");
    }
    let _ = writeln!(out, ".SH SEE ALSO\n.BR etcd (1),\n.BR {} (1)", other);
    out
}

fn etcd_page() -> String {
    let mut out = plain("etcd", "distributed key-value store", &etcd_config::help());
    out.push_str(".SH COMMANDS\n.B etcd help\nlists these and the other commands.\n");
    for command in member_commands() {
        section(&mut out, command);
    }
    out + ".SH SEE ALSO\n.BR etcd\\-cert (1),\n.BR etcd (8),\n.BR etcdctl (1)\n"
}

fn cert_page() -> String {
    let mut out = head("etcd-cert", "certificates for etcd, its members and its clients");
    // The help indents its list of files by two spaces, and a literal block needs four.
    let description = paragraphs(&CERT.description.replace("\n  ", "\n    "));
    let _ = writeln!(
        out,
        ".SH SYNOPSIS\n.B etcd cert\n{}\n.SH DESCRIPTION\n{}.\n.PP\n{description}\n.SH COMMANDS",
        CERT.usage, CERT.about
    );
    for command in CERT.visible_subcommands() {
        section(&mut out, command);
    }
    out + ".SH SEE ALSO\n.BR etcd (1),\n.BR etcd (8),\n.BR etcdctl (1)\n"
}

fn section(out: &mut String, command: &Command) {
    let tool = command.tool.name;
    let _ = writeln!(
        out,
        ".SS {}\n.B {tool} {}{}\n.PP\n{}.",
        escape(command.path),
        escape(command.path),
        if command.usage.is_empty() {
            String::new()
        } else {
            format!("\n{}", escape(command.usage))
        },
        escape(command.about)
    );
    if !command.description.is_empty() {
        let _ = writeln!(out, ".PP\n{}", paragraphs(command.description));
    }
    let mut own = [command.flags, command.inherited].concat();
    own.extend(command.parent().map_or(&[][..], |parent| parent.inherited));
    flags(out, &own);
    if !command.example.is_empty() {
        let lines = escape(&command.examples().join("\n"));
        let _ = writeln!(out, ".PP\nExample:\n.PP\n.RS 4\n.nf\n{lines}\n.fi\n.RE");
    }
}

/// Converts a description to roff. Lines indented by four spaces become literal blocks.
fn paragraphs(text: &str) -> String {
    let mut out = Vec::new();
    for line in text.lines() {
        match line.strip_prefix("    ") {
            Some(code) => out.push(format!(".RS 4\n.nf\n{}\n.fi\n.RE", escape(code))),
            None if line.is_empty() => out.push(".PP".to_owned()),
            None => out.push(escape(line)),
        }
    }
    out.join("\n")
}

fn flags(out: &mut String, flags: &[Spec]) {
    let mut flags = flags.to_vec();
    flags.sort_by_key(|flag| flag.name);
    for flag in flags {
        let short = flag.short.map(|letter| format!("\\-{letter}, ")).unwrap_or_default();
        let value = match flag.kind {
            Kind::Bool if flag.default == "false" => String::new(),
            Kind::Bool | Kind::Int | Kind::Uint | Kind::Duration => format!("={}", flag.default),
            _ if flag.default.is_empty() && !flag.placeholder.starts_with("string") => {
                format!("={}", flag.placeholder)
            }
            Kind::String | Kind::List => format!("=\"{}\"", flag.default),
        };
        let name = escape(flag.name);
        let value = escape(&value);
        let _ = writeln!(out, ".TP\n{short}\\-\\-{name}{value}\n{}", escape(flag.help));
    }
}

/// Converts a help text to a manual page. Lines that end with a colon are headings, slightly
/// indented lines are flags or commands, and further indented lines describe them.
fn plain(name: &str, about: &str, text: &str) -> String {
    let mut out = head(name, about);
    out.push_str(".SH DESCRIPTION\n");
    for line in text.lines() {
        let word = line.trim_start();
        match line.len() - word.len() {
            _ if word.is_empty() => out.push_str(".PP\n"),
            0 if line.ends_with(':') => {
                let title = escape(line.trim_end_matches(':')).to_uppercase();
                let _ = writeln!(out, ".SH {title}");
            }
            1..=3 => {
                let (first, rest) = word.split_once("   ").unwrap_or((word, ""));
                let _ = writeln!(out, ".TP\n{}\n{}", escape(first), escape(rest.trim_start()));
            }
            _ => {
                let _ = writeln!(out, "{}", escape(word));
            }
        }
    }
    // Remove empty lines: roff's `.TP` with an empty body would swallow the next entry.
    out.replace("\n\n", "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_its_section_and_every_flag_its_entry() {
        let commands = [&ETCDCTL, &ETCDUTL].map(|tool| tool.find("").unwrap().children());
        let tools = commands.into_iter().flatten().map(|command| (command, page(command.tool)));
        let cert = CERT.visible_subcommands().into_iter().map(|command| (command, cert_page()));
        let member = member_commands().map(|command| (command, etcd_page()));
        for (command, page) in tools.chain(cert).chain(member) {
            assert!(page.contains(&format!(".SS {}\n", escape(command.path))), "{}", command.path);
            for flag in command.flags {
                let entry = format!("\\-\\-{}", escape(flag.name));
                assert!(page.contains(&entry), "{} {}", command.path, flag.name);
            }
        }
        assert_eq!(escape(".a -b\\c"), "\\&.a \\-b\\ec");
    }
}
