/*
 * Models a cloud volume for the files below the directory $VOLUME. Load it into a server with LD_PRELOAD. All processes of
 * the server share the state in the file $VOLUME.volume, which volume.ts creates. Real syncs are skipped, so the machine's
 * own disk hardly matters.
 *
 * - A read that misses the modeled system cache costs the latency, one operation and its bytes.
 * - Sequential reads are read ahead, and adjacent writes are merged, both up to OPERATION_BYTES.
 * - A write is charged when it is issued, but only a sync waits for it.
 * - Syncing a file that has grown costs another write, for the file system's journal.
 */

#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <limits.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <time.h>
#include <unistd.h>

enum {
  BLOCK_BYTES = 4096,
  OPERATION_BYTES = 256 * 1024,
  JOURNAL_BYTES = 3 * BLOCK_BYTES,
  TRACKED_BLOCKS = 1 << 21,
  MAX_FILES = 4096,
  /* Read-ahead starts after this many reads that each continue the previous one. */
  SEQUENTIAL_READS = 2,
};

static const long SECOND_NS = 1000000000;
/* An idle volume saves up capacity for this long. */
static const long BURST_NS = SECOND_NS / 20;
/* Buffered writes wait once the volume is this far behind. */
static const long MAX_BACKLOG_NS = 2 * SECOND_NS;

typedef struct {
  long key;
  /* The value of `cache_fills` when the block entered the cache or was last renewed. */
  long fill;
  long ready_ns;
} Block;

static struct {
  /* volume.ts writes these fields, and reads the two counters after them. */
  long is_limited, latency_ns, operations_per_second, bytes_per_second, cache_blocks;
  atomic_long reads, writes;
  /* The times until which the two limits are used up. */
  atomic_long operations_ns, bytes_ns;
  atomic_long cache_fills;
  Block blocks[TRACKED_BLOCKS];
} *volume;

typedef struct {
  /* 0 if the file is not on the volume. */
  ino_t inode;
  long size;
  long read_end, sequential_reads, read_ahead_end;
  long write_end, merged_bytes;
  bool is_synchronous, has_grown;
} File;

static File files[MAX_FILES];
static char *directory;

