CREATE TABLE note (text TEXT NOT NULL, at TEXT, data BLOB);
