//! The URLs at which members are followed, and which of them speaks for each member.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use tonic::Status;

use super::probe::{Observed, Position, Probe, State, interval};
use super::summary::{MemberRow, Summary};
use crate::session::Session;
use crate::session::connection_hints::print_hints;
use etcd_base::types::etcd_error::EtcdError;
use etcd_base::types::go_formats::escape;
use etcd_command::failure::{ExitKind, Failure};
use etcd_net::client::Client;
use etcd_proto::etcdserverpb::Member;
use etcd_proto::load::ActivityRequest;

/// A member that is silent for two intervals and this long is shown as not responding.
const GRACE: Duration = Duration::from_secs(2);

struct Source {
    url: String,
    /// Whether the user named the URL, rather than the member list.
    is_given: bool,
    /// `None` if the URL is unusable.
    client: Option<Client>,
    /// `None` while an earlier source reports for the same member.
    probe: Option<LocalBoxFuture<'static, Infallible>>,
    observed: Rc<RefCell<Observed>>,
    lag: u64,
}

impl Source {
    fn position(&self) -> Option<Position> {
        self.observed.borrow().position
    }
}

pub(super) struct Sources<'a> {
    session: &'a Session,
    request: ActivityRequest,
    timeout: Duration,
    /// The given endpoints come first.
    all: Vec<Source>,
    members: Vec<Member>,
}

impl<'a> Sources<'a> {
    pub(super) fn new(session: &'a Session, request: ActivityRequest, timeout: Duration) -> Self {
        let mut sources = Self { session, request, timeout, all: Vec::new(), members: Vec::new() };
        for url in session.usable_options().endpoints {
            sources.add(url, true);
        }
        sources.start_and_stop_probes();
        sources
    }

    pub(super) fn interval(&self) -> Duration {
        interval(&self.request)
    }

