//! Shell completion scripts, generated from the table of commands.

use std::fmt::Write as _;

use crate::failure::{ExitKind, Failure};
use crate::output::show_help;
use crate::{Arguments, Command, Run, Tool};
use etcd_base::args::{Kind, Parsed, Spec, flags};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
    /// PowerShell is accepted as in etcd, but its completion fails: the tools run only on Linux,
    /// where that script is not tested.
    Pwsh,
}

flags! { FLAGS;
    NO_DESCRIPTIONS: bool = "no-descriptions", "complete names without their descriptions";
}

pub const fn script(tool: &'static Tool, shell: Shell) -> Command {
    let (path, about, run): (_, _, Run) = match shell {
        Shell::Bash => {
            ("completion bash", "Generates the completion script for bash", |command, parsed, _| {
                print(command.tool, Shell::Bash, parsed)
            })
        }
        Shell::Zsh => {
            ("completion zsh", "Generates the completion script for zsh", |command, parsed, _| {
                print(command.tool, Shell::Zsh, parsed)
            })
        }
        Shell::Fish => {
            ("completion fish", "Generates the completion script for fish", |command, parsed, _| {
                print(command.tool, Shell::Fish, parsed)
            })
        }
        Shell::Pwsh => (
            "completion powershell",
            "Not supported: this tool runs only on Linux",
            |command, parsed, _| print(command.tool, Shell::Pwsh, parsed),
        ),
    };
    Command {
        flags: FLAGS,
        arguments: Arguments::None,
        run: Some(run),
        example: "completion bash",
        ..Command::new(tool, path, "[flags]", about)
    }
}

fn print(tool: &Tool, shell: Shell, parsed: &Parsed) -> Result<(), Failure> {
    let with_descriptions = !parsed.values.get(&NO_DESCRIPTIONS);
    let text = match shell {
        Shell::Bash => bash(tool),
        Shell::Zsh => zsh(tool, with_descriptions),
        Shell::Fish => fish(tool, with_descriptions),
        Shell::Pwsh => {
            let text = "completion for powershell is not supported; use one of bash, zsh and fish";
            return Err(Failure::new(ExitKind::BadFeature, text));
        }
    };
    show_help(&text)
}

/// A node of the command tree (the tool, a group or a command), with the words and flags that may
/// follow it.
struct Node {
    path: &'static str,
    next: Vec<&'static Command>,
    flags: Vec<Spec>,
}

fn nodes(tool: &Tool) -> Vec<Node> {
    let mut nodes: Vec<Node> = tool
        .commands
        .iter()
        .copied()
        .map(|command| {
            let mut flags = command.all_flags();
            flags.sort_by_key(|flag| flag.name);
            flags.dedup_by_key(|flag| flag.name);
            Node { path: command.path, next: words_after(command), flags }
        })
        .collect();
    nodes.sort_by_key(|node| node.path);
    nodes
}

/// The visible direct subcommands, in alphabetical order.
fn words_after(command: &Command) -> Vec<&'static Command> {
    let mut next = command.visible_subcommands();
    next.sort_by_key(|command| command.path);
    next
}

/// The long and short names of all flags that take a value.
fn value_flags(tool: &Tool) -> Vec<String> {
    let mut all: Vec<String> = tool
        .commands
        .iter()
        .copied()
        .flat_map(Command::all_flags)
        .filter(|flag| flag.kind != Kind::Bool)
        .flat_map(|flag| {
            [Some(format!("--{}", flag.name)), flag.short.map(|letter| format!("-{letter}"))]
        })
        .flatten()
        .collect();
    all.sort();
    all.dedup();
    all
}

/// The values of `--write-out`.
fn formats(tool: &Tool) -> &'static str {
    if tool.name == "etcd" { "json text" } else { "fields json protobuf simple table" }
}

fn names(commands: &[&'static Command]) -> String {
    commands.iter().map(|command| command.name()).collect::<Vec<_>>().join(" ")
}

fn long_flags(flags: &[Spec]) -> String {
    let names = flags.iter().map(|flag| format!("--{}", flag.name));
    names.chain(["--help".to_owned()]).collect::<Vec<_>>().join(" ")
}

/// One shell `case` branch for each node of the command tree.
fn cases(tool: &Tool, line: impl Fn(&Node) -> String) -> String {
    nodes(tool).iter().map(|node| format!("    \"{}\") {} ;;\n", node.path, line(node))).collect()
}

/// The `case` branches, shared by bash and zsh, that scan the words typed so far and leave the
/// command in `$path`.
fn follow(tool: &Tool) -> String {
    let paths: Vec<String> = nodes(tool)
        .iter()
        .filter(|node| !node.path.is_empty())
        .map(|node| format!("\"{}\"", node.path))
        .collect();
    format!(
        "      =) skip=1 ;;
      --*=*) ;;
      {}) skip=1 ;;
      -*) ;;
      *)
        case \"${{path:+$path }}$word\" in
          {}) path=\"${{path:+$path }}$word\" ;;
        esac ;;
",
        value_flags(tool).join("|"),
        paths.join("|")
    )
}

