/*
 * An LD_PRELOAD library that hangs, slows or fails the calls of all threads on files below FAULTY_DISK_DIRECTORY.
 * faulty-disk.ts selects the fault in the file FAULTY_DISK_CONTROL. That file is mapped, so a healthy disk costs no system call.
 */

#define _GNU_SOURCE
#undef _FORTIFY_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/statfs.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <unistd.h>

#define POLL_US 10000

/* The same order as in faulty-disk.ts. */
enum mode { HEALTHY, HUNG, HUNG_WRITES, SLOW, FAILING };
enum call { READ, CHANGE, WRITE, SYNC };

static const volatile struct {
  int32_t mode;
  int32_t sync_ms;
} *control;
static const char *directory;

__attribute__((constructor)) static void map_control_file(void) {
  const char *file = getenv("FAULTY_DISK_CONTROL");
  if (file == NULL) return;
  directory = strdup(getenv("FAULTY_DISK_DIRECTORY"));
  int fd = open(file, O_RDONLY);
  control = mmap(NULL, sizeof *control, PROT_READ, MAP_SHARED, fd, 0);
  if (control == MAP_FAILED) abort();
  close(fd);
}

/* `path` is relative to `fd`, as in openat(2). An empty path means `fd` itself. */
static bool is_on_disk(int fd, const char *path) {
  char base[PATH_MAX] = "";
  if (path[0] != '/') {
    char link[32] = "/proc/self/cwd";
    if (fd != AT_FDCWD) snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    if (readlink(link, base, sizeof base - 2) < 0) return false;
    strcat(base, "/");
  }
  char full[2 * PATH_MAX];
  snprintf(full, sizeof full, "%s%s/", base, path);
  size_t length = strlen(directory);
  return strncmp(full, directory, length) == 0 && full[length] == '/';
}

/* Delays a call as the current fault requires. Returns false and sets errno if the call must fail. */
static bool admit(enum call call, int fd, const char *path) {
  if (control == NULL || control->mode == HEALTHY || !is_on_disk(fd, path)) return true;
  while (control->mode == HUNG || (control->mode == HUNG_WRITES && call != READ)) usleep(POLL_US);
  if (call == SYNC || (call == WRITE && (fcntl(fd, F_GETFL) & O_DSYNC))) {
    for (long us = 0; control->mode == SLOW && us < 1000L * control->sync_ms; us += POLL_US) usleep(POLL_US);
  }
  if (control->mode != FAILING || call == READ) return true;
  errno = EIO;
  return false;
}

#define FIND_REAL(name)      \
  static typeof(name) *real; \
  if (real == NULL) real = dlsym(RTLD_NEXT, #name)

#define ON_DESCRIPTOR(call, type, name, parameters, ...) \
  type name parameters {                                 \
    FIND_REAL(name);                                     \
    return admit(call, fd, "") ? real(__VA_ARGS__) : -1; \
  }

#define ON_PATH(call, name, parameters, ...)                     \
  int name parameters {                                          \
    FIND_REAL(name);                                             \
    return admit(call, AT_FDCWD, path) ? real(__VA_ARGS__) : -1; \
  }

typedef const struct iovec *vector;
typedef int (*entry_filter)(const struct dirent64 *);
typedef int (*entry_order)(const struct dirent64 **, const struct dirent64 **);

ON_DESCRIPTOR(READ, ssize_t, read, (int fd, void *data, size_t size), fd, data, size)
ON_DESCRIPTOR(READ, ssize_t, pread64, (int fd, void *data, size_t size, off64_t at), fd, data, size, at)
ON_DESCRIPTOR(WRITE, ssize_t, write, (int fd, const void *data, size_t size), fd, data, size)
ON_DESCRIPTOR(WRITE, ssize_t, writev, (int fd, vector data, int count), fd, data, count)
ON_DESCRIPTOR(WRITE, ssize_t, pwrite64, (int fd, const void *data, size_t size, off64_t at), fd, data, size, at)
ON_DESCRIPTOR(WRITE, ssize_t, pwritev, (int fd, vector data, int count, off_t at), fd, data, count, at)
ON_DESCRIPTOR(WRITE, ssize_t, pwritev64, (int fd, vector data, int count, off64_t at), fd, data, count, at)
ON_DESCRIPTOR(CHANGE, int, ftruncate64, (int fd, off64_t size), fd, size)
ON_DESCRIPTOR(SYNC, int, fsync, (int fd), fd)
ON_DESCRIPTOR(SYNC, int, fdatasync, (int fd), fd)

ON_PATH(READ, access, (const char *path, int mode), path, mode)
ON_PATH(READ, scandir64, (const char *path, struct dirent64 ***list, entry_filter filter, entry_order order),
        path, list, filter, order)
ON_PATH(CHANGE, link, (const char *from, const char *path), from, path)
ON_PATH(CHANGE, rename, (const char *from, const char *path), from, path)
ON_PATH(CHANGE, mkdir, (const char *path, mode_t mode), path, mode)
ON_PATH(CHANGE, rmdir, (const char *path), path)
ON_PATH(CHANGE, unlink, (const char *path), path)

/* Hides the type of the real file system, because a local one never blocks the `stat` of an open file. */
int statfs64(const char *path, struct statfs64 *result) {
  FIND_REAL(statfs64);
  admit(READ, AT_FDCWD, path);
  if (real(path, result) < 0) return -1;
  if (control != NULL && is_on_disk(AT_FDCWD, path)) result->f_type = 0;
  return 0;
}

int open64(const char *path, int flags, ...) {
  FIND_REAL(open64);
  bool creates = (flags & O_CREAT) || (flags & O_TMPFILE) == O_TMPFILE;
  va_list rest;
  va_start(rest, flags);
  mode_t mode = creates ? va_arg(rest, mode_t) : 0;
  va_end(rest);
  return admit(creates ? CHANGE : READ, AT_FDCWD, path) ? real(path, flags, mode) : -1;
}

/* libuv calls statx(2) without the C library's wrapper. */
long syscall(long number, ...) {
  FIND_REAL(syscall);
  long args[6];
  va_list rest;
  va_start(rest, number);
  for (int i = 0; i < 6; i++) args[i] = va_arg(rest, long);
  va_end(rest);
  if (number == SYS_statx && args[1] != 0) admit(READ, args[0], (const char *)args[1]);
  return real(number, args[0], args[1], args[2], args[3], args[4], args[5]);
}
