//! `watch`: prints the events of one watch, or of many in interactive mode.

mod arguments;

use std::ffi::OsString;
use std::process;
use std::sync::Arc;

use tokio::sync::{broadcast, mpsc};
use tokio::task::JoinSet;
use tonic::Status;

use crate::commands::kv::interactive_words;
use crate::commands::watch::arguments::{
    FLAGS, INTERACTIVE, InvalidWatch, Preset, WatchSpec, parse_line, parse_watch,
};
use crate::commands::{command, exec_command};
use crate::print::{KvResponse, Output, render};
use crate::session::resume::{is_retryable, resume_elsewhere};
use crate::session::{Environment, Session, block_on};
use etcd_base::args::Parsed;
use etcd_base::types::go_formats;
use etcd_command::Command;
use etcd_command::failure::{ExitKind, Failure, describe};
use etcd_command::output::show;
use etcd_net::client::Client;
use etcd_net::client::watch::Watch;
use etcd_proto::etcdserverpb::WatchResponse;
use etcd_proto::mvccpb::Event;

pub(crate) static COMMAND: Command = Command {
    flags: FLAGS,
    run: Some(|_, parsed, environment| block_on(watch(parsed, environment))),
    example: "watch /config/ --prefix -- sh -c 'echo $ETCD_WATCH_KEY'",
    ..command(
        "watch",
        "[options] [key or prefix] [range_end] [--] [exec-command arg1 arg2 ...] [flags]",
        "Watches events on keys or prefixes",
    )
};

/// Capacity of the queues of progress requests. Further ones are redundant and dropped.
const PENDING_PROGRESS: usize = 16;

const NO_LEADER: &str = "etcdserver: no leader";

/// How many "no leader" errors end a watch. Each retry pauses and goes to another endpoint, which
/// gives a cluster with a quorum time to elect a leader.
const MAX_NO_LEADER_ERRORS: u32 = 30;

async fn watch(parsed: &mut Parsed, environment: &Environment) -> Result<(), Failure> {
    let preset = Preset::read(environment)?;
    // Hide `ETCDCTL_WATCH_*` from the settings loader, which would warn of unknown variables.
    let environment = &without_preset(environment);
    if parsed.values.get(&INTERACTIVE) {
        let session = Session::open(&mut parsed.values, environment).await?;
        return interactive(Arc::new(session), &preset).await;
    }
    let spec = parse_watch(parsed, &preset)?;
    let session = Session::open(&mut parsed.values, environment).await?;
    let (_progress_requests, progress) = broadcast::channel(PENDING_PROGRESS);
    Watcher::new(&session, spec, progress).run().await?;
    Err(Failure::new(ExitKind::Interrupted, "watch is canceled by the server"))
}

fn without_preset(environment: &Environment) -> Environment {
    let mut rest = environment.clone();
    rest.retain(|name, _| !Preset::VARIABLES.contains(&name.as_str()));
    rest
}

/// Reads `watch` and `progress` commands until standard input ends.
async fn interactive(session: Arc<Session>, preset: &Preset) -> Result<(), Failure> {
    let (progress_requests, _) = broadcast::channel(PENDING_PROGRESS);
    let mut lines = input_lines()?;
    let mut watches = JoinSet::new();
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            Some(ended) = watches.join_next() => match ended {
                // A watch that the server cancelled has printed its reason; only failures end the
                // session.
                Ok(Err(failure)) => return Err(failure),
                _ => continue,
            },
        };
        let Some(line) = line else {
            let text = "error reading watch request line: EOF";
            return Err(Failure::new(ExitKind::InvalidInput, text));
        };
        let words = interactive_words::words(line.as_bytes())?;
        match words.first().and_then(|word| word.to_str()) {
            Some("watch") if words.len() < 2 && preset.is_empty() => {
                eprintln!("Invalid command {line} (command type or key is not provided)");
            }
            Some("watch") => {
                let Some(spec) = interactive_watch(&line, &words, preset)? else { continue };
                let session = Arc::clone(&session);
                let progress = progress_requests.subscribe();
                watches.spawn(async move { Watcher::new(&session, spec, progress).run().await });
            }
            Some("progress") => {
                // Sending fails only if there is no watch to report progress on.
                let _ = progress_requests.send(());
            }
            Some(_) => eprintln!("Invalid command {line} (only support watch)"),
            None => eprintln!("Invalid command: {line} (watch and progress supported)"),
        }
    }
}

