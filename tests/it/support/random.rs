//! Ways to choose test input that `fastrand` lacks.

use fastrand::Rng;

pub(crate) trait RngExt {
    /// True with a probability of `per_mille` in 1000.
    fn chance(&mut self, per_mille: u64) -> bool;

    /// One of `choices`, all equally likely.
    fn pick<T: Clone>(&mut self, choices: &[T]) -> T;

    /// One of `choices`, with a probability proportional to its weight.
    fn weighted<T: Clone>(&mut self, choices: &[(u64, T)]) -> T;
}

impl RngExt for Rng {
    fn chance(&mut self, per_mille: u64) -> bool {
        self.u64(..1_000) < per_mille
    }

    fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        self.choice(choices).unwrap().clone()
    }

    fn weighted<T: Clone>(&mut self, choices: &[(u64, T)]) -> T {
        let total: u64 = choices.iter().map(|(weight, _)| weight).sum();
        let mut left = self.u64(..total);
        for (weight, choice) in choices {
            if left < *weight {
                return choice.clone();
            }
            left -= weight;
        }
        choices[0].1.clone()
    }
}
