CREATE INDEX by_text ON note (text);