/// Parses an interactive `watch` line. `None` means that an error was printed and input continues.
fn interactive_watch(
    line: &str,
    words: &[OsString],
    preset: &Preset,
) -> Result<Option<WatchSpec>, Failure> {
    match parse_watch(&parse_line(words)?, preset) {
        Ok(spec) => Ok(Some(spec)),
        Err(error @ InvalidWatch::TwoRanges) => {
            eprintln!("Invalid command {line} ({error})");
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

/// Reads the lines of standard input on a separate thread, because a read cannot be cancelled.
fn input_lines() -> Result<mpsc::Receiver<String>, Failure> {
    let (sender, receiver) = mpsc::channel(1);
    let reader = move || {
        for line in std::io::stdin().lines().map_while(Result::ok) {
            if sender.blocking_send(line).is_err() {
                return;
            }
        }
    };
    std::thread::Builder::new()
        .name("stdin".to_owned())
        .spawn(reader)
        .map_err(|error| Failure::new(ExitKind::Error, format!("cannot read commands: {error}")))?;
    Ok(receiver)
}

/// One watch. After a broken connection it resumes from the last revision that it printed.
struct Watcher {
    client: Client,
    output: Output,
    spec: WatchSpec,
    progress: broadcast::Receiver<()>,
    /// Number of "no leader" errors since the watch was last created.
    no_leader_errors: u32,
}

impl Watcher {
    fn new(session: &Session, spec: WatchSpec, progress: broadcast::Receiver<()>) -> Self {
        let client = session.client.clone().requiring_leader();
        Self { client, output: session.output, spec, progress, no_leader_errors: 0 }
    }

    /// Prints events until the server cancels the watch.
    async fn run(mut self) -> Result<(), Failure> {
        loop {
            let ended = match Watch::open(&self.client, self.spec.request.clone()).await {
                Ok(watch) => self.follow(watch).await?,
                Err(status) => Err(status),
            };
            let Err(status) = ended else { return Ok(()) };
            self.no_leader_errors += u32::from(status.message() == NO_LEADER);
            if !is_retryable(&status) || self.no_leader_errors == MAX_NO_LEADER_ERRORS {
                eprintln!("watch was canceled ({})", describe(&status));
                return Ok(());
            }
            self.client = resume_elsewhere(&self.client, &status).await;
        }
    }

    /// Prints one stream's events. The inner result is `Ok` if the server cancelled the watch, and
    /// the status if the stream broke.
    async fn follow(&mut self, mut watch: Watch) -> Result<Result<(), Status>, Failure> {
        loop {
            let message = tokio::select! {
                message = watch.responses.message() => message,
                Ok(()) = self.progress.recv() => {
                    watch.request_progress();
                    continue;
                }
            };
            let response = match message {
                Ok(Some(response)) => response,
                Ok(None) => return Ok(Err(Status::unavailable("the stream ended"))),
                Err(status) => return Ok(Err(status)),
            };
            if response.created && !response.canceled {
                self.no_leader_errors = 0;
                self.note_start(&response);
                continue;
            }
            self.print_response(&response)?;
            if response.canceled {
                return Ok(Ok(()));
            }
        }
    }

    /// Pins a watch without `--rev` to the revision of its creation, so that resuming misses no
    /// event.
    fn note_start(&mut self, response: &WatchResponse) {
        let now = response.header.as_ref().map_or(0, |header| header.revision);
        if self.spec.request.start_revision == 0 {
            self.spec.request.start_revision = now + 1;
        }
    }

    /// Makes the watch resume after `revision`: older events were printed and may be compacted.
    fn resume_after(&mut self, revision: i64) {
        let start = &mut self.spec.request.start_revision;
        *start = (*start).max(revision + 1);
    }

    fn print_response(&mut self, response: &WatchResponse) -> Result<(), Failure> {
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        if response.canceled {
            eprintln!("watch was canceled ({})", cancel_reason(response));
        } else if response.events.is_empty() && response.compact_revision == 0 && revision != 0 {
            show(format!("progress notify: {revision}\n").as_bytes())?;
            self.resume_after(revision);
        }
        show(&render(self.output, &KvResponse::Watch(response))?)?;
        for event in &response.events {
            if let Some(kv) = &event.kv {
                self.resume_after(kv.mod_revision);
            }
            if !self.spec.command.is_empty() {
                run_command(&self.spec.command, revision, event)?;
            }
        }
        Ok(())
    }
}

fn cancel_reason(response: &WatchResponse) -> String {
    if response.compact_revision != 0 {
        "etcdserver: mvcc: required revision has been compacted".to_owned()
    } else if response.cancel_reason.is_empty() {
        "etcdserver: mvcc: required revision is a future revision".to_owned()
    } else {
        response.cancel_reason.clone()
    }
}

fn run_command(words: &[OsString], revision: i64, event: &Event) -> Result<(), Failure> {
    let Some((program, arguments)) = words.split_first() else { return Ok(()) };
    let (key, value) = event.kv.as_ref().map_or((&[][..], &[][..]), |kv| (&kv.key, &kv.value));
    let ended = process::Command::new(program)
        .args(arguments)
        .env("ETCD_WATCH_REVISION", revision.to_string())
        .env("ETCD_WATCH_EVENT_TYPE", go_formats::quote(event.r#type().as_str_name().as_bytes()))
        .env("ETCD_WATCH_KEY", go_formats::quote(key))
        .env("ETCD_WATCH_VALUE", go_formats::quote(value))
        .stdin(process::Stdio::null())
        .status();
    let error = match ended {
        Ok(status) => exec_command::exit_error(status),
        Err(error) => Some(exec_command::start_error(program, &error)),
    };
    let Some(error) = error else { return Ok(()) };
    let words: Vec<String> = words.iter().map(quoted).collect();
    eprintln!("command [{}] error ({error})", words.join(" "));
    Err(Failure::silent(ExitKind::Error))
}

fn quoted(word: &OsString) -> String {
    go_formats::quote(std::os::unix::ffi::OsStrExt::as_bytes(word.as_os_str()))
}