    /// Runs the probes until one has news. Nothing is lost if the future is dropped.
    pub(super) async fn changed(&mut self) {
        poll_fn(|context| {
            for probe in self.all.iter_mut().filter_map(|source| source.probe.as_mut()) {
                let Poll::Pending = probe.as_mut().poll(context);
            }
            let is_changed = self.all.iter().any(|source| source.observed.borrow().is_changed);
            if is_changed { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.measure_lag();
        self.follow_member_list();
        self.start_and_stop_probes();
    }

    fn add(&mut self, url: String, is_given: bool) {
        if self.all.iter().any(|source| source.url == url) {
            return;
        }
        let (client, state) = match self.session.at(&url) {
            Ok(client) => (Some(client), State::Connecting),
            Err(failure) => (None, State::Down(failure.message.unwrap_or_default())),
        };
        let observed = Observed { state, is_changed: true, ..Observed::default() };
        let observed = Rc::new(RefCell::new(observed));
        self.all.push(Source { url, is_given, client, probe: None, observed, lag: 0 });
    }

    /// The cluster of the first endpoint that has responded.
    fn cluster(&self) -> Option<u64> {
        self.all.iter().find_map(Source::position).map(|position| position.cluster)
    }

    fn state(&self, source: &Source) -> State {
        let observed = source.observed.borrow();
        let is_foreign = observed.position.is_some_and(|at| Some(at.cluster) != self.cluster());
        let max_age = self.interval() * 2 + GRACE;
        let is_stale = observed.updated_at.is_some_and(|at| at.elapsed() > max_age);
        match &observed.state {
            state if is_foreign && state.is_reachable() => {
                State::Down(format!("{} is in another cluster", source.url))
            }
            State::Reporting(_) | State::Unsupported if is_stale => State::Unresponsive,
            state => state.clone(),
        }
    }

    fn reachable(&self) -> impl Iterator<Item = &Source> {
        self.all.iter().filter(|source| source.probe.is_some() && self.state(source).is_reachable())
    }

    /// Members report at different moments. A report is compared only with those that came before
    /// it, or all entries committed since would count as lag.
    fn measure_lag(&mut self) {
        let committed = self.reachable().filter_map(Source::position).map(|at| at.committed).max();
        for source in &mut self.all {
            if std::mem::take(&mut source.observed.borrow_mut().is_changed) {
                let applied = source.position().unwrap_or_default().applied;
                source.lag = committed.unwrap_or_default().saturating_sub(applied);
            }
        }
    }

    fn follow_member_list(&mut self) {
        let lists = self.reachable().filter_map(|source| source.observed.borrow().members.clone());
        // During a transition to mutual TLS, only the members that have been taken over list TLS.
        let has_tls = |it: &Member| it.client_ur_ls.iter().any(|url| url.starts_with("https://"));
        let best = lists.max_by_key(|(applied, members)| (members.iter().any(has_tls), *applied));
        let Some((_, mut members)) = best else { return };
        // A gRPC proxy lists itself, without an ID.
        members.retain(|member| member.id != 0);
        let urls: Vec<&String> = members.iter().flat_map(|member| &member.client_ur_ls).collect();
        self.all.retain(|source| source.is_given || urls.contains(&&source.url));
        for url in urls {
            self.add(url.clone(), false);
        }
        self.members = members;
    }

    /// Keeps one call open to each member, however many URLs lead to it.
    fn start_and_stop_probes(&mut self) {
        let mut covered = Vec::new();
        let mut needed = Vec::new();
        for source in &self.all {
            let member = source.position().map(|position| position.member);
            needed.push(!covered.contains(&member));
            if matches!(self.state(source), State::Reporting(_)) {
                covered.push(member);
            }
        }
        for (source, is_needed) in self.all.iter_mut().zip(needed) {
            let Some(client) = &source.client else { continue };
            if !is_needed {
                source.probe = None;
                source.observed.borrow_mut().state = State::Connecting;
            } else if source.probe.is_none() {
                let probe = Probe {
                    client: client.elsewhere(),
                    request: self.request.clone(),
                    timeout: self.timeout,
                    observed: Rc::clone(&source.observed),
                };
                source.probe = Some(Box::pin(probe.run()));
            }
        }
    }

    pub(super) fn summary(&self) -> Summary {
        let mut members = self.members.clone();
        // Endpoints stand in for members that no list names.
        for source in self.all.iter().filter(|source| source.is_given) {
            let id = source.position().unwrap_or_default().member;
            let is_listed = id != 0 && members.iter().any(|member| member.id == id);
            let responds = id != 0 && source.observed.borrow().state.is_reachable();
            if !is_listed && (responds || self.members.is_empty()) {
                let client_ur_ls = vec![source.url.clone()];
                members.push(Member { id, client_ur_ls, ..Member::default() });
            }
        }
        Summary::merge(members.iter().map(|member| self.row(member)).collect())
    }

    /// The member as the best of its sources has it.
    fn row(&self, member: &Member) -> MemberRow {
        let mut row = MemberRow {
            id: member.id,
            name: member.name.clone(),
            state: State::Down("not started".to_owned()),
            ..MemberRow::default()
        };
        let states = self.all.iter().filter_map(|source| Some((source, self.of(member, source)?)));
        if let Some((source, state)) = states.min_by_key(|(_, state)| preference(state)) {
            if let State::Reporting(report) = &state {
                row.name.clone_from(&report.name);
            }
            if matches!(state, State::Reporting(_) | State::Unsupported) {
                row.position = source.position();
                row.lag = source.lag;
            }
            row.url = source.url.clone();
            row.state = state;
        }
        row
    }

    /// What a source says about a member, if anything.
    fn of(&self, member: &Member, source: &Source) -> Option<State> {
        let state = self.state(source);
        let is_advertised = member.client_ur_ls.contains(&source.url);
        match source.position() {
            Some(position) if position.member == member.id => Some(state),
            Some(_) if is_advertised && state.is_reachable() => Some(State::Down(format!(
                "the client URL {} leads to another member; add an address that reaches this \
                 member directly to --endpoints",
                source.url
            ))),
            // An endpoint that has yet to respond may turn out to be any member.
            None if source.is_given && matches!(state, State::Connecting) => Some(state),
            _ => is_advertised.then_some(state),
        }
    }

    /// The error for a summary in which no member reports. Prints the hints for connection errors.
    pub(super) async fn failure(&self, summary: &Summary) -> Failure {
        let mut reasons = Vec::new();
        for member in &summary.members {
            let reason = match &member.state {
                State::Denied(reason) if EtcdError::RoleDenied.is_in(reason) => {
                    return Failure::new(ExitKind::Error, escape(reason.as_bytes()));
                }
                State::Denied(reason) => {
                    let text = format!(
                        "{}: top needs the root role; pass --user or --cert for a user with that \
                         role",
                        escape(reason.as_bytes())
                    );
                    return Failure::new(ExitKind::Error, text);
                }
                State::Unsupported => {
                    "the server does not report client activity: it is a Go etcd, an older \
                     release or a proxy"
                }
                State::Down(reason) => reason.as_str(),
                _ => "no response",
            };
            reasons.push(escape(format!("{}: {reason}", member.label()).as_bytes()));
        }
        let given = self.all.iter().filter(|source| source.is_given);
        for client in given.filter_map(|source| source.client.as_ref()) {
            print_hints(client, &Status::unavailable("no connection")).await;
        }
        Failure::new(
            ExitKind::Error,
            format!("no member reports its activity: {}", reasons.join("; ")),
        )
    }
}

/// Lower is better.
fn preference(state: &State) -> u8 {
    match state {
        State::Reporting(_) => 0,
        State::Connecting => 1,
        State::Unsupported => 2,
        State::Denied(_) => 3,
        State::Unresponsive => 4,
        State::Down(_) => 5,
    }
}