fn bash(tool: &Tool) -> String {
    format!(
        "# bash completion for {program}
_{program}() {{
  local cur=${{COMP_WORDS[COMP_CWORD]}} prev=${{COMP_WORDS[COMP_CWORD-1]}}
  local path='' skip='' word next='' flags='' index
  for ((index = 1; index < COMP_CWORD; index++)); do
    word=${{COMP_WORDS[index]}}
    if [[ -n $skip && $word != = ]]; then skip=; continue; fi
    case $word in
{follow}    esac
  done
  [[ $cur == = ]] && cur='' && prev==
  [[ $prev == = ]] && prev=${{COMP_WORDS[COMP_CWORD-2]}}
  case $prev in
    -w|--write-out) COMPREPLY=($(compgen -W '{formats}' -- \"$cur\")); return ;;
    --cacert|--cert|--key|--dest-cacert|--dest-cert|--dest-key|--*-file|--*-dir) COMPREPLY=($(compgen -f -- \"$cur\")); return ;;
    {value_flags}) return ;;
  esac
  case $path in
{next}  esac
  case $path in
{flags}  esac
  if [[ $cur == -* ]]; then
    COMPREPLY=($(compgen -W \"$flags\" -- \"$cur\"))
  elif [[ -n $next ]]; then
    COMPREPLY=($(compgen -W \"$next\" -- \"$cur\"))
  else
    COMPREPLY=($(compgen -f -- \"$cur\"))
  fi
}}
complete -F _{program} {program}
",
        program = tool.name,
        formats = formats(tool),
        follow = follow(tool),
        value_flags = value_flags(tool).join("|"),
        next = cases(tool, |node| format!("next='{}'", names(&node.next))),
        flags = cases(tool, |node| format!("flags='{}'", long_flags(&node.flags))),
    )
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "'\\''"))
}

fn zsh(tool: &Tool, with_descriptions: bool) -> String {
    let item = |name: &str, about: &str| {
        let about = if with_descriptions { format!(":{about}") } else { String::new() };
        quoted(&format!("{}{about}", name.replace(':', "\\:")))
    };
    let next = cases(tool, |node| {
        let items = node.next.iter().map(|command| item(command.name(), command.about));
        format!("next=({})", items.collect::<Vec<_>>().join(" "))
    });
    let flags = cases(tool, |node| {
        let items = node.flags.iter().map(|flag| item(&format!("--{}", flag.name), flag.help));
        format!("flags=({})", items.collect::<Vec<_>>().join(" "))
    });
    format!(
        "#compdef {program}
# zsh completion for {program}
_{program}() {{
  local path='' skip='' word
  local -a next flags
  for word in \"${{(@)words[2,CURRENT-1]}}\"; do
    if [[ -n $skip && $word != = ]]; then skip=; continue; fi
    case $word in
{follow}    esac
  done
  if [[ -n $skip ]]; then
    case $words[CURRENT-1] in
      -w|--write-out) compadd {formats} ;;
      *) _files ;;
    esac
    return
  fi
  case $path in
{next}  esac
  case $path in
{flags}  esac
  if [[ $words[CURRENT] == -* ]]; then
    _describe flag flags
  elif (( $#next )); then
    _describe command next
  else
    _files
  fi
}}
if [[ $funcstack[1] == _{program} ]]; then
  _{program} \"$@\"
else
  compdef _{program} {program}
fi
",
        program = tool.name,
        formats = formats(tool),
        follow = follow(tool).replace("path", "typed"),
    )
    .replace("local path=''", "local typed=''")
    .replace("case $path in", "case $typed in")
}

fn fish(tool: &Tool, with_descriptions: bool) -> String {
    let about = |text: &str| {
        if with_descriptions { format!(" -d {}", quoted(text)) } else { String::new() }
    };
    let program = tool.name;
    let mut out = format!(
        "# fish completion for {program}
function __{program}_at
  set -l path
  set -l skip 0
  for word in (commandline -opc)[2..-1]
    if test $skip = 1
      set skip 0
      continue
    end
    switch $word
",
    );
    // Writing to a string cannot fail, here and below.
    let _ = writeln!(out, "      case {}\n        set skip 1", value_flags(tool).join(" "));
    out.push_str("      case '-*'\n      case '*'\n        switch \"$path $word\"\n");
    let nodes = nodes(tool);
    let paths = nodes.iter().filter(|node| !node.path.is_empty());
    let paths: Vec<String> = paths.map(|node| quoted(&format!(" {}", node.path))).collect();
    let _ = writeln!(out, "          case {}", paths.join(" "));
    out.push_str(
        "            set path \"$path $word\"\n        end\n    end\n  end\n  test \"$path\" = \"$argv[1]\"\nend\n",
    );
    for node in &nodes {
        let path = if node.path.is_empty() { String::new() } else { format!(" {}", node.path) };
        let at = quoted(&format!("__{program}_at {}", quoted(&path)));
        for command in &node.next {
            let name = command.name();
            let about = about(command.about);
            let _ = writeln!(out, "complete -c {program} -f -n {at} -a {name}{about}");
        }
        for flag in &node.flags {
            let value = if flag.kind == Kind::Bool { "" } else { " -r" };
            let short = flag.short.map(|letter| format!(" -s {letter}")).unwrap_or_default();
            let name = flag.name;
            let help = about(flag.help);
            let _ = writeln!(out, "complete -c {program} -n {at}{short} -l {name}{value}{help}");
        }
    }
    out
}
