-- run_at is in seconds since 1970. It is NULL for a job that has used up its attempts.
-- AUTOINCREMENT never reuses an ID, so the ID can serve as an idempotency key.
CREATE TABLE job (
  id INTEGER PRIMARY KEY AUTOINCREMENT,
  payload TEXT NOT NULL,
  run_at REAL DEFAULT (unixepoch('subsec')),
  attempts INTEGER NOT NULL DEFAULT 0,
  error TEXT
);
CREATE INDEX job_run_at ON job (run_at) WHERE run_at IS NOT NULL;
