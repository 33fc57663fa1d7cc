//! Tells a member that has restarted from a second process under its ID.
//!
//! Each process has a random number. One that called before another one responded, and calls again
//! afterwards, has run at the same time as that one. No clock is needed for that.

/// Of the processes of one member, so many that have called and that are displaced are remembered.
const MAX_REMEMBERED: usize = 8;

/// The processes of another member, as this member has met them.
#[derive(Clone, Debug, Default)]
pub struct Processes {
    /// Those that have called or responded, and are not displaced.
    heard: Vec<u64>,
    displaced: Vec<(u64, Route)>,
}

/// How a process was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// At the member's peer URLs, so it is the one that the cluster means.
    Listed,
    /// Through its own tunnel, so it may be the second one itself.
    Tunnel,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Calling {
    Known,
    /// It is admitted, and the member should be asked which process responds.
    New,
    /// It runs beside one that was reached by this route.
    Second(Route),
}

impl Processes {
    pub fn hear(&mut self, process: u64) -> Calling {
        if let Some((_, route)) = self.displaced.iter().find(|(other, _)| *other == process) {
            return Calling::Second(*route);
        }
        if self.heard.contains(&process) {
            return Calling::Known;
        }
        remember(&mut self.heard, process);
        Calling::New
    }

    /// The processes that have begun by now. Note them before the member is asked.
    pub fn begun(&self) -> Vec<u64> {
        self.heard.iter().copied().chain(self.displaced.iter().map(|(it, _)| *it)).collect()
    }

    /// Notes the process that has responded to a request, before which `earlier` had begun.
    pub fn reached(&mut self, process: u64, route: Route, earlier: &[u64]) {
        self.heard.retain(|it| *it != process && !earlier.contains(it));
        self.displaced.retain(|(it, _)| *it != process && !earlier.contains(it));
        for other in earlier.iter().rev().filter(|it| **it != process) {
            remember(&mut self.displaced, (*other, route));
        }
        remember(&mut self.heard, process);
    }

    /// Notes that no process responds. One that was refused only for a tunnel may open its own now.
    pub fn missed(&mut self) {
        self.displaced.retain(|(_, route)| *route == Route::Listed);
    }
}

fn remember<T>(list: &mut Vec<T>, item: T) {
    list.drain(..list.len().saturating_sub(MAX_REMEMBERED - 1));
    list.push(item);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays every order of seven events in the life of one member that restarts. Its responses may
    /// arrive late, and in any order.
    fn play(seen: &Processes, running: u64, requests: &[(Vec<u64>, Option<u64>)], left: usize) {
        let mut heard = seen.clone();
        assert!(!matches!(heard.hear(running), Calling::Second(_)), "{seen:?}");
        let Some(left) = left.checked_sub(1) else { return };
        play(&heard, running, requests, left);
        play(seen, running + 1, requests, left);
        play(seen, running, &[requests, &[(seen.begun(), None)]].concat(), left);
        for (position, (earlier, responder)) in requests.iter().enumerate() {
            let mut seen = seen.clone();
            let mut requests = requests.to_vec();
            if let Some(responder) = responder {
                seen.reached(*responder, Route::Listed, earlier);
                requests.remove(position);
            } else {
                requests[position].1 = Some(running);
            }
            play(&seen, running, &requests, left);
        }
    }

    #[test]
    fn a_member_that_restarts_is_never_taken_for_a_second_process() {
        play(&Processes::default(), 1, &[], 7);
    }

    #[test]
    fn a_process_that_calls_beside_the_one_that_responds_is_the_second() {
        let mut seen = Processes::default();
        // Many restarts must not make it forget the newest caller.
        for process in 10..30 {
            seen.reached(process, Route::Listed, &seen.begun());
        }
        assert_eq!([2, 2].map(|it| seen.hear(it)), [Calling::New, Calling::Known]);
        seen.reached(29, Route::Listed, &seen.begun());
        seen.missed();
        assert_eq!(
            [29, 2].map(|it| seen.hear(it)),
            [Calling::Known, Calling::Second(Route::Listed)]
        );
    }

    #[test]
    fn a_process_in_a_tunnel_yields_to_the_one_at_the_peer_urls() {
        let mut seen = Processes::default();
        seen.hear(1);
        seen.reached(2, Route::Tunnel, &seen.begun());
        assert_eq!(seen.hear(1), Calling::Second(Route::Tunnel));
        let mut alone = seen.clone();
        alone.missed();
        assert_eq!(alone.hear(1), Calling::New);
        seen.reached(1, Route::Listed, &seen.begun());
        assert_eq!(
            [1, 2].map(|it| seen.hear(it)),
            [Calling::Known, Calling::Second(Route::Listed)]
        );
    }
}
