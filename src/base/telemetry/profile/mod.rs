//! CPU profiles of this process, in the format of `pprof`.

mod mapping;
mod proto;

use std::io::{self, Write};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use pprof::protos::Message;
use pprof::{ProfilerGuard, ProfilerGuardBuilder};

/// Samples per second of processor time, as Go's profiler takes them.
const FREQUENCY: i32 = 100;

#[derive(Debug, thiserror::Error)]
pub enum ProfileError {
    /// Only one profile can run at a time, because profiles share `SIGPROF`.
    #[error("cpu profiling already in use")]
    Busy,
    #[error("{0}")]
    Profiler(pprof::Error),
    #[error("evaluating the samples failed: {0}")]
    Evaluation(tokio::task::JoinError),
    #[error("packing the profile failed: {0}")]
    Pack(#[from] io::Error),
}

/// Samples all threads for `duration` and returns a gzipped profile. It has addresses, and names
/// unless the program is stripped.
pub async fn cpu(duration: Duration) -> Result<Vec<u8>, ProfileError> {
    let guard = start()?;
    tokio::time::sleep(duration).await;
    // Symbolization reads the program's debug information, which would block a runtime thread for
    // too long.
    let evaluate = tokio::task::spawn_blocking(move || evaluate(&guard));
    evaluate.await.map_err(ProfileError::Evaluation)?
}

fn start() -> Result<ProfilerGuard<'static>, ProfileError> {
    ProfilerGuardBuilder::default()
        .frequency(FREQUENCY)
        // Unwinding from inside these libraries could deadlock on a lock that the interrupted
        // thread holds.
        .blocklist(&["libc", "libgcc", "pthread", "vdso"])
        .build()
        .map_err(|error| match error {
            pprof::Error::Running => ProfileError::Busy,
            other => ProfileError::Profiler(other),
        })
}

fn evaluate(guard: &ProfilerGuard<'static>) -> Result<Vec<u8>, ProfileError> {
    let report = guard.report().build_unresolved().map_err(ProfileError::Profiler)?;
    let program = mapping::Mapping::of_this_program()?;
    let profile = proto::encode(&report, &program).encode_to_vec();
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(&profile)?;
    Ok(encoder.finish()?)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use pprof::protos::{Location, Profile};

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_profile_names_what_runs() {
        let stop = Arc::new(AtomicBool::new(false));
        let spinner = Arc::clone(&stop);
        let busy = std::thread::spawn(move || spin_for_the_profile(&spinner));
        let packed = cpu(Duration::from_millis(300)).await.unwrap();
        stop.store(true, Ordering::Relaxed);
        assert!(busy.join().unwrap() > 0);
        let mut bytes = Vec::new();
        flate2::read::GzDecoder::new(packed.as_slice()).read_to_end(&mut bytes).unwrap();
        let profile = Profile::decode(bytes.as_slice()).unwrap();
        assert_eq!(profile.period, 10_000_000);
        let named = |needle| profile.string_table.iter().any(|name| name.contains(needle));
        assert!(named("spin_for_the_profile"), "{:?}", profile.string_table);
        assert!(profile.sample.iter().all(|sample| sample.value.len() == 2));
        assert!(!named("perf_signal_handler"), "{:?}", profile.string_table);

        // What `pprof` needs if the program is stripped.
        let [program] = &profile.mapping[..] else { panic!("{:?}", profile.mapping) };
        let path = &profile.string_table[usize::try_from(program.filename).unwrap()];
        assert_eq!(std::path::Path::new(path), std::env::current_exe().unwrap());
        let spin = (spin_for_the_profile as *const ()).addr() as u64;
        assert!((program.memory_start..program.memory_limit).contains(&spin));
        let is_in_spin = |location: &Location| (spin..spin + 512).contains(&location.address);
        assert!(profile.location.iter().any(is_in_spin));
    }

    #[inline(never)]
    fn spin_for_the_profile(stop: &AtomicBool) -> u64 {
        let mut n = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            n = std::hint::black_box(n + 1);
        }
        n
    }
}
