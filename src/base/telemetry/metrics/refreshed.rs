//! A labelled gauge whose series are made anew at each scrape.

use std::sync::Arc;

use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};

use super::Registry;

type Fill = dyn Fn(&IntGaugeVec) + Send;

#[derive(Clone)]
struct Refreshed {
    gauges: IntGaugeVec,
    /// The lock keeps one scrape from clearing the series of another.
    fill: Arc<Mutex<Box<Fill>>>,
}

impl Collector for Refreshed {
    fn desc(&self) -> Vec<&Desc> {
        self.gauges.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let fill = self.fill.lock();
        self.gauges.reset();
        (*fill)(&self.gauges);
        self.gauges.collect()
    }
}

impl Registry {
    /// Registers a gauge that has only the series which `fill` sets at each scrape.
    pub fn refreshed_gauge_vec(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        fill: impl Fn(&IntGaugeVec) + Send + 'static,
    ) {
        let fill: Box<Fill> = Box::new(fill);
        self.make(name, || {
            let gauges = IntGaugeVec::new(Opts::new(name, help), labels)?;
            Ok(Refreshed { gauges, fill: Arc::new(Mutex::new(fill)) })
        });
    }
}
