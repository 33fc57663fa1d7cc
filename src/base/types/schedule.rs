//! When a certificate is renewed, and when a renewal that has not happened is reported. The log,
//! `etcd cert status`, doctor and the alerts take their thresholds from here.

const DAY: i64 = 86_400;
/// Seconds by which certificates are backdated, so that machines with a slow clock accept them.
pub const BACKDATED: i64 = 3600;
/// Nothing is overdue while it has more seconds left than this.
pub const MAX_NOTICE: i64 = 30 * DAY;

/// The validity period of a certificate, in Unix seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub not_before: i64,
    pub not_after: i64,
    pub is_ca: bool,
}

impl Schedule {
    /// The seconds that the certificate was issued for, not counting the backdating.
    pub fn life(self) -> i64 {
        let span = self.not_after.saturating_sub(self.not_before).max(0);
        if span > BACKDATED { span - BACKDATED } else { span }
    }

    /// After two thirds of the lifetime, but for a CA no earlier than half a year before its expiry.
    pub fn due_at(self) -> i64 {
        let third = self.life() / 3;
        self.not_after - if self.is_ca { third.min(180 * DAY) } else { third }
    }

    /// A leaf gets a thirtieth of its lifetime to be renewed in. A CA needs an operator, who gets
    /// the whole notice however short its lifetime is.
    pub fn overdue_at(self) -> i64 {
        self.not_after - if self.is_ca { MAX_NOTICE } else { MAX_NOTICE.min(self.life() * 3 / 10) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leaf_is_never_overdue_before_it_has_had_time_to_be_renewed() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..10_000 {
            let life = random.i64(60..120) << random.u32(..23);
            let schedule = Schedule { not_before: -BACKDATED, not_after: life, is_ca: false };
            assert!(schedule.overdue_at() - schedule.due_at() >= life / 30, "{life}");
            assert!(schedule.overdue_at() < life, "{life}");
        }
        let usual = Schedule { not_before: -BACKDATED, not_after: 90 * DAY, is_ca: false };
        assert_eq!([usual.due_at(), usual.overdue_at()], [60 * DAY, 63 * DAY]);
    }
}