__attribute__((constructor)) static void attach(void) {
  if (getenv("VOLUME") == NULL) errx(1, "VOLUME is not set");
  /* PostgreSQL overwrites its environment with the process title. */
  directory = strdup(getenv("VOLUME"));
  char path[PATH_MAX];
  snprintf(path, sizeof path, "%s.volume", directory);
  int fd = syscall(SYS_openat, AT_FDCWD, path, O_RDWR);
  if (fd < 0 || ftruncate(fd, sizeof *volume) != 0) err(1, "%s", path);
  volume = mmap(NULL, sizeof *volume, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
  if (volume == MAP_FAILED) err(1, "%s", path);
  close(fd);
}

static long max(long a, long b) { return a > b ? a : b; }

static long divide_up(long dividend, long divisor) { return (dividend + divisor - 1) / divisor; }

static long now_ns(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec * SECOND_NS + time.tv_nsec;
}

static void sleep_until(long ns) {
  struct timespec time = {ns / SECOND_NS, ns % SECOND_NS};
  while (now_ns() < ns) clock_nanosleep(CLOCK_MONOTONIC, TIMER_ABSTIME, &time, NULL);
}

static long reserve(atomic_long *used_until_ns, long cost_ns, long start_ns) {
  long previous = *used_until_ns, next;
  do next = max(previous, start_ns - BURST_NS) + cost_ns;
  while (!atomic_compare_exchange_weak(used_until_ns, &previous, next));
  return next;
}

/* Returns the time at which the request completes. */
static long submit(long operations, long bytes) {
  if (!volume->is_limited) return 0;
  long start = now_ns();
  long by_count = reserve(&volume->operations_ns, operations * SECOND_NS / volume->operations_per_second, start);
  long by_size = reserve(&volume->bytes_ns, bytes * SECOND_NS / volume->bytes_per_second, start);
  return max(start, max(by_count, by_size)) + volume->latency_ns;
}

/* Compares the inode, because the descriptor may have been closed and reused. */
static File *find_file(int fd) {
  struct stat status;
  if (fd < 0 || fd >= MAX_FILES || files[fd].inode == 0) return NULL;
  if (fstat(fd, &status) != 0 || status.st_ino != files[fd].inode) return NULL;
  files[fd].size = status.st_size;
  return &files[fd];
}

static Block *find_block(const File *file, long number) {
  unsigned long hash = file->inode * 0x9e3779b97f4a7c15UL / 1024;
  return &volume->blocks[(hash + number) % TRACKED_BLOCKS];
}

/* Returns whether the block was cached already. Renewing only the older half approximates least recently used. */
static bool cache_block(const File *file, long number) {
  Block *block = find_block(file, number);
  long key = file->inode << 28 | number;
  long age = volume->cache_fills - block->fill;
  bool is_cached = block->key == key && age <= volume->cache_blocks;
  if (!is_cached) *block = (Block){.key = key};
  if (!is_cached || age > volume->cache_blocks / 2) block->fill = ++volume->cache_fills;
  return is_cached;
}

/* Submits reads for the missing blocks of a range. Returns the time at which the whole range is cached. */
static long fetch(const File *file, long start, long end) {
  long ready_ns = 0, missing_bytes = 0;
  if (end > file->size) end = file->size;
  for (long number = start / BLOCK_BYTES; number * BLOCK_BYTES < end; number++) {
    Block *block = find_block(file, number);
    if (cache_block(file, number)) {
      missing_bytes = 0;
    } else {
      long operations = missing_bytes % OPERATION_BYTES == 0;
      volume->reads += operations;
      block->ready_ns = submit(operations, BLOCK_BYTES);
      missing_bytes += BLOCK_BYTES;
    }
    ready_ns = max(ready_ns, block->ready_ns);
  }
  return ready_ns;
}

static void model_read(File *file, long start, long end) {
  long ready_ns = fetch(file, start, end);
  if (start == file->read_end) file->sequential_reads++;
  else file->sequential_reads = file->read_ahead_end = 0;
  file->read_end = end;
  if (file->sequential_reads >= SEQUENTIAL_READS && file->read_ahead_end < end + OPERATION_BYTES) {
    long from = max(file->read_ahead_end, end);
    file->read_ahead_end = from + OPERATION_BYTES;
    fetch(file, from, file->read_ahead_end);
  }
  sleep_until(ready_ns);
}

static void model_sync(File *file) {
  bool has_grown = file->has_grown;
  file->has_grown = false;
  file->write_end = -1;
  sleep_until(submit(0, 0));
  if (!has_grown) return;
  volume->writes++;
  sleep_until(submit(1, JOURNAL_BYTES));
}

static void model_write(File *file, long start, long end) {
  bool is_merged = start == file->write_end;
  long first_block = is_merged ? divide_up(start, BLOCK_BYTES) : start / BLOCK_BYTES;
  long end_block = divide_up(end, BLOCK_BYTES);
  for (long number = first_block; number < end_block; number++) cache_block(file, number);
  long bytes = (end_block - first_block) * BLOCK_BYTES;
  long earlier_bytes = is_merged ? file->merged_bytes : 0;
  long operations = divide_up(earlier_bytes + bytes, OPERATION_BYTES) - divide_up(earlier_bytes, OPERATION_BYTES);
  file->merged_bytes = earlier_bytes + bytes;
  file->write_end = end;
  file->has_grown |= end > file->size;
  volume->writes += operations;
  long ready_ns = submit(operations, bytes);
  if (file->is_synchronous) model_sync(file);
  else sleep_until(ready_ns - MAX_BACKLOG_NS);
}

int open(const char *path, int flags, ...) {
  va_list rest;
  va_start(rest, flags);
  int fd = syscall(SYS_openat, AT_FDCWD, path, flags & ~O_SYNC, va_arg(rest, int));
  va_end(rest);
  if (volume == NULL || fd < 0 || fd >= MAX_FILES) return fd;
  files[fd] = (File){.write_end = -1, .is_synchronous = flags & O_DSYNC};
  /* PostgreSQL's paths are relative to its data directory. */
  bool is_on_volume = path[0] != '/' || strncmp(path, directory, strlen(directory)) == 0;
  struct stat status;
  if (is_on_volume && fstat(fd, &status) == 0) files[fd].inode = status.st_ino;
  return fd;
}

ssize_t preadv(int fd, const struct iovec *parts, int count, off_t start) {
  File *file = find_file(fd);
  long end = start;
  for (int i = 0; i < count; i++) end += parts[i].iov_len;
  if (file != NULL) model_read(file, start, end);
  return syscall(SYS_preadv, fd, parts, count, start, 0);
}

ssize_t pwritev(int fd, const struct iovec *parts, int count, off_t start) {
  File *file = find_file(fd);
  long size = syscall(SYS_pwritev, fd, parts, count, start, 0);
  if (file != NULL && size > 0) model_write(file, start, start + size);
  return size;
}

ssize_t pread(int fd, void *bytes, size_t size, off_t start) {
  return preadv(fd, &(struct iovec){bytes, size}, 1, start);
}

ssize_t pwrite(int fd, const void *bytes, size_t size, off_t start) {
  return pwritev(fd, &(struct iovec){(void *)bytes, size}, 1, start);
}

int fsync(int fd) {
  File *file = find_file(fd);
  if (file != NULL) model_sync(file);
  return 0;
}

int fdatasync(int fd) { return fsync(fd); }

int sync_file_range(int fd, off64_t start, off64_t size, unsigned flags) { return 0; }

int posix_fadvise(int fd, off_t start, off_t size, int advice) {
  File *file = find_file(fd);
  if (file != NULL && advice == POSIX_FADV_WILLNEED) fetch(file, start, start + size);
  return 0;
}

#define LARGE_FILE_ALIAS(name) __typeof__(name) name##64 __attribute__((alias(#name)))
LARGE_FILE_ALIAS(open);
LARGE_FILE_ALIAS(pread);
LARGE_FILE_ALIAS(pwrite);
LARGE_FILE_ALIAS(preadv);
LARGE_FILE_ALIAS(pwritev);
LARGE_FILE_ALIAS(posix_fadvise);
