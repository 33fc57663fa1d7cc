//! One operation on one key, as its client saw it.

/// The value of a key; every write uses a unique one.
pub type Value = u64;

/// What a client requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Get,
    Put(Value),
    Delete,
    /// Sets the key to `to` if it holds `from`.
    Swap {
        from: Option<Value>,
        to: Value,
    },
}

/// The result that a client received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Read(Option<Value>),
    /// The put or delete was acknowledged.
    Done,
    /// Whether the swap's comparison succeeded.
    Swapped(bool),
    /// No response: the operation may have taken effect, may do so later, or never.
    Unknown,
}

/// One operation with its call and return times, in nanoseconds since the workload began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation {
    pub client: usize,
    pub key: usize,
    pub action: Action,
    pub outcome: Outcome,
    pub called: u64,
    /// When the response arrived; meaningless if the outcome is unknown.
    pub returned: u64,
}

impl Operation {
    /// The key's value after this operation, if the operation is consistent with the value
    /// `before`.
    pub fn after(&self, before: Option<Value>) -> Option<Option<Value>> {
        match (self.action, self.outcome) {
            (Action::Get, Outcome::Read(read)) => (read == before).then_some(before),
            (Action::Put(value), Outcome::Done | Outcome::Unknown) => Some(Some(value)),
            (Action::Delete, Outcome::Done | Outcome::Unknown) => Some(None),
            (Action::Swap { from, to }, Outcome::Swapped(done)) => {
                let next = if done { Some(to) } else { before };
                (done == (from == before)).then_some(next)
            }
            (Action::Swap { from, to }, Outcome::Unknown) => {
                Some(if from == before { Some(to) } else { before })
            }
            _ => None,
        }
    }

    /// Whether the client received a response.
    pub fn known(&self) -> bool {
        self.outcome != Outcome::Unknown
    }

    /// The value that this operation writes, if any.
    pub fn writes(&self) -> Option<Value> {
        match self.action {
            Action::Put(value) | Action::Swap { to: value, .. } => Some(value),
            Action::Get | Action::Delete => None,
        }
    }

    /// The value that this operation proves the key to have held, if any.
    pub fn saw(&self) -> Option<Value> {
        match (self.action, self.outcome) {
            (_, Outcome::Read(value)) => value,
            (Action::Swap { from, .. }, Outcome::Swapped(true)) => from,
            _ => None,
        }
    }
}
