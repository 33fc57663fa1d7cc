/* Deterministic randomness and time for a simulation, preloaded into the process that runs a seed.
 *
 * getrandom() returns a SplitMix64 sequence seeded by SIMULATION_SEED, the same in every thread. The
 * thread that creates an epoll instance gets a virtual clock, which barely advances while there is
 * work and jumps to the end of each idle wait. All other threads keep the system's clock.
 */
#define _GNU_SOURCE
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Above any real uptime, so that instants of the system clock lie in the virtual past. */
#define BEGIN_MONOTONIC 1000000000ULL
#define BEGIN_REAL 1700000000ULL
/* How long to wait for another thread before the simulation counts as stuck. */
#define IDLE_TIMEOUT_MS 20000

static __thread uint64_t random_state;
static __thread int simulated;
static __thread uint64_t passed; /* ns */

/* Nanoseconds that pass with each non-blocking poll; without them, a loop that spins until a
 * deadline would never end. */
#define POLL_STEP_NS 100000

static uint64_t next_random(void) {
    if (!random_state) {
        const char *seed = getenv("SIMULATION_SEED");
        random_state = (seed ? strtoull(seed, NULL, 10) : 0) * 2 + 1;
    }
    uint64_t z = random_state += 0x9E3779B97F4A7C15ULL;
    z = (z ^ (z >> 30)) * 0xBF58476D1CE4E5B9ULL;
    z = (z ^ (z >> 27)) * 0x94D049BB133111EBULL;
    return z ^ (z >> 31);
}

ssize_t getrandom(void *buffer, size_t length, unsigned flags) {
    (void)flags;
    for (size_t done = 0; done < length; done += 8) {
        uint64_t bytes = next_random();
        memcpy((char *)buffer + done, &bytes, length - done < 8 ? length - done : 8);
    }
    return length;
}

int getentropy(void *buffer, size_t length) {
    getrandom(buffer, length, 0);
    return 0;
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    if (!simulated || (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME))
        return syscall(SYS_clock_gettime, clock, now);
    now->tv_sec = (clock == CLOCK_REALTIME ? BEGIN_REAL : BEGIN_MONOTONIC) + passed / 1000000000;
    now->tv_nsec = passed % 1000000000;
    return 0;
}

int epoll_create1(int flags) {
    simulated = 1;
    return syscall(SYS_epoll_create1, flags);
}

int epoll_wait(int poll, struct epoll_event *events, int max_events, int timeout) {
    if (simulated && timeout == 0)
        passed += POLL_STEP_NS;
    if (!simulated || timeout == 0)
        return syscall(SYS_epoll_pwait, poll, events, max_events, timeout, NULL, 8);
    int found = syscall(SYS_epoll_pwait, poll, events, max_events, timeout < 0 ? IDLE_TIMEOUT_MS : 0, NULL, 8);
    if (found == 0 && timeout < 0) {
        fprintf(stderr, "the simulation is stuck: nothing is left to wait for\n");
        abort();
    }
    if (found == 0)
        passed += timeout * 1000000ULL;
    return found;
}
