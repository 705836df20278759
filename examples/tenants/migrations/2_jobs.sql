-- run_at is in seconds since 1970. It is NULL for a job that has used up its attempts.
-- The ID is the idempotency key. It is random, because a counter repeats after a tenant is restored or created again.
CREATE TABLE job (
  id TEXT PRIMARY KEY DEFAULT (hex(randomblob(16))),
  payload TEXT NOT NULL,
  run_at REAL DEFAULT (unixepoch('subsec')),
  attempts INTEGER NOT NULL DEFAULT 0,
  error TEXT
);
CREATE INDEX job_run_at ON job (run_at) WHERE run_at IS NOT NULL;
