/* Slows down the monotonic clock of a process (LD_PRELOAD); see meters.py for the reason.
 *
 * SLOW_CLOCK_FILE names a file of 8 bytes: the time in nanoseconds from which the clock runs slowly, or 0 for never.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define SLOWER 200
#define NS_PER_S 1000000000

static const volatile int64_t *since_ns;

__attribute__((constructor)) static void map_file(void) {
    since_ns = mmap(NULL, sizeof *since_ns, PROT_READ, MAP_SHARED, open(getenv("SLOW_CLOCK_FILE"), O_RDONLY), 0);
    if (since_ns == MAP_FAILED)
        abort();
}

int clock_gettime(clockid_t clock, struct timespec *now) {
    int failed = syscall(SYS_clock_gettime, clock, now);
    if (failed || !since_ns || !*since_ns || (clock != CLOCK_MONOTONIC && clock != CLOCK_MONOTONIC_COARSE))
        return failed;
    int64_t ns = now->tv_sec * NS_PER_S + now->tv_nsec;
    if (ns > *since_ns)
        ns = *since_ns + (ns - *since_ns) / SLOWER;
    *now = (struct timespec){ns / NS_PER_S, ns % NS_PER_S};
    return 0;
}

/* Python computes the deadline of a thread from the slow clock, and the kernel compares it with the true one. */
static struct timespec true_deadline(clockid_t clock, const struct timespec *deadline) {
    int64_t ns = deadline->tv_sec * NS_PER_S + deadline->tv_nsec;
    if (clock == CLOCK_MONOTONIC && *since_ns && ns > *since_ns)
        ns = *since_ns + (ns - *since_ns) * SLOWER;
    return (struct timespec){ns / NS_PER_S, ns % NS_PER_S};
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    struct timespec until = true_deadline(CLOCK_MONOTONIC, deadline);
    return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &until);
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline) {
    struct timespec until = true_deadline(clock, deadline);
    __typeof__(sem_clockwait) *wait = dlsym(RTLD_NEXT, "sem_clockwait");
    return wait(semaphore, clock, &until);
}
